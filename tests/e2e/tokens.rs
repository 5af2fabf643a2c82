//! API tokens that are created, replaced and withdrawn while clients use them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::support::{
    FORCE_ANY, Gateway, HttpResponse, SetOnDrop, assert_contains, new_token, redlockd, rewrite,
    run, wait_until,
};

fn post(gateway: &Gateway, token: &str, target: &str) -> HttpResponse {
    let authorization = [("Authorization", &*format!("Bearer {token}"))];
    gateway.request("POST", target, &authorization)
}

#[test]
fn a_token_is_replaced_under_load_without_failed_requests() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let old = new_token(&file, "worker", "*:");
    let first_entry = std::fs::read_to_string(&file).unwrap();
    let gateway = Gateway::start(&[
        "--node-timeout=5s",
        "--max-locks-per-caller=1000000",
        "--log-level=debug",
        "--tokens-file",
        file.to_str().unwrap(),
    ]);
    let (is_over, uses_new, asked) = (
        AtomicBool::new(false),
        AtomicBool::new(false),
        AtomicUsize::new(0),
    );
    let new = std::sync::OnceLock::new();
    std::thread::scope(|scope| {
        for client in 0..4 {
            let (gateway, old, new, is_over, uses_new, asked) =
                (&gateway, &old, &new, &is_over, &uses_new, &asked);
            scope.spawn(move || {
                for n in 0.. {
                    if is_over.load(Ordering::Relaxed) {
                        break;
                    }
                    let token = if uses_new.load(Ordering::Relaxed) {
                        new.get().unwrap()
                    } else {
                        old
                    };
                    post(gateway, token, &format!("/locks/rotated/{client}/{n}")).ok();
                    asked.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let _end = SetOnDrop(&is_over);
        let some_more = || {
            let so_far = asked.load(Ordering::Relaxed);
            wait_until("requests are answered", || {
                so_far + 50 < asked.load(Ordering::Relaxed)
            });
        };
        some_more();
        let token = new.get_or_init(|| new_token(&file, "worker", "*:"));
        wait_until("the new token is in force", || {
            post(&gateway, token, "/locks/new").status == 200
        });
        uses_new.store(true, Ordering::Relaxed);
        some_more();
        rewrite(&file, |roster| roster.replace(&first_entry, ""));
        wait_until("the old token is withdrawn", || {
            post(&gateway, &old, "/locks/old?ttl=100ms").status == 401
        });
        some_more();
    });
    let log = gateway.log();
    assert!(
        !log.contains(&old) && !log.contains(new.get().unwrap()),
        "{log}"
    );
}

#[test]
fn an_unreadable_tokens_file_is_logged_and_the_old_tokens_stay_valid() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let token = new_token(&file, "worker", "*:");
    let gateway = Gateway::start(&["--node-timeout=5s", "--tokens-file", file.to_str().unwrap()]);
    rewrite(&file, |roster| format!("{roster}\nsha256 = \"{token}\"\n"));
    wait_until("it is logged", || {
        gateway.log().contains("cannot load the tokens file")
    });
    post(&gateway, &token, "/locks/still").ok();
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    wait_until("it is logged again", || {
        gateway.log().contains("it is not a file")
    });
    post(&gateway, &token, "/locks/still-there").ok();
    assert!(!gateway.log().contains(&token), "{}", gateway.log());
}

#[test]
fn removing_the_last_token_withdraws_it() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let token = new_token(&file, "worker", "*:");
    let tokens = format!("--tokens-file={}", file.display());
    let gateway = Gateway::start(&["--node-timeout=5s", "--metrics-listen=127.0.0.1:0", &tokens]);
    rewrite(&file, |_| String::new());
    wait_until("it is logged", || {
        gateway.log().contains("admits no caller")
    });
    wait_until("the alert fires", || {
        gateway.metric("redlockd_tokens_stale") > 0.0
    });
    post(&gateway, &token, "/locks/a").assert_problem(401, "unauthorized");
    gateway.post("/locks/a").assert_problem(401, "unauthorized");
    gateway.get("/readyz").ok();
    let refused = run(redlockd(directory.path()).arg("config").arg(&tokens)).refused();
    assert_contains(&refused, "no caller could use the gateway");

    let token = new_token(&file, "worker", "*:");
    wait_until("the alert ends", || {
        gateway.metric("redlockd_tokens_stale") < 1.0
    });
    post(&gateway, &token, "/locks/a").ok();
}

#[test]
fn an_empty_allow_withdraws_the_permissions_of_that_caller_only() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let leaving = new_token(&file, "leaving", "*:old/");
    let staying = new_token(&file, "staying", "*:new/");
    let tokens = format!("--tokens-file={}", file.display());
    let gateway = Gateway::start(&["--node-timeout=5s", "--metrics-listen=127.0.0.1:0", &tokens]);
    rewrite(&file, |text| text.replace("\"*:old/\"", ""));
    wait_until("the permission is withdrawn", || {
        post(&gateway, &leaving, "/locks/old/a").status == 403
    });
    post(&gateway, &staying, "/locks/new/a").ok();
    assert_eq!(gateway.metric("redlockd_tokens_stale"), 0.0);
    assert!(!gateway.log().contains("admits no caller"));
    run(redlockd(directory.path()).arg("config").arg(&tokens)).ok();
}

#[test]
fn a_typo_in_the_tokens_file_is_a_finding_until_it_is_fixed() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let token = new_token(&file, "olga", "admin");
    let gateway = Gateway::start(&["--node-timeout=5s", "--tokens-file", file.to_str().unwrap()]);
    let authorization = format!("Bearer {token}");
    let nodes = || {
        let headers = [("Authorization", authorization.as_str())];
        gateway.request("GET", "/nodes", &headers).ok().text
    };
    assert!(!nodes().contains("stale_tokens"));
    let typo = format!("token = {token}");
    rewrite(&file, |text| text + &typo);
    wait_until("it is a finding", || nodes().contains("stale_tokens"));
    assert_contains(&nodes(), "line 5");
    assert!(!nodes().contains(&token));
    rewrite(&file, |text| text.replace(&typo, ""));
    wait_until("the finding is gone", || !nodes().contains("stale_tokens"));
}

#[test]
fn a_release_by_force_is_logged_with_caller_and_reason() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let (holder, operator) = (
        new_token(&file, "worker-7", "*:"),
        new_token(&file, "olga", "force:"),
    );
    let gateway = Gateway::start(&["--log-format=json", "--tokens-file", file.to_str().unwrap()]);
    let grant = post(&gateway, &holder, "/locks/a").ok();
    let forced = gateway.request(
        "DELETE",
        &format!("/locks/a?{FORCE_ANY}&reason=it+hangs"),
        &[("Authorization", &format!("Bearer {operator}"))],
    );
    assert_eq!(forced.ok()["released"], true);
    let log = gateway.log();
    let mut lines = log.lines();
    let line = lines.find(|line| line.contains("was taken from its holder"));
    let fields: serde_json::Value = serde_json::from_str(line.unwrap()).unwrap();
    assert_eq!(fields["who"], "olga");
    assert_eq!(fields["key"], "a");
    assert_eq!(fields["reason"], "it hangs");
    assert_eq!(fields["owner"], "worker-7");
    assert_eq!(fields["fencing_token"], grant["fencing_token"]);
}

#[test]
fn metrics_have_an_address_of_their_own_without_tokens() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let token = new_token(&file, "worker", "*:");
    let gateway = Gateway::start(&[
        "--metrics-listen=127.0.0.1:0",
        "--tokens-file",
        file.to_str().unwrap(),
    ]);
    post(&gateway, &token, "/locks/a").ok();
    let mut operations = gateway.operations();
    assert_contains(
        &operations.get("/metrics").ok().text,
        "outcome=\"granted\"} 1\n",
    );
    operations.get("/readyz").ok();
    for path in ["/locks/a", "/locks", "/nodes", "/docs"] {
        operations.get(path).assert_problem(404, "not_found");
    }
}

#[test]
fn token_new_prints_only_the_token_and_leaves_an_invalid_tokens_file_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let new = |arguments: &[&str]| {
        let mut command = redlockd(directory.path());
        run(command.args(["token", "new"]).args(arguments))
    };
    let made = new(&["--name", "ci", "--allow", "acquire:ci/", "--allow", "admin"]);
    let token = &made.stdout;
    assert!(token.starts_with("rlk_"), "{token}");
    assert_eq!(token.len(), 4 + 64 + 1, "{token}");
    let gateway = Gateway::start_in(&[("REDLOCKD_TOKENS", &made.stderr)], &[]);
    post(&gateway, token.trim(), "/locks/ci/1").ok();
    let roster = directory.path().join("no-roster");
    std::fs::write(&roster, "not = \"one\"").unwrap();
    let refused = new(&["--name", "ci", "--allow", "*:", "--file", "no-roster"]);
    assert_eq!(refused.stdout, "");
    refused.refused();
    assert_eq!(std::fs::read_to_string(roster).unwrap(), "not = \"one\"");
    assert_eq!(new(&["--name", "", "--allow", "*:"]).code, 2);
    assert_eq!(new(&["--name", "ci", "--allow", "acquire"]).code, 2);
}

#[test]
fn failed_authentications_are_logged_at_most_once_a_second() {
    let digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"; // of abc
    let roster = format!("[[token]]\nname = \"olga\"\nsha256 = \"{digest}\"\nallow = [\"*:\"]\n");
    let gateway = Gateway::start(&["--node-timeout=5s", "--tokens", &roster]);
    let begun = std::time::Instant::now();
    assert!((0..200).all(|_| post(&gateway, "hidden", "/locks/a").status == 401));
    let (logged, most) = (
        gateway.log().matches("authentication failed").count(),
        begun.elapsed().as_secs() as usize + 1,
    );
    assert!(logged >= 1 && logged <= most, "{logged} lines in {most} s");
    assert_contains(
        &gateway.log(),
        "from=127.0.0.1 reason=\"unknown_credential\"",
    );
    assert!(!gateway.log().contains("hidden"), "{}", gateway.log());
}
