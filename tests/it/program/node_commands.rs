//! The commands for the nodes, in an environment that was made for a gateway.

use serde_json::Value;

use crate::support::{RedisServer, assert_contains, redlockd, run};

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
