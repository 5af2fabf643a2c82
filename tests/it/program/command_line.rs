//! Flags, environment, configuration file and subcommands.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::{
    Gateway, LONGEST_TIMEOUTS, RedisServer, assert_contains, eventually, finish, redlockd, run,
};

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

fn with_file(directory: &Path, text: &str) -> Command {
    std::fs::write(directory.join("redlockd.toml"), text).unwrap();
    let mut command = redlockd(directory);
    command.env("REDLOCKD_CONFIG", "redlockd.toml");
    command
}

/// Returns the line of `redlockd config` for a setting.
fn setting<'a>(config: &'a str, name: &str) -> &'a str {
    config
        .lines()
        .find(|line| line.split(" =").next() == Some(name))
        .unwrap_or_else(|| panic!("no {name} in {config}"))
}

#[test]
fn an_invalid_value_fails_startup_and_names_its_setting() {
    let directory = scratch();
    let table = "
        max_ttl            --max-ttl=soon
        max_ttl            --max-ttl=1ms
        max_ttl            --max-ttl=169h
        default_ttl        --default-ttl=10m
        default_ttl        --default-ttl=1m --max-ttl=30s
        clock_window       --clock-window=0s
        clock_jump_margin  --clock-jump-margin=5m
        default_ttl        --clock-jump-margin=29s --default-ttl=30s
        hosts              --hosts=http://gateway
        node_timeout       --node-timeout=1h
        node_concurrency   --node-concurrency=0
        listen             --listen=nowhere
        listen             --listen=0.0.0.0:0
        jwks               --jwks=/nowhere --jwt-issuer=i --jwt-audience=a
        jwks               --jwks=/etc/hostname --jwt-issuer=i --jwt-audience=a
        jwks               --jwks=ftp://issuer/keys --jwt-issuer=i --jwt-audience=a
        jwks               --jwks=https://:secret@issuer/keys
        jwks               --jwks=https://issuer/keys
        jwt_issuer         --jwt-issuer=i
        jwt_audience       --jwt-audience=a
        tls_cert_file      --tls-cert-file=there
        tls_key_file       --tls-key-file=there
        tls_client_ca_file --tls-client-ca-file=there
        tls_cert_file      --tls-cert-file=/nowhere --tls-key-file=/nowhere
        tls_cert_file      --tls-cert-file=/etc/hostname --tls-key-file=/etc/hostname
        max_connections    --max-connections=0
        max_requests       --max-requests=many
        max_waiters        --max-waiters=76 --max-requests=100
        trust_persistence  --trust-persistence=maybe
        rate_limit         --rate-limit=1000001
        node_tls_ca_file   --node=rediss://h --node-tls-ca-file=/etc/hostname
        node_tls_cert_file --node=rediss://h --node-tls-cert-file=there
        node_tls_key_file  --node=rediss://h --node-tls-key-file=there
        nodes              --node=redis://user:secret@h
        nodes              --node=user:secret@redis://h
        nodes              --node=:secret@a=redis://h
        nodes              --node=redis://user:1,secret://2,3@h
        tokens             --tokens=secret --tokens-file=there
        nodes_file         --nodes-file=redis://:secret@h
        tokens_file        --tokens-file=/nowhere
        lock_prefix        --lock-prefix=redlockd:
        log_level          --log-level=loud
        log_format         --log-format=xml
        nodes              --node=localhost:6379
        nodes              --node=redis+sentinel://:secret@h:26379/mymaster
        nodes              --node=redis-cluster://:secret@h:7000
        nodes              --node=redis://:secret@h:1 --node=b=redis://h:1/2
        nodes              --node=a=redis://:secret@h:1 --node=a=redis://h:2
    ";
    let tokens = "--tokens=[[certificate]]\nname = 'a'\nsan = 'secret'\nallow = ['*:']";
    let others = [
        ("tokens", vec![tokens]),
        ("tokens", vec!["--tokens=token = 'secret'"]),
    ];
    let cases = table.trim().lines().map(|line| {
        let mut words = line.split_whitespace();
        (words.next().unwrap(), words.collect())
    });
    for (name, flags) in cases.chain(others) {
        for command in ["serve", "config"] {
            let finished = run(redlockd(directory.path()).arg(command).args(&flags));
            assert!(!finished.stdout.contains("secret"), "{finished:?}");
            let refused = finished.refused();
            let is_named = refused.starts_with(&format!("redlockd: {name}: "));
            assert!(is_named, "{flags:?}: {refused}");
            assert!(refused.ends_with("(from a flag)\n"), "{flags:?}: {refused}");
            assert!(!refused.contains("secret"), "{refused}");
        }
    }
}

#[test]
fn a_mistake_in_the_file_names_the_file_the_setting_and_what_is_allowed() {
    let directory = scratch();
    let refused = run(&mut with_file(directory.path(), "max_ttl = 300\n")).refused();
    assert_eq!(
        refused,
        "redlockd: max_ttl: \"300\" is not allowed; write numbers with units, such as 500ms, 30s or 1m30s (from redlockd.toml)\n"
    );
}

#[test]
fn levels_formats_and_booleans_are_case_insensitive() {
    let directory = scratch();
    for (name, value, shown) in [
        ("log_level", "INFO", r#""info""#),
        ("log_format", "Json", r#""json""#),
        ("audit", "True", "true"),
        ("lock_prefix", "INFO", r#""INFO""#),
    ] {
        let [mut variable, mut flag] = [(); 2].map(|()| redlockd(directory.path()));
        let mut file = with_file(directory.path(), &format!("{name} = \"{value}\"\n"));
        file.arg("config");
        variable
            .arg("config")
            .env(format!("REDLOCKD_{}", name.to_uppercase()), value);
        flag.arg("config")
            .arg(format!("--{}={value}", name.replace('_', "-")));
        for mut command in [file, variable, flag] {
            let config = run(&mut command).ok();
            assert_contains(setting(&config, name), &format!(" = {shown} "));
        }
    }
}

#[test]
fn a_duration_in_a_setting_is_rounded_up_to_a_millisecond() {
    let directory = scratch();
    let [mut variable, mut flag] = [(); 2].map(|()| redlockd(directory.path()));
    let mut file = with_file(directory.path(), "default_ttl = \"9.9989s\"\n");
    file.arg("config");
    variable
        .arg("config")
        .env("REDLOCKD_DEFAULT_TTL", "9.9981s");
    flag.args(["config", "--default-ttl=9998.5ms"]);
    for mut command in [file, variable, flag] {
        let config = run(&mut command).ok();
        assert_contains(setting(&config, "default_ttl"), r#" = "9s999ms" "#);
    }
}

#[test]
fn an_empty_string_unsets_a_setting_of_a_lower_layer() {
    let directory = scratch();
    let mut command = with_file(directory.path(), "metrics_listen = \"127.0.0.1:1\"\n");
    let config = run(command.env("REDLOCKD_METRICS_LISTEN", "").arg("config")).ok();
    let line = setting(&config, "metrics_listen");
    assert!(line.starts_with("metrics_listen = \"\" "), "{line}");
}

#[test]
fn an_unknown_setting_fails_startup() {
    let directory = scratch();
    let refused = run(redlockd(directory.path()).arg("--max-tll=1s")).refused();
    assert_contains(&refused, "--max-tll");
    let refused = run(redlockd(directory.path()).env("REDLOCKD_MAX_TLL", "1s")).refused();
    assert_contains(
        &refused,
        "redlockd: REDLOCKD_MAX_TLL is set in the environment",
    );
    for (line, words) in [
        (
            "max_tll = \"1s\"",
            "redlockd.toml: there is no setting \"max_tll\"",
        ),
        ("max_ttl is long", "redlockd.toml: line 2 is not valid TOML"),
        ("nodes = \"redis://:secret@h\"", "nodes must be a list"),
    ] {
        let text = format!("listen = \"127.0.0.1:0\"\n{line}\n");
        let refused = run(&mut with_file(directory.path(), &text)).refused();
        assert_contains(&refused, words);
        assert!(!refused.contains("secret"), "{refused}");
    }
    let refused = run(redlockd(directory.path()).arg("--config=missing.toml")).refused();
    assert_contains(&refused, "missing.toml");
}

#[test]
fn an_address_in_use_fails_startup() {
    let gateway = Gateway::start(&[]);
    let address = gateway.address();
    let mut second = redlockd(gateway.directory());
    let refused = run(second.arg(format!("--listen={address}"))).refused();
    assert_contains(&refused, &format!("redlockd: cannot listen on {address}: "));
}

#[test]
fn the_precedence_of_settings_is_flags_environment_file_defaults() {
    let directory = scratch();
    let mut command = with_file(
        directory.path(),
        "max_ttl = \"11m\"\ndefault_ttl = \"11s\"\ngrace = \"11s\"\n",
    );
    command
        .env("REDLOCKD_MAX_TTL", "12m")
        .env("REDLOCKD_DEFAULT_TTL", "12s")
        .args(["config", "--max-ttl=13m"]);
    let config = run(&mut command).ok();
    for (name, value, origin) in [
        ("max_ttl", "13m", "a flag"),
        ("default_ttl", "12s", "the environment"),
        ("grace", "11s", "redlockd.toml"),
        ("drain_delay", "2s", "the defaults"),
    ] {
        let line = setting(&config, name);
        assert!(
            line.starts_with(&format!("{name} = \"{value}\""))
                && line.ends_with(&format!("# {origin}")),
            "{line}"
        );
    }
}

#[test]
fn defaults_respect_the_limits_of_other_settings() {
    let directory = scratch();
    let mut command = with_file(directory.path(), "max_requests = 100\n");
    let config = run(command.args(["config", "--max-ttl=2s"])).ok();
    assert_contains(setting(&config, "default_ttl"), "\"2s\"");
    assert_contains(setting(&config, "max_waiters"), " 75 ");
}

#[test]
fn the_printed_configuration_is_a_file_without_passwords() {
    let directory = scratch();
    let secrets = "a=redis://:secret@h:1,rediss://user:secret@h:2/3,redis://h:3";
    let mut command = redlockd(directory.path());
    let config = run(command.arg("config").env("REDLOCKD_NODES", secrets)).ok();
    assert!(!config.contains("secret"), "{config}");
    assert!(!config.contains("user"), "{config}");
    let nodes = r#"nodes = ["a=redis://h:1/0","h:2/3=rediss://h:2/3","h:3/0=redis://h:3/0"]"#;
    assert_contains(setting(&config, "nodes"), nodes);
    let again = run(with_file(directory.path(), &config).arg("config")).ok();
    let config = config.replace("# the defaults", "");
    let config = config.replace("# the environment", "");
    assert_eq!(again.replace("# redlockd.toml", ""), config);
}

#[test]
fn trusted_persistence_raises_the_default_of_node_timeout() {
    let directory = scratch();
    for (file, flag, expected) in [
        ("", "--trust-persistence=false", "100ms"),
        ("", "--trust-persistence", "1s"),
        ("trust_persistence = true", "--audit", "1s"),
        (
            "trust_persistence = true",
            "--trust-persistence=false",
            "100ms",
        ),
        ("trust_persistence = true", "--node-timeout=100ms", "100ms"),
        ("node_timeout = '100ms'", "--trust-persistence", "100ms"),
    ] {
        let mut command = with_file(directory.path(), file);
        let config = run(command.args(["config", "--node=redis://h", flag])).ok();
        assert_contains(
            setting(&config, "node_timeout"),
            &format!("= \"{expected}\""),
        );
    }
}

#[test]
fn the_printed_configuration_comes_with_the_warnings_of_the_gateway() {
    let warnings = |port: &str| {
        let mut command = redlockd(Path::new("/"));
        let config = run(command.env("REDLOCKD_PORT", port).arg("config"));
        assert_eq!(config.code, 0);
        config.stderr
    };
    assert_contains(&warnings("9090"), "REDLOCKD_PORT is not a setting");
    assert_eq!(warnings("tcp://10.0.0.7:80"), "");
}

#[test]
fn the_configuration_is_printed_as_json_without_secrets() {
    let directory = scratch();
    let hash = "0a".repeat(32);
    let tokens = format!("[[token]]\nname = 'secret'\nsha256 = '{hash}'\nallow = ['*:']");
    let mut command = with_file(directory.path(), "generation = 7\nlock_prefix = '7'\n");
    command.envs([
        ("REDLOCKD_NODES", "a=redis://:secret@h"),
        ("REDLOCKD_TOKENS", tokens.as_str()),
        ("REDLOCKD_JWKS", "https://issuer/keys?secret"),
        ("REDLOCKD_PORT", "9090"),
    ]);
    command.args([
        "config",
        "--json",
        "--audit",
        "--jwt-issuer=i",
        "--jwt-audience=a",
    ]);
    let text = run(&mut command).ok();
    assert!(!text.contains("secret"), "{text}");
    let document: serde_json::Value = serde_json::from_str(&text).unwrap();
    for (name, value, source) in [
        ("generation", "7", "file"),
        ("lock_prefix", r#""7""#, "file"),
        ("nodes", r#"["a=redis://h:6379/0"]"#, "environment"),
        ("audit", "true", "flag"),
        ("metrics_listen", "null", "default"),
    ] {
        let setting = &document["settings"][name];
        let shown = setting["value"].to_string();
        assert_eq!(shown, value);
        assert_eq!(setting["source"], source);
    }
    assert_contains(document["warnings"][0].as_str().unwrap(), "REDLOCKD_PORT");
}

#[test]
fn a_failed_health_check_has_a_nonzero_exit_code() {
    let (directory, mut gateway) = (scratch(), Gateway::start(&[]));
    let check = |arguments: &[&str]| {
        let mut command = redlockd(directory.path());
        run(command.arg("healthcheck").args(arguments))
    };
    let url = gateway.url();
    check(&["--timeout=1m", "--server", &url]).ok();
    let refused = check(&["--server", &format!("{url}/?a=b")]).refused();
    assert_contains(&refused, "without a query");
    check(&["--server", &format!("{url}/nothing")]).refused();
    let without_votes = Gateway::on(&[RedisServer::start()], &[]);
    without_votes.until_nodes_are("down", 1);
    let refused = check(&["--server", &without_votes.url()]).refused();
    assert_contains(&refused, "0 of 1 nodes vote");
    let refused = check(&["--tls-cert-file=tls.crt"]).refused();
    assert_contains(&refused, "set metrics_listen, or pass --server");
    // Without `--server`, the command checks the gateway that the settings describe. Mistakes in
    // other settings do not matter.
    let file = format!("listen = \"{}\"\nmax_ttl = \"soon\"\n", gateway.address());
    run(with_file(directory.path(), &file).args(["healthcheck", "--timeout=1m"])).ok();
    gateway.kill();
    gateway.wait_exit();
    assert_contains(&check(&["--server", &url]).refused(), "cannot connect");
}

#[test]
fn a_closed_output_pipe_is_no_error() {
    let mut command = redlockd(Path::new("/"));
    command
        .arg("openapi")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut printing = command.spawn().unwrap();
    drop(printing.stdout.take());
    let ended = finish(printing);
    assert_eq!(ended.stderr, "");
    ended.ok();
}

#[test]
fn the_openapi_document_is_json_and_names_every_route() {
    let text = run(redlockd(Path::new("/")).arg("openapi")).ok();
    let document: serde_json::Value = serde_json::from_str(&text).unwrap();
    for route in "/locks /locks/{key} /nodes /livez /readyz /metrics".split(' ') {
        assert!(document["paths"][route].is_object(), "{route}");
    }
}

#[test]
fn completions_are_printed_for_a_known_shell() {
    let completions = |shell: &str| run(redlockd(Path::new("/")).args(["completions", shell]));
    for shell in ["bash", "fish", "zsh"] {
        assert_contains(&completions(shell).ok(), "max-ttl");
    }
    assert_contains(&completions("csh").refused(), "bash");
}

#[test]
fn nodes_from_the_environment_are_separated_by_commas() {
    let mut command = redlockd(Path::new("/"));
    command.env("REDLOCKD_NODES", "a=redis://h:1,b=redis://h:2");
    let config = run(command
        .env("REDLOCKD_TRUST_PERSISTENCE", "true")
        .arg("config"))
    .ok();
    let nodes = r#"nodes = ["a=redis://h:1/0","b=redis://h:2/0"]"#;
    assert_contains(setting(&config, "nodes"), nodes);
    assert_contains(
        setting(&config, "trust_persistence"),
        "trust_persistence = true",
    );
}

#[test]
fn locks_are_listed_shown_and_released() {
    let (gateway, directory) = (Gateway::start(LONGEST_TIMEOUTS), scratch());
    let command = |arguments: &str| {
        let mut command = redlockd(directory.path());
        command.env("REDLOCKD_SERVER", gateway.url());
        run(command.args(arguments.split(' ')))
    };
    for key in ["orders/1", "orders/22", "others"] {
        gateway.post(&format!("/locks/{key}?owner=worker-7")).ok();
    }
    let table = command("locks orders/").ok();
    let rows = table.lines().map(|line| line.split_whitespace().take(2));
    let rows: Vec<Vec<&str>> = rows.map(Iterator::collect).collect();
    let expected = [
        ["KEY", "HOLDER"],
        ["orders/1", "worker-7"],
        ["orders/22", "worker-7"],
    ];
    assert_eq!(rows, expected, "{table}");
    assert_contains(&table, "TOKEN");
    let listed: serde_json::Value = serde_json::from_str(&command("locks --json").ok()).unwrap();
    assert_eq!(listed["locks"].as_array().unwrap().len(), 3);
    assert_eq!(listed["locks"][2]["key"], "others");

    assert_contains(&command("show others").ok(), "worker-7");
    let mut waiter = gateway.client();
    let target = "/locks/orders/1?owner=second&wait=1h";
    waiter.send("POST", target, &[], "").unwrap();
    eventually("the command names who waits", || {
        let shown = command("show orders/1 --json");
        shown.stdout.contains(r#""owner":"second""#).then_some(())
    });
    waiter.hang_up();
    let free = command("show nothing");
    assert_eq!((free.code, &*free.stdout), (1, "nothing is free\n"));
    gateway.post("/semaphores/slots?limit=2").ok();
    assert_contains(&command("show slots").stdout, "add --semaphore");
    assert_contains(&command("locks").ok(), "(slot ");
    assert_eq!(command("show others --server http://127.0.0.1:1").code, 2);
    let bare = command("release others");
    assert_eq!(bare.code, 2);
    assert_contains(&bare.stderr, "--lease-id ID or --lease-id-file FILE");
    assert_contains(&bare.stderr, "--force --reason TEXT --fencing-token TOKEN");
    assert_eq!(command("release others --now").code, 2);
    assert_eq!(
        command("release others --lease-id 0123456789abcdef").code,
        1
    );
    let released = command("release others --force --now --reason 100%+&late");
    assert_eq!(released.ok(), "others is released\n");
    assert_contains(&gateway.log(), "100%+&late");
    assert_eq!(command("show others").code, 1);
}

#[test]
fn variables_that_have_no_effect_are_named() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    let mut command = redlockd(gateway.directory());
    command.env("REDLOCKD_SERVER", gateway.url());
    let shown = run(command.env("REDLOCKD_TTL", "5m").arg("locks"));
    assert_contains(&shown.stderr, "REDLOCKD_TTL has no effect");

    // Settings on the command line take precedence over the address in the environment.
    let mut command = redlockd(gateway.directory());
    command.env("REDLOCKD_SERVER", "http://127.0.0.1:1");
    let address = gateway.address().to_string();
    run(command.args(["healthcheck", "--timeout=1m", "--listen", &address])).ok();
}

#[test]
fn help_texts_have_headings_and_plain_words() {
    let help = |command: &[&str]| run(redlockd(Path::new("/")).args(command).arg("--help")).ok();
    let all = "serve lock locks show release token doctor healthcheck bench config openapi";
    let texts = all.split(' ').map(|command| help(&[command]));
    for text in texts.chain([help(&[]), help(&["token", "new"])]) {
        for word in ["whoever", "whom", "somebody", "nobody", "those who"] {
            assert!(!text.to_lowercase().contains(word), "{word} in {text}");
        }
    }
    // The options of the gateway are grouped under other headings.
    let help = help(&[]);
    let (_, options) = help.split_once("\nOptions:\n").unwrap();
    let (options, _) = options.split_once("\n\n").unwrap_or((options, ""));
    assert_eq!(options.matches("--").count(), 3, "{help}");
}
