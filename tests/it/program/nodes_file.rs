//! The setting `nodes_file`, and settings that leave a gateway without nodes by mistake.

use std::fs;

use crate::support::{Gateway, RedisServer, assert_contains, redlockd, run, wait_until};

#[test]
fn a_nodes_file_means_the_same_to_every_command_as_nodes() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let node = format!("a={}", server.url());
    let path = directory.path().join("nodes");
    let text = format!("\u{feff}# zone 1\r\n\r\n  {node}  # ops@example.org\r\n");
    fs::write(&path, text).unwrap();
    let command = |arguments: &str| {
        let mut command = redlockd(directory.path());
        command
            .env("REDLOCKD_NODES_FILE", &path)
            .env("REDLOCKD_NODE_TIMEOUT", "5s");
        run(command.args(arguments.split(' ')))
    };
    assert_contains(&command("init").ok(), "The nodes can vote now");
    assert_contains(&command("doctor").stdout, "a: up");
    // A benchmark fails if it stalls for its whole duration.
    wait_until("a benchmark succeeds", || {
        command("bench --raw --connections=1 --duration=100ms").code == 0
    });
    // A node refuses a gateway whose settings have another hash.
    for flag in [
        format!("--node={node}"),
        format!("--nodes-file={}", path.display()),
    ] {
        let gateway = Gateway::start(&[flag.as_str(), "--node-timeout=5s"]);
        gateway.until_nodes_are("up", 1);
        assert_eq!(gateway.nodes()[0]["name"], "a");
    }
    fs::write(directory.path().join("old.toml"), "nodes_file = 'nodes'").unwrap();
    command("reconfigure --dry-run --generation=2 --lock-prefix=new: --from=old.toml").ok();
}

#[test]
fn of_nodes_and_nodes_file_the_higher_source_counts() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("nodes"), "filed=redis://:secret@h").unwrap();
    let config = |variables: &[(&str, &str)], flags: &[&str]| {
        let mut command = redlockd(directory.path());
        run(command
            .envs(variables.iter().copied())
            .arg("config")
            .args(flags))
    };
    let (file, list) = (
        ("REDLOCKD_NODES_FILE", "nodes"),
        ("REDLOCKD_NODES", "listed=redis://h"),
    );
    assert_contains(&config(&[file, list], &[]).refused(), "set only one");
    let listed = config(&[file], &["--node=listed=redis://h"]).ok();
    assert!(
        listed.contains("listed=") && !listed.contains("filed="),
        "{listed}"
    );
    let filed = config(&[list], &["--nodes-file=nodes"]).ok();
    assert!(
        filed.contains("filed=") && !filed.contains("listed="),
        "{filed}"
    );
    assert!(!filed.contains("secret"), "{filed}");
    // The printed configuration is a valid file.
    fs::write(directory.path().join("printed"), filed).unwrap();
    assert_contains(&config(&[], &["--config=printed"]).ok(), "filed=");
}

#[test]
fn an_empty_value_does_not_turn_a_nodes_file_into_the_embedded_node() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("nodes"), "filed=redis://h").unwrap();
    fs::write(directory.path().join("c.toml"), "nodes_file = 'nodes'").unwrap();
    let config = |variable: &str, flags: &[&str]| {
        let mut command = redlockd(directory.path());
        run(command
            .env("REDLOCKD_NODES_FILE", variable)
            .arg("config")
            .args(flags))
    };
    for (variable, flags) in [
        ("", &["--config=c.toml"][..]),
        ("''", &["--config=c.toml"]),
        ("", &["--config=c.toml", "--nodes-file="]),
        ("nodes", &["--nodes-file="]),
    ] {
        assert_contains(
            &config(variable, flags).refused(),
            "nodes_file: it is empty",
        );
    }
    // An empty value is harmless if it hides no nodes, or if others are named.
    config("", &[]).ok();
    config("''", &[]).ok();
    config("", &["--nodes-file="]).ok();
    let listed = config("", &["--config=c.toml", "--node=listed=redis://h"]).ok();
    assert_contains(&listed, "listed=");
}

#[test]
fn redis_url_gets_a_warning_unless_nodes_are_named() {
    let (name, url) = ("REDIS_URL", "redis://:secret@127.0.0.1:1");
    let gateway = Gateway::start_in(&[(name, url)], &[]);
    let log = gateway.log();
    assert_contains(&log, "REDIS_URL has no effect");
    assert!(!log.contains("secret"), "{log}");

    let mut config = redlockd(gateway.directory());
    let with_nodes = run(config.env(name, url).args(["config", "--node=redis://h"]));
    assert_eq!((with_nodes.code, with_nodes.stderr.as_str()), (0, ""));
}

#[test]
fn an_error_in_a_nodes_file_names_the_line_and_no_password() {
    let directory = tempfile::tempdir().unwrap();
    let refused = |text: &str| {
        fs::write(directory.path().join("nodes"), text).unwrap();
        run(redlockd(directory.path()).args(["config", "--nodes-file=nodes"])).refused()
    };
    for line in [
        "secret",
        "user:secret@redis://i",
        ":secret@b=redis://i",
        "redis://:secret#1@i",
        "redis://:secret@i:port",
        "redis://:secret@i,redis://:secret@j",
        "redis://:secret@h",
        "a=redis://:secret@i",
    ] {
        let error = refused(&format!("# nodes\na=redis://h\n{line}\n"));
        assert_contains(&error, "nodes_file: nodes: line 3: ");
        assert!(!error.contains("secret"), "{error}");
    }
    assert_contains(&refused("# none yet\n"), "it names no node");
}
