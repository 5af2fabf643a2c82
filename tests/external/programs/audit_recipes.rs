//! The manual's commands that search the audit logs of several gateways.

use serde_json::{Value, json};

use crate::support::{Gateway, LONG_TIMEOUTS, RedisServer, program, run, wait_until};

/// The digests belong to the API tokens `abc` and `eve`.
const TOKENS_FILE: &str = r#"
[[token]]
name = "worker-7"
sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
allow = ["*:"]

[[token]]
name = "worker-7"
sha256 = "85262adf74518bbb70c7cb94cd6159d91669e5a81edf1efebd543eadbda9fa2b"
allow = ["*:"]
"#;

fn two_gateways(servers: &[RedisServer]) -> [Gateway; 2] {
    // Ends the quarantine, which needs a gateway that shows its nodes without a token.
    drop(Gateway::on(servers, LONG_TIMEOUTS));
    let nodes = (1..).zip(servers);
    let nodes = nodes.map(|(number, server)| format!("--node=n{number}={}", server.url()));
    let nodes: Vec<_> = nodes.collect();
    let mut options = [&["--audit", "--tokens", TOKENS_FILE], LONG_TIMEOUTS].concat();
    options.extend(nodes.iter().map(String::as_str));
    [(); 2].map(|()| {
        let gateway = Gateway::start(&options);
        wait_until("the gateway is ready", || {
            gateway.get("/readyz").status == 200
        });
        gateway
    })
}

/// Stops the gateways, and runs the first block of `bash` in the page on their logs.
fn search(page: &str, gateways: [Gateway; 2]) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    for (number, mut gateway) in gateways.into_iter().enumerate() {
        gateway.interrupt();
        assert!(gateway.wait_exit().success());
        let file = directory.path().join(format!("gateway-{number}.log"));
        std::fs::write(file, gateway.log()).unwrap();
    }
    let (_, block) = page.split_once("```bash\n").unwrap();
    let (block, _) = block.split_once("```").unwrap();
    let lines = run(program("bash", directory.path()).args(["-c", block])).ok();
    let parse = |line| serde_json::from_str(line).unwrap();
    lines.lines().map(parse).collect()
}

#[test]
fn the_history_of_a_key_is_in_the_order_of_its_leases() {
    let servers = RedisServer::start_all::<3>();
    let gateways = two_gateways(&servers);
    let send = |gateway: usize, method: &str, target: &str, lease: &str| {
        let lease = format!("the-lease-of-number-{lease}");
        let headers = [("Authorization", "Bearer abc"), ("Lease-Id", &lease)];
        gateways[gateway].request(method, target, &headers)
    };
    // The waiter is granted the lock before the other gateway logs the expiry.
    send(1, "POST", "/locks/shop/import?ttl=2s&owner=1", "1").ok();
    send(0, "POST", "/locks/shop/import?wait=20s&owner=2", "2").ok();
    send(1, "POST", "/locks/shop/import-2", "other").ok();
    assert_eq!(
        send(1, "POST", "/locks/shop/import?owner=3", "3").status,
        423
    );
    send(1, "DELETE", "/locks/shop/import", "2").ok();
    send(1, "POST", "/locks/shop/import?owner=4", "2").ok();
    send(0, "DELETE", "/locks/shop/import", "2").ok();
    send(1, "POST", "/semaphores/shop/import?limit=2", "slot").ok();
    wait_until("the expiry is logged", || {
        gateways[1].log().contains(r#""event":"expire""#)
    });

    let history = search(include_str!("../../../docs/how-to/monitoring.md"), gateways);
    let events: Vec<_> = history
        .iter()
        .map(|line| json!([line["event"], line["outcome"]]))
        .collect();
    let (granted, released) = (
        json!(["acquire", "granted"]),
        json!(["release", "released"]),
    );
    let (expired, locked) = (
        json!(["expire", "lease_expired"]),
        json!(["acquire", "locked"]),
    );
    let expected = [
        &granted, &expired, &granted, &locked, &released, &granted, &released,
    ];
    assert_eq!(events.iter().collect::<Vec<_>>(), expected, "{history:#?}");
    assert_eq!(
        history[3]["holder_fencing_token"],
        history[2]["fencing_token"]
    );
}

#[test]
fn the_callers_of_a_token_that_is_being_replaced_are_found() {
    let servers = RedisServer::start_all::<3>();
    let gateways = two_gateways(&servers);
    for (gateway, token, key) in [(0, "eve", "new"), (1, "abc", "old"), (1, "eve", "newer")] {
        let header = [("Authorization", &*format!("Bearer {token}"))];
        gateways[gateway]
            .request("POST", &format!("/locks/{key}"), &header)
            .ok();
    }
    let found = search(
        include_str!("../../../docs/how-to/authentication.md"),
        gateways,
    );
    assert_eq!(
        found.iter().map(|line| &line["key"]).collect::<Vec<_>>(),
        ["old"]
    );
}
