//! A program without a crypto provider. It can use `http://`, and gets advice for `https://`.

use redlockd_client::{Client, Error};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let error = Client::new("https://127.0.0.1:1").unwrap_err();
    assert!(error.to_string().contains("enable the feature ring"));
    let guard = Client::from_env()?.lock("no-provider").await?;
    guard.release().await
}
