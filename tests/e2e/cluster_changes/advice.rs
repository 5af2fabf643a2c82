//! The commands that messages advise work as they are printed.

use std::path::Path;

use serde_json::Value;

use crate::support::installation::Installation;
use crate::support::{
    RedisServer, assert_contains, eventually, program, record_on, run, wait_until,
};

/// Returns the command that the log advises, and checks that `GET /nodes` and `doctor` agree.
fn advised(site: &Installation, options: &str, name: &str) -> String {
    let command = eventually("the log has the command", || {
        let log = site.log();
        let commands = log.lines().filter_map(|line| line.split_once(" Run: "));
        let mut commands = commands.map(|(_, command)| command.to_owned());
        commands.find(|command| command.contains(name))
    });
    let doctor = site
        .run(&format!("redlockd doctor --json {options}"))
        .stdout;
    let doctor: Value = serde_json::from_str(&doctor).unwrap();
    for findings in [&doctor["findings"], &site.get("/nodes").ok()["findings"]] {
        let mut findings = findings.as_array().unwrap().iter();
        let found = findings.find(|finding| finding["code"] == "no_quorum");
        assert_eq!(found.unwrap()["command"], command.as_str());
    }
    assert_contains(site.post("/locks/free").str("detail"), name);
    command
}

/// Runs a command in another directory, without the environment of the gateway.
fn paste(command: &str) -> crate::support::Finished {
    run(program("bash", Path::new("/")).args(["-c", command]))
}

#[test]
fn the_first_redis_serves_after_the_advised_init() {
    let (server, site) = (RedisServer::start(), Installation::new());
    std::fs::write(site.directory().join("it's.toml"), "lock_prefix = 'a b:'").unwrap();
    let options = format!("--node {} --config \"it's.toml\"", server.url());
    site.serve(&options);
    let command = advised(&site, &options, "redlockd init");
    assert_contains(
        &site.log(),
        "after every restart of the only node, no lock is granted or extended for 8h5m",
    );
    assert_contains(
        &site.run("redlockd init").ok(),
        "No Redis node is configured",
    );
    site.post("/locks/free").assert_problem(503, "no_quorum");

    paste(&command).ok();
    site.reserve("first");
    wait_until("the log says so", || site.log().contains("votes again"));
    let plan = site.run(&format!(
        "redlockd reconfigure {options} --generation 2 --max-ttl 1d --dry-run"
    ));
    assert_contains(
        &plan.ok(),
        "after every restart of the only node, no lock is granted for 24h15m",
    );
}

#[test]
fn the_advised_command_has_no_password_and_fails_without_it() {
    let (server, site) = (RedisServer::start(), Installation::new());
    server.run::<()>(&[
        "ACL", "SETUSER", "locks", "on", ">hunter2", "~*", "&*", "+@all",
    ]);
    site.set("NODES", &server.url().replace("//", "//locks:hunter2@"));
    site.serve("");
    let command = advised(&site, "", "redlockd init");
    assert!(!site.log().contains("hunter2"));
    assert_contains(&paste(&command).refused(), "REDLOCKD_NODES");
    site.run(&command).ok();
    site.reserve("first");
}

#[test]
fn the_advised_reconfigure_ends_the_quarantine_of_an_early_gateway_and_keeps_the_leases() {
    for nodes in [3, 5] {
        let (servers, site) = (RedisServer::start_all::<5>(), Installation::new());
        site.use_nodes(&servers[..3]);
        site.run("redlockd init --wait 20s").ok();
        site.serve("");
        site.reserve("staging");

        site.use_nodes(&servers[..nodes]);
        let options = "--generation 2 --max-ttl 24h";
        site.serve(options);
        paste(&(advised(&site, options, "redlockd reconfigure") + " --yes")).ok();
        site.assert_serves_and_keeps("staging");
    }
}

#[test]
fn the_advised_give_up_ends_a_long_quarantine_that_reconfigure_cannot_end() {
    let (mut servers, site) = (RedisServer::start_all::<3>(), Installation::new());
    site.use_nodes(&servers);
    site.run("redlockd init --wait 20s").ok();
    site.serve("");
    site.reserve("staging");
    site.stop();
    servers[0].run::<()>(&["SAVE"]);
    servers[0].restart();

    let options = "--generation 2 --max-ttl 24h";
    site.serve(options);
    let refusal = site
        .run(&format!("redlockd reconfigure {options} --yes"))
        .refused();
    assert_contains(&refusal, "in quarantine for 24h15m");
    assert_contains(
        &site.run(&format!("redlockd doctor {options}")).stdout,
        "no lock for 24h15m",
    );
    paste(&(advised(&site, options, "redlockd init --give-up-leases") + " --yes")).ok();
    site.reserve("next");
}

/// Returns the part of a message from `first` to just before `next`.
#[track_caller]
fn part<'a>(message: &'a str, first: &str, next: &str) -> &'a str {
    assert_contains(message, first);
    let rest = &message[message.find(first).unwrap()..];
    rest.split_once(next).expect(message).0
}

#[test]
fn both_commands_for_a_ttl_that_is_too_long_work() {
    let (server, site) = (RedisServer::start(), Installation::new());
    site.use_nodes([&server]);
    site.run("redlockd init --wait 20s").ok();
    site.serve("");
    site.reserve("staging");
    let refusal = site.post("/locks/long?ttl=9h");
    let advice = refusal.str("detail");
    let lock = part(advice, "redlockd lock", " does");
    site.run(&format!("{lock} long -- true")).ok();

    assert_contains(advice, "and generation");
    site.set("MAX_TTL", "9h");
    site.set("GENERATION", "2");
    site.run(&format!(
        "{} --yes",
        part(advice, "redlockd reconfigure", ".")
    ))
    .ok();
    site.serve("");
    site.assert_serves_and_keeps("staging");
    site.post("/locks/long?ttl=9h&wait=20s").ok();
}

#[test]
fn the_advised_init_starts_new_nodes_that_have_a_later_generation() {
    let (servers, site) = (RedisServer::start_all::<3>(), Installation::new());
    site.use_nodes(&servers);
    site.set("GENERATION", "2");
    let refusal = site.run("redlockd reconfigure --yes").refused();
    assert_contains(&refusal, "Start for the first time");
    site.run("redlockd init").ok();
    site.serve("");
    site.reserve("first");
}

#[test]
fn a_change_that_a_restarted_node_delays_succeeds_after_the_advised_doctor() {
    let (mut servers, site) = (RedisServer::start_all::<3>(), Installation::new());
    site.use_nodes(&servers);
    site.run("redlockd init --wait 20s").ok();
    site.serve("");
    site.reserve("staging");
    wait_until("all nodes have the lease", || {
        servers
            .iter()
            .all(|server| record_on(server, "staging").is_some())
    });
    site.stop();
    servers[0].run::<()>(&["SAVE"]);
    servers[0].restart();

    let change = "redlockd reconfigure --generation 2 --max-ttl 24h --yes";
    let refusal = site.run(change).refused();
    site.serve("");
    site.run(part(&refusal, "redlockd doctor", " succeeds"))
        .ok();
    assert_contains(&site.run(change).ok(), "Leases kept: 1.");
}

#[test]
fn a_gateway_with_other_settings_serves_after_the_advised_change() {
    let (servers, site) = (RedisServer::start_all::<3>(), Installation::new());
    site.use_nodes(&servers);
    site.run("redlockd init --wait 20s").ok();
    site.serve("");
    site.reserve("staging");

    site.set("MAX_TTL", "9h");
    let advice = site.run("redlockd doctor").stdout;
    let advice = part(&advice, "with a higher generation", "\n");
    site.set("GENERATION", "2");
    site.run(&format!("{} --yes", part(advice, "redlockd", ".")))
        .ok();
    site.serve("");
    site.assert_serves_and_keeps("staging");
}

#[test]
fn the_leases_move_as_advised_from_the_embedded_node_and_then_to_another_database() {
    let (server, site) = (RedisServer::start(), Installation::new());
    site.serve("");
    site.reserve("staging");
    site.stop();
    let advice = |code: &str| {
        let doctor = site.run("redlockd doctor --json").stdout;
        let doctor: Value = serde_json::from_str(&doctor).unwrap();
        let mut findings = doctor["findings"].as_array().unwrap().iter();
        let found = findings.find(|finding| finding["code"] == code)?;
        Some(found["advice"].as_str().unwrap().to_owned())
    };
    let follow = |code: &str, generation: &str, settings: &dyn Fn()| {
        let text = advice(code).unwrap();
        assert_contains(&text, "raise generation");
        site.set("GENERATION", generation);
        settings();
        site.run(&format!(
            "{} --yes",
            part(&text, "redlockd reconfigure", ". ")
        ))
        .ok();
        site.serve("");
        site.assert_serves_and_keeps("staging");
        assert_eq!(advice(code), None);
    };

    site.set("NODES", &server.url());
    follow("embedded_data", "2", &|| ());

    let fill = "for n = 1, 70000 do redis.call('SET', 'foreign' .. n, '') end";
    server.run::<()>(&["EVAL", fill, "0"]);
    let old = format!("nodes = ['{}']", server.url());
    std::fs::write(site.directory().join("old.toml"), old).unwrap();
    follow("foreign_keys", "3", &|| {
        site.set("NODES", &format!("{}/1", server.url()));
    });
}

#[test]
fn the_advised_doctor_says_why_reconfigure_reaches_no_majority() {
    let (mut server, site) = (RedisServer::start(), Installation::new());
    site.use_nodes([&server]);
    server.kill();
    let refusal = site.run("redlockd reconfigure --yes").refused();
    let doctor = site.run(part(&refusal, "redlockd doctor", " with"));
    assert_contains(
        &doctor.stdout,
        "n1: it cannot be reached: connection refused",
    );
}

#[test]
fn the_advised_commands_say_why_the_embedded_node_does_not_vote() {
    let site = Installation::new();
    site.set("DATA_DIR", "data");
    site.serve("--wait-on-new-data");
    let doctor = site.run("redlockd doctor").stdout;
    let healthcheck = part(&doctor, "redlockd healthcheck", " shows");
    wait_until("healthcheck shows that the node waits", || {
        site.run(healthcheck).refused().contains("it waits for")
    });

    site.run("seq 9999 >damaged; mv damaged data/node.redb")
        .ok();
    let refusal = eventually("the gateway notices the file", || {
        let refusal = site.run(healthcheck).refused();
        refusal.contains("cannot be used").then_some(refusal)
    });
    let doctor = site.run(part(&refusal, "redlockd doctor", " says"));
    assert_contains(&doctor.stdout, "Not a redb database");
}

#[test]
fn the_advised_help_shows_how_to_spell_a_setting() {
    let site = Installation::new();
    for (line, spelling) in [
        ("REDLOCKD_MAX_TL=1h redlockd", "REDLOCKD_MAX_TTL"),
        ("redlockd --config <(echo max_tl = 1)", "max_ttl"),
    ] {
        let refusal = site.run(line).refused();
        let help = site.run(part(&refusal, "redlockd --help", " lists"));
        assert_contains(&help.ok(), spelling);
    }
}

#[test]
fn guessed_names_for_the_nodes_are_answered_with_the_right_one() {
    let site = Installation::new();
    for line in [
        "redlockd --redis x",
        "redlockd init --redis-url=x",
        "REDLOCKD_NODE=x redlockd",
        "REDLOCKD_REDIS_URL=x redlockd",
    ] {
        assert_contains(&site.run(line).refused(), "with --node");
    }
}

#[test]
fn files_that_are_read_once_can_be_pipes() {
    let (server, site) = (RedisServer::start(), Installation::new());
    let nodes = format!("--nodes-file <(echo {})", server.url());
    site.run(&format!("redlockd init --wait 20s {nodes}")).ok();
    site.serve(&nodes);
    site.reserve("staging");
    let release =
        "redlockd release staging --lease-id-file <(cat staging) --token-file <(echo a-token)";
    assert_contains(&site.run(release).ok(), "is released");
}
