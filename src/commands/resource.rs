//! Selects the lock or the semaphore of a key, for the commands that take `--semaphore`.

use redlockd_client::{Client, Resource};

pub(super) fn resource(key: &str, is_semaphore: bool) -> Resource<'_> {
    if is_semaphore {
        Resource::Semaphore(key)
    } else {
        Resource::Lock(key)
    }
}

/// Returns a hint if `resource` is a lock and a semaphore with the same key has holders. Otherwise
/// returns an empty string.
pub(super) async fn hint(client: &Client, resource: Resource<'_>) -> &'static str {
    match resource {
        Resource::Lock(key) if is_held(client, Resource::Semaphore(key)).await => {
            "\nThere is a semaphore with this name: add --semaphore"
        }
        _ => "",
    }
}

/// Returns whether a lock or semaphore has holders. False if it cannot be read.
pub(super) async fn is_held(client: &Client, resource: Resource<'_>) -> bool {
    let status = client.get(resource).await;
    status.is_ok_and(|status| !status.holders.is_empty())
}
