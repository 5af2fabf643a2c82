//! What `redlockd show` prints about a lock that has no holder.

use crate::support::{Gateway, LONGEST_TIMEOUTS, assert_contains, eventually, redlockd, run};

#[test]
fn a_lock_is_not_called_free_while_a_set_has_reserved_it() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    let directory = tempfile::tempdir().unwrap();
    let show = || run(redlockd(directory.path()).args(["show", "a", "--server", &gateway.url()]));
    gateway.post("/locks/b?ttl=5m").ok();
    let mut set = gateway.client();
    // The owner is ##[set], which a CI runner would execute.
    let target = "/locks?key=a&key=b&wait=1h&owner=%23%23[set]";
    set.send("POST", target, &[("Prefer", "waited=600")], "")
        .unwrap();
    let reserved = eventually("the set has reserved the lock", || {
        Some(show()).filter(|shown| shown.stdout != "a is free\n")
    });
    assert_eq!(reserved.code, 1);
    let expected = r"a has no holder, but is reserved for a set of locks that waits: #\#[set] (";
    assert_contains(&reserved.stdout, expected);
    set.hang_up();
    eventually("the lock is free", || {
        (show().stdout == "a is free\n").then_some(())
    });
}
