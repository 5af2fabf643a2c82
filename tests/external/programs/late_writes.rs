//! The SQL function in docs/explain/fencing.md refuses late writes in a real Postgres, at each
//! isolation level.

use crate::support::{Postgres, Session, wait_until};

const PAGE: &str = include_str!("../../../docs/explain/fencing.md");

/// The check that the guide advises against: it compares the fencing tokens, but locks no row.
const CARELESS: &str = "
    CREATE TABLE account (id int, balance int, fence bigint);
    CREATE FUNCTION careless(text, bigint) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
      IF EXISTS (SELECT FROM account WHERE fence > $2) THEN RAISE EXCEPTION 'late'; END IF;
    END $$;";

/// Returns the statements that create `fence`.
fn function() -> &'static str {
    let (_, section) = PAGE.split_once("### Postgres\n").unwrap();
    let function = section.split("```sql\n").nth(1).unwrap();
    function.split("```").next().unwrap()
}

fn succeeds(session: &mut Session, sql: &str) -> bool {
    let answer = session.run(sql);
    let is_done = !answer.iter().any(|line| line.starts_with("ERROR"));
    if !is_done {
        session.run("ROLLBACK;");
    }
    is_done
}

#[test]
fn a_late_transaction_is_refused_at_each_isolation_level() {
    let postgres = Postgres::start();
    let [mut old, mut new] = [postgres.session(), postgres.session()];
    assert_eq!(old.run(function()), [""; 0]);
    assert_eq!(old.run(CARELESS), [""; 0]);
    new.run("SET lock_timeout = '300ms';");

    for (check, level, is_stale) in [
        ("careless", "READ COMMITTED", true),
        ("careless", "REPEATABLE READ", true),
        ("careless", "SERIALIZABLE", false),
        ("fence", "READ COMMITTED", false),
        ("fence", "REPEATABLE READ", false),
        ("fence", "SERIALIZABLE", false),
    ] {
        old.run(
            "TRUNCATE redlockd_fence, account; INSERT INTO account VALUES (1, 0, 0), (2, 0, 0);",
        );
        let begin = |token: u32| {
            format!("BEGIN ISOLATION LEVEL {level}; SELECT {check}('accounts', {token});")
        };
        let write = |token: u32| {
            format!("UPDATE account SET balance = 9, fence = {token} WHERE id = {token}; COMMIT;")
        };
        // The old holder freezes between its check and its write.
        assert!(succeeds(&mut old, &begin(1)), "{check}, {level}");
        let new_has_written = succeeds(&mut new, &(begin(2) + &write(2)));
        let old_has_written = succeeds(&mut old, &write(1));
        assert_eq!(
            new_has_written && old_has_written,
            is_stale,
            "{check}, {level}"
        );

        // The new holder can continue, and the old one is refused from then on.
        assert!(
            succeeds(&mut new, &(begin(2) + &write(2))),
            "{check}, {level}"
        );
        if check == "fence" {
            assert_eq!(old.run(&begin(1)), ["ERROR:  RL001"], "{level}");
            old.run("ROLLBACK;");
        }
    }
}

#[test]
fn a_successor_waits_only_for_the_transactions_in_progress() {
    let postgres = Postgres::start();
    let [mut running, mut late, mut new, mut observer] = [(); 4].map(|()| postgres.session());
    observer.run(function());
    let mut until_blocked = |count: &str| {
        let blocked = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock';";
        wait_until("the transactions wait", || observer.run(blocked) == [count]);
    };
    let mut token = 0;
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        // The keys of the old holder and of its successor.
        for (old_keys, new_keys) in [("a", "a"), ("a b", "a b"), ("a b", "b c"), ("b", "a b c")] {
            let case = format!("{level}: {old_keys}, then {new_keys}");
            let begin = |keys: &str, token: u32| {
                let calls = keys
                    .split(' ')
                    .map(|key| format!("fence('{key}', {token})"));
                let calls = calls.collect::<Vec<_>>().join(", ");
                format!("BEGIN ISOLATION LEVEL {level}; SELECT {calls};")
            };
            token += 2;
            let [as_old, as_new] = [begin(old_keys, token), begin(new_keys, token + 1)];
            assert!(
                succeeds(&mut running, &format!("{as_old} COMMIT;")),
                "{case}"
            );
            assert!(succeeds(&mut running, &as_old), "{case}");
            // The transactions of one holder run side by side, and so do those of other keys.
            assert!(succeeds(&mut late, &format!("{as_old} COMMIT;")), "{case}");
            assert!(
                succeeds(&mut late, &(begin("z", token) + "COMMIT;")),
                "{case}"
            );

            new.send(&as_new);
            until_blocked("1");
            late.send(&as_old);
            until_blocked("2");
            assert!(succeeds(&mut running, "COMMIT;"), "{case}");
            assert!(!new.receive().concat().contains("ERROR"), "{case}");
            assert!(succeeds(&mut new, "COMMIT;"), "{case}");
            let refusal = if level == "READ COMMITTED" {
                "ERROR:  RL001"
            } else {
                "ERROR:  40001"
            };
            assert_eq!(late.receive(), [refusal], "{case}");

            // The old holder is refused at once, however busy its successor is.
            assert!(succeeds(&mut new, &as_new), "{case}");
            assert_eq!(
                late.run(&format!("ROLLBACK; {as_old}")),
                ["ERROR:  RL001"],
                "{case}"
            );
            late.run("ROLLBACK;");
            assert!(succeeds(&mut new, "COMMIT;"), "{case}");
        }
    }
}
