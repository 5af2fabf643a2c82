//! The commands for the nodes, in an environment that was made for a gateway.

use std::process::Stdio;

use serde_json::Value;

use crate::support::{RedisServer, assert_contains, eventually, finish, program, redlockd, run};

#[test]
fn a_command_checks_only_the_settings_that_it_uses() {
    for (setting, value, is_mistake) in [
        // The image sets this for every command.
        ("listen", "[::]:8080", false),
        ("listen", "no port", true),
        ("tls_cert_file", "without.key", true),
        ("jwt_issuer", "without keys", true),
        ("max_waiters", "700000", true),
        ("log_format", "xml", true),
    ] {
        let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
        let command = |words: &str| {
            run(redlockd(directory.path())
                .env("REDLOCKD_NODES", format!("a={}", server.url()))
                .env("REDLOCKD_NODE_TIMEOUT", "10s")
                .env(format!("REDLOCKD_{}", setting.to_uppercase()), value)
                .args(words.split(' ')))
        };
        for words in ["init", "doctor --wait 1m", "reconfigure --yes"] {
            let finished = command(words);
            assert_eq!(
                finished.stderr.contains(setting),
                is_mistake,
                "{finished:?}"
            );
            finished.ok();
        }
        let report: Value = serde_json::from_str(&command("doctor --json").stdout).unwrap();
        assert_eq!(report["nodes"][0]["state"], "up", "{report}");
        let is_reported = report["findings"][0]["code"] == "unusable_setting";
        assert_eq!(is_reported, is_mistake, "{report}");
        for words in ["serve", "config"] {
            assert_contains(&command(words).refused(), setting);
        }
        for words in ["init --max-ttl=0s", "doctor --max-ttl=0s"] {
            assert_contains(&command(words).refused(), "max_ttl");
        }
    }
}

#[test]
fn a_variable_of_the_image_does_not_override_the_file_in_silence() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("r.toml"), "data_dir = 'mine'").unwrap();
    for command in ["init", "doctor", "config"] {
        let with = |data_dir: &str| {
            run(redlockd(directory.path())
                .env("REDLOCKD_DATA_DIR", data_dir)
                .args([command, "--config", "r.toml"]))
        };
        assert_contains(
            &with("other").stderr,
            r#"data_dir = "mine" in r.toml has no effect, because REDLOCKD_DATA_DIR is "other""#,
        );
        assert!(!with("mine").stderr.contains("warning"));
    }
}

#[test]
fn init_does_not_wait_for_a_wrong_password() {
    let [mut starting, server] = RedisServer::start_all();
    starting.kill();
    server.run::<()>(&["CONFIG", "SET", "requirepass", "tulip42"]);
    let directory = tempfile::tempdir().unwrap();
    let (wrong, missing) = (
        "refuses the user or the password",
        "requires a password, but its address has none; write redis://:PASSWORD@HOST",
    );
    for (credentials, reason) in [
        (":wrong@", wrong),
        ("nobody:tulip42@", wrong),
        ("", missing),
        ("tulip42@", missing),
    ] {
        let (first, port) = (starting.url(), server.port());
        let nodes = format!("a={first},b=redis://{credentials}127.0.0.1:{port}");
        let mut init = redlockd(directory.path());
        init.env("REDLOCKD_NODES", nodes)
            .args(["init", "--wait", "10m", "--node-timeout", "10s"]);
        let mut init = init.stderr(Stdio::piped()).spawn().unwrap();
        eventually("init exits", || init.try_wait().unwrap());
        let error = finish(init).refused();
        assert_contains(&error, &format!("node b is not ready: the node {reason}"));
        assert!(!error.contains("tulip42"), "{error}");
    }
}

#[test]
fn the_advised_command_works_with_a_nodes_file() {
    for option in ["--nodes-file=nodes", "--config=r.toml"] {
        let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
        let directory = directory.path();
        std::fs::write(directory.join("nodes"), format!("a={}", server.url())).unwrap();
        std::fs::write(directory.join("r.toml"), "nodes_file = 'nodes'").unwrap();
        let report = || -> Value {
            let arguments = ["doctor", "--json", "--node-timeout=10s", option];
            serde_json::from_str(&run(redlockd(directory).args(arguments)).stdout).unwrap()
        };
        let before = report();
        let mut findings = before["findings"].as_array().unwrap().iter();
        let command = findings.find_map(|finding| finding["command"].as_str());
        run(program("sh", directory).args(["-c", command.unwrap()])).ok();
        assert_eq!(report()["nodes"][0]["state"], "up");
    }
}
