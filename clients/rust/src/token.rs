//! The sources of API tokens: a fixed string, a file or a [`TokenSource`].

use std::path::{Path, PathBuf};
use std::pin::Pin;

use reqwest::Url;
use reqwest::header::HeaderValue;

use crate::common::{self, unquote};
use crate::files::{self, Reloading};
use crate::{BoxError, Error, Outage};

/// Supplies API tokens that expire, such as those of an identity provider.
///
/// Both methods run on the thread that renews all leases. Wrap blocking work in [`Self::refresh`] in
/// `spawn_blocking` or `block_in_place`.
pub trait TokenSource: Send + Sync + 'static {
    /// Returns the current token for a gateway, or `None` to send the request without one.
    ///
    /// Renewals call this method, so it must not block. Fetch the next token in a background task
    /// before the current one expires.
    fn token(&self, gateway: &Url) -> Option<String>;

    /// Fetches a new token after the gateway has responded with 401. If [`Self::token`] then
    /// returns another token, the client sends the request again.
    ///
    /// The future may be dropped at any point. By default it does nothing.
    fn refresh<'a>(
        &'a self,
        gateway: &'a Url,
    ) -> Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send + 'a>> {
        let _ = gateway;
        Box::pin(async { Ok(()) })
    }
}

pub(crate) enum Tokens {
    None,
    Fixed(HeaderValue),
    File(Reloading<Result<HeaderValue, Error>>),
    Source(Box<dyn TokenSource>),
}

impl Tokens {
    /// Reads the file now, so that a wrong path fails early, and again for each request.
    pub(crate) fn from_file(path: PathBuf) -> Result<Self, Error> {
        let first = read(&path)?;
        Ok(Self::File(Reloading::new(Ok(first), move |_| read(&path))))
    }

    /// Returns the value of the header `Authorization`.
    pub(crate) async fn header(&self, gateway: &Url) -> Result<Option<HeaderValue>, Error> {
        let header = match self {
            Self::None => Ok(None),
            Self::Fixed(header) => Ok(Some(header.clone())),
            Self::File(file) => file.reload().await.map(Some),
            Self::Source(source) => source.token(gateway).as_deref().map(bearer).transpose(),
        };
        // The file may be in the middle of being replaced, so a retry may succeed.
        header.map_err(|error| Error::unavailable(Outage::Token, error.to_string()))
    }

    /// Refreshes the token after a 401, and returns the new value of the header `Authorization`.
    pub(crate) async fn refresh_header(&self, gateway: &Url) -> Result<Option<HeaderValue>, Error> {
        if let Self::Source(source) = self {
            let refreshed = source.refresh(gateway).await;
            refreshed.map_err(|error| Error::unavailable(Outage::Token, error.to_string()))?;
        }
        self.header(gateway).await
    }
}

fn read(path: &Path) -> Result<HeaderValue, Error> {
    match unquote(&files::read(path)?) {
        // Without a token, the permissions of a client certificate would apply.
        "" => Err(files::invalid(path, "it is empty")),
        token => bearer(token).map_err(|error| files::invalid(path, error)),
    }
}

pub(crate) fn bearer(token: &str) -> Result<HeaderValue, Error> {
    let problem = "the token contains characters that are not allowed in an HTTP header";
    common::bearer(token).ok_or_else(|| Error::Invalid(problem.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;

    #[tokio::test]
    async fn a_leader_fails_if_it_cannot_obtain_its_token() {
        struct Broken;
        impl TokenSource for Broken {
            fn token(&self, _: &Url) -> Option<String> {
                Some("two\nlines".into())
            }
        }
        // Without a token, no request is sent.
        let builder = Client::builder().servers(["http://127.0.0.1:1"]);
        let client = builder.token_source(Broken).build().unwrap();
        let leading = client.lock("a").lead(|_| async { Ok::<_, Error>(()) });
        let result = tokio::time::timeout(std::time::Duration::from_secs(60), leading).await;
        assert_eq!(result.unwrap().unwrap_err().outage(), Some(Outage::Token));
    }
}
