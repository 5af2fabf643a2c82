//! Identity tokens (OpenID Connect) of a GitHub Actions job, which then needs no stored secret.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, StatusCode};
use redlockd_client::proxy::{self, Failed, Fallback, Via};
use redlockd_client::{BoxError, TokenSource};
use reqwest::{Client, Request, Url};
use serde::Deserialize;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::tls::client::{TlsError, TlsOptions};
use crate::util::outbound::{self, RequestError};

/// The refresh interval. GitHub's tokens are valid for five minutes, which leaves three minutes for
/// retries.
const REFRESH_AFTER: Duration = Duration::from_secs(120);
/// The delay before a failed fetch is retried. The previous token stays in use.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The timeout of a fetch. GitHub's token service often needs more than 10 s.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A token source that fetches the job's identity tokens in a background task.
///
/// The task starts when a gateway first demands a token, so a gateway without authentication does
/// not depend on GitHub.
pub(crate) struct JobTokens {
    service: Arc<Service>,
    task: OnceLock<AbortHandle>,
}

struct Service {
    /// The URL of GitHub's token service. Its query names the gateway's address as the audience, so
    /// no other service accepts the tokens.
    url: Url,
    request_token: HeaderValue,
    /// The latest token and failure. Updated at the end of each fetch.
    latest: watch::Sender<Latest>,
    /// Wakes the task, so that it starts the next fetch at once.
    fetch_now: Notify,
}

#[derive(Default)]
struct Latest {
    token: Option<String>,
    /// Why the last fetch failed.
    failure: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("it responds with {0}")]
    Status(StatusCode),
}

impl JobTokens {
    /// Returns a token source for `gateway`. Returns `None` outside of GitHub Actions, if the job
    /// lacks the permission `id-token: write`, or if the gateway has no https address.
    pub(crate) fn for_gateway(gateway: &Url) -> Option<Self> {
        if gateway.scheme() != "https" {
            return None;
        }
        let variable = |name| std::env::var(name).ok();
        let url = variable("ACTIONS_ID_TOKEN_REQUEST_URL")?;
        let mut url = outbound::parse_secure_url(&url).ok()?;
        let audience = gateway.origin().ascii_serialization();
        url.query_pairs_mut().append_pair("audience", &audience);
        let request_token = outbound::bearer(&variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN")?).ok()?;
        Some(Self::new(url, request_token))
    }

    fn new(url: Url, request_token: HeaderValue) -> Self {
        let service = Arc::new(Service {
            url,
            request_token,
            latest: watch::Sender::default(),
            fetch_now: Notify::new(),
        });
        let task = OnceLock::new();
        Self { service, task }
    }
}

impl TokenSource for JobTokens {
    fn token(&self, gateway: &Url) -> Option<String> {
        let token = self.service.latest.borrow().token.clone();
        token.filter(|_| gateway.scheme() == "https")
    }

    /// Waits for the fetch in progress, or starts one.
    fn refresh<'a>(&'a self, gateway: &'a Url) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            if gateway.scheme() != "https" {
                return Ok(());
            }
            let mut latest = self.service.latest.subscribe();
            let start = || tokio::spawn(Arc::clone(&self.service).refresh_loop()).abort_handle();
            self.task.get_or_init(start);
            self.service.fetch_now.notify_waiters();
            latest.changed().await?;
            match &latest.borrow().failure {
                Some(why) => Err(format!(
                    "cannot get an identity token for this job from GitHub: {why}"
                )
                .into()),
                None => Ok(()),
            }
        })
    }
}

impl Drop for JobTokens {
    fn drop(&mut self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

impl Service {
    async fn refresh_loop(self: Arc<Self>) {
        loop {
            let fetched = self.fetch().await;
            let pause = if fetched.is_ok() {
                REFRESH_AFTER
            } else {
                RETRY_AFTER
            };
            // Register for the notification before publishing the result, so that a caller who has
            // seen the result can already wake the task.
            let demanded = self.fetch_now.notified();
            self.latest.send_modify(|latest| match fetched {
                Ok(token) => (latest.token, latest.failure) = (Some(token), None),
                Err(error) => latest.failure = Some(error.to_string()),
            });
            let _ = timeout(pause, demanded).await;
        }
    }

    /// Fetches a token from GitHub. Falls back to the proxy in the environment if no direct
    /// connection is possible.
    async fn fetch(&self) -> Result<String, FetchError> {
        #[derive(Deserialize)]
        struct Body {
            value: String,
        }
        let send = async |via| -> Result<_, FetchError> {
            let builder = match via {
                Via::Direct => Client::builder().no_proxy(),
                Via::Proxy => Client::builder(),
            };
            let client = TlsOptions::default().client_for(&self.url, builder)?;
            let mut request = Request::new(Method::GET, self.url.clone());
            let headers = request.headers_mut();
            headers.insert(AUTHORIZATION, self.request_token.clone());
            Ok(outbound::send(&client, request, TIMEOUT).await?)
        };
        let is_connect =
            |error: &_| matches!(error, FetchError::Request(RequestError::Connect { .. }));
        let fallback = Fallback::default();
        let response = fallback
            .send(proxy::variable(&self.url), send, is_connect)
            .await;
        let response =
            response.map_err(|(Failed::Direct(error) | Failed::Proxy { error, .. })| error)?;
        match serde_json::from_slice(response.body()) {
            Ok(Body { value }) => Ok(value),
            Err(_) => Err(FetchError::Status(response.status())),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{advance, pause, resume};

    use super::*;

    async fn respond(mut stream: TcpStream, token: &str) {
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        let response = format!("HTTP/1.0 200 OK\r\n\r\n{{\"value\":\"{token}\"}}");
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    async fn skip(duration: Duration) {
        pause();
        advance(duration).await;
        resume();
    }

    #[tokio::test]
    async fn a_slow_token_service_delays_only_the_first_token() {
        let github = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", github.local_addr().unwrap());
        let tokens = JobTokens::new(url.parse().unwrap(), outbound::bearer("x").unwrap());
        let gateway: Url = "https://gateway".parse().unwrap();
        let slow = async {
            let (request, _) = github.accept().await.unwrap();
            skip(Duration::from_secs(30)).await;
            respond(request, "first").await;
        };
        tokio::join!(tokens.refresh(&gateway), slow).0.unwrap();
        assert_eq!(tokens.token(&"http://gateway".parse().unwrap()), None);

        // The next fetch starts by itself, and hangs.
        skip(REFRESH_AFTER).await;
        let (hanging, _) = github.accept().await.unwrap();
        assert_eq!(tokens.token(&gateway).unwrap(), "first");
        let mut latest = tokens.service.latest.subscribe();
        skip(TIMEOUT).await;
        latest.changed().await.unwrap();
        assert_eq!(tokens.token(&gateway).unwrap(), "first");
        drop(hanging);

        skip(RETRY_AFTER).await;
        respond(github.accept().await.unwrap().0, "second").await;
        latest.changed().await.unwrap();
        assert_eq!(tokens.token(&gateway).unwrap(), "second");
    }
}
