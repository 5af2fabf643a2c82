//! A program that uses rustls and reqwest beside the client. Its argument is the crypto provider.

use redlockd_client::{Client, Error};

#[allow(deprecated, reason = "programs and libraries still let rustls choose")]
#[tokio::main]
async fn main() -> Result<(), Error> {
    // With ring, reqwest needs an installed provider. This call installs the one of the features.
    let is_ring = std::env::args().any(|argument| argument == "ring");
    if !is_ring {
        reqwest::Client::new();
    }
    rustls::ClientConfig::builder();
    reqwest::Client::new();
    Client::new("https://127.0.0.1:1")?;
    let _guard = Client::from_env()?.lock("own-tls").no_wait().await?;
    Ok(())
}
