//! Exports traces by OTLP over HTTP, configured by the environment variables of OpenTelemetry.

use std::env;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tracing::{info, warn};

use super::traces;
use crate::tls::client::{TlsError, TlsOptions};
use crate::util::outbound::{self, RequestError, UrlError};

/// The running exporter.
pub(crate) struct Traces(SdkTracerProvider);

/// Why traces cannot be exported.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TracesError {
    #[error("{name}: {error}")]
    Endpoint { name: &'static str, error: UrlError },
    #[error("cannot export traces: {0}")]
    Exporter(#[from] ExporterBuildError),
    #[error("cannot export traces: {0}")]
    Tls(#[from] TlsError),
}

/// The variables that name the collector. The first one that is set is used.
const ENDPOINTS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
];
const PROTOCOLS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL",
    "OTEL_EXPORTER_OTLP_PROTOCOL",
];
const CA_FILES: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
];
const CERTIFICATE_FILES: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
];
const KEY_FILES: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY",
    "OTEL_EXPORTER_OTLP_CLIENT_KEY",
];
/// Timeout for one batch, as recommended by OTLP.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the last batch when the process ends.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

impl Traces {
    /// Starts the exporter if the environment names a collector. It sends on `runtime`.
    pub(crate) fn from_environment(runtime: &Handle) -> Result<Option<Self>, TracesError> {
        let is_off = variable("OTEL_SDK_DISABLED")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
            || variable("OTEL_TRACES_EXPORTER").is_some_and(|exporter| exporter == "none");
        let Some((name, endpoint)) = first_variable(ENDPOINTS).filter(|_| !is_off) else {
            return Ok(None);
        };
        if let Some((name, protocol)) = first_variable(PROTOCOLS)
            && protocol != "http/protobuf"
        {
            // Only a warning, because a platform may set this variable for all its programs.
            warn!("no traces are exported: {name} asks for a protocol other than http/protobuf");
            return Ok(None);
        }
        outbound::parse_url(&endpoint).map_err(|error| TracesError::Endpoint { name, error })?;
        let client = Client {
            http: http_client()?,
            runtime: runtime.clone(),
            is_failing: AtomicBool::new(false),
        };
        let exporter = SpanExporter::builder().with_http().with_http_client(client);
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter.build()?)
            .with_resource(resource())
            .build();
        traces::enable(provider.tracer(env!("CARGO_PKG_NAME")));
        info!("exporting traces to the collector in {name}");
        Ok(Some(Self(provider)))
    }

    /// Exports the remaining spans and shuts down. Blocks for up to 5 seconds.
    pub(crate) fn end(self) {
        if let Err(error) = self.0.shutdown_with_timeout(SHUTDOWN_TIMEOUT) {
            warn!("the last traces were not exported: {error}");
        }
    }
}

/// Returns a client with the certificates that the environment names. Unusable ones cause only a
/// warning, because a platform may set the variables for all its programs.
fn http_client() -> Result<reqwest::Client, TlsError> {
    let file = |names| first_variable(names).map(|(_, path)| PathBuf::from(path));
    let (certificate, key) = (file(CERTIFICATE_FILES), file(KEY_FILES));
    if certificate.is_some() != key.is_some() {
        let (certificate, key) = (CERTIFICATE_FILES[1], KEY_FILES[1]);
        warn!("traces are exported without a client certificate: set both {certificate} and {key}");
    }
    let options = TlsOptions {
        ca: file(CA_FILES),
        certificate: certificate.zip(key),
    };
    options.client().or_else(|error| {
        warn!("traces are exported without the certificates in OTEL_EXPORTER_OTLP_…: {error}");
        TlsOptions::default().client()
    })
}

fn resource() -> Resource {
    let version = KeyValue::new("service.version", env!("CARGO_PKG_VERSION"));
    let builder = Resource::builder().with_attribute(version);
    let has_name = variable("OTEL_SERVICE_NAME").is_some()
        || variable("OTEL_RESOURCE_ATTRIBUTES").is_some_and(|all| all.contains("service.name="));
    if has_name {
        builder.build()
    } else {
        builder.with_service_name(env!("CARGO_PKG_NAME")).build()
    }
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|text| !text.is_empty())
}

fn first_variable(names: [&'static str; 2]) -> Option<(&'static str, String)> {
    let mut names = names.into_iter();
    names.find_map(|name| Some((name, variable(name)?)))
}

/// The HTTP client of the exporter. It spawns each request on the tokio runtime, because reqwest
/// needs one and the exporter's thread has none.
#[derive(Debug)]
struct Client {
    http: reqwest::Client,
    runtime: Handle,
    is_failing: AtomicBool,
}

/// Why a batch was not delivered.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("the request is malformed: {0}")]
    Malformed(#[source] reqwest::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the gateway is stopping")]
    Stopped(#[from] JoinError),
}

impl Client {
    /// Logs when exports start to fail, and when they work again.
    fn log_changes(&self, problem: Option<&dyn Display>) {
        let was_failing = self.is_failing.swap(problem.is_some(), Ordering::Relaxed);
        match problem {
            Some(problem) if !was_failing => warn!("cannot export traces: {problem}"),
            None if was_failing => info!("traces are exported again"),
            _ => {}
        }
    }
}

#[async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = self.http.clone();
        let sending = self.runtime.spawn(async move {
            let request = request
                .try_into()
                .map_err(|error: reqwest::Error| ExportError::Malformed(error.without_url()))?;
            Ok(outbound::send(&client, request, EXPORT_TIMEOUT).await?)
        });
        let result = sending.await.map_err(ExportError::from).flatten();
        match &result {
            Ok(response) if response.status().is_success() => self.log_changes(None),
            Ok(response) => {
                let status = response.status();
                self.log_changes(Some(&format_args!("the collector responded with {status}")));
            }
            Err(error) => self.log_changes(Some(error)),
        }
        Ok(result?)
    }
}
