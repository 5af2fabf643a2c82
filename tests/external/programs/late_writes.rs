//! The SQL function in docs/explain/fencing.md refuses late writes in a real Postgres, at each
//! isolation level.

use crate::support::{Postgres, Session};

const PAGE: &str = include_str!("../../../docs/explain/fencing.md");

/// The check that the guide advises against: it compares the fencing tokens, but locks no row.
const CARELESS: &str = "
    CREATE TABLE account (id int, balance int, fence bigint);
    CREATE FUNCTION careless(text, bigint) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
      IF EXISTS (SELECT FROM account WHERE fence > $2) THEN RAISE EXCEPTION 'late'; END IF;
    END $$;";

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
    let (_, section) = PAGE.split_once("### Postgres\n").unwrap();
    let function = section.split("```sql\n").nth(1).unwrap();
    let function = function.split("```").next().unwrap();
    let postgres = Postgres::start();
    let [mut old, mut new] = [postgres.session(), postgres.session()];
    assert_eq!(old.run(function), [""; 0]);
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
