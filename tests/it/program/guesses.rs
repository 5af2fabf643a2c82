//! Wrong guesses get the right form.

use crate::support::installation::Installation;
use crate::support::{Gateway, assert_contains};

#[test]
fn the_forms_of_other_tools_are_refused_with_ours() {
    let site = Installation::new();
    for (guess, right, code) in [
        ("lock -n k -- true", "--no-wait", 125),
        ("lock -n 3 k -- true", "--limit", 125),
        ("lock k -w 5 -- true", "--wait 5s", 125),
        ("lock k --timeout 5s -- true", "--wait 5s", 125),
        ("lock k redis-cli -n 1", "'--' before the command", 125),
        ("lock k -c 'echo 1'", "-- sh -c", 125),
        ("lock -xn k -- true", "exclusive by default", 125),
        ("lock -E 0 k -- true", "121", 125),
        ("unlock k", "redlockd release", 2),
        ("ls", "redlockd locks", 2),
        ("status k", "redlockd show", 2),
    ] {
        let refused = site.run(&format!("redlockd {guess}"));
        assert_contains(&refused.stderr, right);
        assert_eq!(
            (refused.code, refused.stderr.matches("tip:").count()),
            (code, 1)
        );
    }
    assert_contains(Gateway::start(&[]).get("/healthz").str("detail"), "/readyz");
}

#[test]
fn a_comma_in_a_prefix_gets_a_warning_that_does_not_spoil_the_file() {
    let site = Installation::new();
    for (allow, warns) in [
        ("*:orders/,billing/", true),
        ("acquire,release:orders/", false),
    ] {
        site.run(&format!(
            "redlockd token new --name a --allow '{allow}' 2>tokens"
        ))
        .ok();
        assert_eq!(
            site.run("cat tokens").ok().contains("repeat --allow"),
            warns
        );
        site.run("redlockd config --tokens-file tokens").ok();
    }
}
