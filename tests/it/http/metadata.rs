//! The metadata of a lease, which other callers see.

use serde_json::{Value, json};

use super::on_both_kinds_of_nodes;
use crate::support::{TestRouter, eventually_async};

const MINE: &str = "a-lease-id-of-mine";

/// Returns the metadata of the first holder as other callers see it, or null if it has none.
async fn shown(gateway: &TestRouter, path: &str) -> Value {
    let lock = gateway.get(path).ok().await;
    let holder = [&lock["holder"], &lock["holders"][0]];
    let holder = holder.into_iter().find(|holder| holder.is_object());
    holder.expect("the lock is held")["metadata"].clone()
}

#[tokio::test]
async fn other_callers_see_the_metadata_until_an_extend_replaces_it() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        for path in [
            "/locks/one",
            "/locks/many?mode=shared",
            "/semaphores/slots?limit=2",
        ] {
            let acquire = gateway.post(path).lease(MINE);
            let acquire = acquire.form("metadata[job]=42&metadata[host]=web-1&max_lifetime=24h");
            acquire.ok().await;
            let path = path.split('?').next().unwrap();
            let extend = async |metadata: &str| {
                let body = format!(r#"{{"metadata":{metadata}}}"#);
                gateway.put(path).lease(MINE).json(&body).ok().await;
                shown(&gateway, path).await
            };
            let first = json!({"job": "42", "host": "web-1"});
            assert_eq!(shown(&gateway, path).await, first, "{path}");
            assert_eq!(extend("null").await, first, "{path}");
            let second = json!({"job": "43"});
            assert_eq!(extend(r#"{"job":"43"}"#).await, second, "{path}");
            assert_eq!(extend("{}").await, Value::Null, "{path}");
            gateway.delete(path).lease(MINE).ok().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_set_shows_its_metadata_on_each_of_its_locks() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let acquire = gateway.post("/locks?key=a&key=b").lease(MINE);
        acquire.form("metadata[job]=42").ok().await;
        let extend = gateway.put("/locks?key=a&key=b").lease(MINE);
        extend.form("metadata[job]=43").ok().await;
        for path in ["/locks/a", "/locks/b"] {
            assert_eq!(shown(&gateway, path).await, json!({"job": "43"}), "{path}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_refusal_and_the_list_show_the_metadata_of_the_holder() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        // The value imitates the field separators and the lease bounds of a stored record.
        let text = r#"\u001f{"job":"43"}\t1 2 3\n"#;
        let metadata = json!({ "job": text });
        let body = json!({ "metadata": metadata }).to_string();
        gateway.post("/locks/a").json(&body).ok().await;
        let refusal = gateway.post("/locks/a").problem(423, "locked").await;
        assert_eq!(refusal["holder"]["metadata"], metadata);
        let list = gateway.get("/locks").ok().await;
        assert_eq!(list["locks"][0]["holder"]["metadata"], metadata);
    })
    .await;
}

#[tokio::test]
async fn a_crowded_lock_shows_its_holders_without_their_metadata() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let acquire = async || {
            let acquire = gateway.post("/locks/a?mode=shared&owner=me");
            acquire.form("metadata[job]=42").ok().await;
        };
        for _ in 0..16 {
            acquire().await;
        }
        assert_eq!(shown(&gateway, "/locks/a").await, json!({ "job": "42" }));
        acquire().await;
        // The last holder reaches the remaining node a little later, by replication.
        eventually_async("no metadata", async || {
            let metadata = shown(&gateway, "/locks/a").await;
            metadata.is_null().then_some(())
        })
        .await;
        let crowd = gateway.get("/locks/a").ok().await;
        assert_eq!(crowd["holders"][16]["owner"], "me");
    })
    .await;
}
