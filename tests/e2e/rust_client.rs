//! The Rust client against a real gateway. `clients/conformance` covers lost and late responses.

use std::assert_matches;
use std::cell::Cell;
use std::env;
use std::future::pending;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use redlockd_client::{Client, Error, Loss, Resource, State, TokenSource};
use tokio::net::TcpSocket;

use crate::support::{
    Authority, Fault, Gateway, HttpProxy, LONG_TIMEOUTS, assert_contains, eventually_async,
    program, run,
};

fn start() -> (Gateway, Client) {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let client = Client::new(&gateway.url()).unwrap();
    (gateway, client)
}

fn cause<T>(result: Result<T, Error>) -> Option<Loss> {
    match result {
        Err(Error::Lost { cause, .. }) => Some(cause),
        _ => None,
    }
}

async fn state(client: &Client, key: &str) -> State {
    client.get(key).await.unwrap().state
}

#[tokio::test]
async fn a_dropped_guard_releases_its_lock_and_an_abandoned_one_does_not() {
    let (_gateway, client) = start();
    let dropped = client.lock("dropped").await.unwrap();
    let abandoned = client.lock("abandoned").await.unwrap();
    let leases = [dropped.lease(), abandoned.lease()];
    assert!(!format!("{dropped:?}").contains(dropped.id()));
    drop(dropped);
    abandoned.abandon();
    client.flush().await;
    assert_eq!(state(&client, "dropped").await, State::Free);
    assert_eq!(state(&client, "abandoned").await, State::Held);
    for lease in leases {
        assert_eq!(cause(lease.check()), Some(Loss::Released));
    }
}

#[tokio::test]
async fn every_handle_of_a_released_lease_fails_its_check() {
    let (_gateway, client) = start();
    let guard = client.lock("a").await.unwrap();
    let of_guard = guard.lease();
    guard.release().await.unwrap();
    let running = client
        .lock("a")
        .run(|lease| async move { Ok::<_, Error>(lease) });
    for lease in [of_guard.clone(), of_guard, running.await.unwrap()] {
        assert_eq!(cause(lease.check()), Some(Loss::Released));
        assert_eq!(Err(lease.lost().await), lease.check());
    }
}

#[tokio::test]
async fn a_forced_release_that_is_resent_leaves_the_next_holder_alone() {
    let (gateway, _) = start();
    gateway.post("/locks/a?ttl=5m").ok();
    let cutting = HttpProxy::before(gateway.address(), |head| {
        if head.contains("fencing_token=") {
            Fault::CutResponse(Duration::ZERO)
        } else {
            Fault::None
        }
    });
    let mut rival = gateway.client();
    let second = HttpProxy::before(gateway.address(), move |_| {
        rival.post("/locks/a?ttl=5m&owner=next").ok();
        Fault::None
    });
    let client = Client::builder()
        .servers([cutting.url(), second.url()])
        .build()
        .unwrap();
    assert_eq!(client.force_release("a", "a test").await, Ok(true));
    assert_eq!(second.requests("DELETE").len(), 1);
    assert_eq!(gateway.get("/locks/a").ok()["holder"]["owner"], "next");
}

#[tokio::test]
async fn a_forced_release_fails_over_if_it_was_never_sent() {
    let (gateway, _) = start();
    gateway.post("/locks/a?ttl=5m").ok();
    // Bound but not listening, so connections are refused.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let servers = [
        format!("http://{}", closed.local_addr().unwrap()),
        gateway.url(),
    ];
    let client = Client::builder().servers(servers).build().unwrap();
    assert_eq!(client.force_release("a", "a test").await, Ok(true));
}

#[tokio::test]
async fn work_is_cancelled_when_its_lock_is_taken() {
    let (_gateway, client) = start();
    let running = client.lock("a").run(|_| async {
        client.force_release("a", "a test").await?;
        pending::<Result<(), Error>>().await
    });
    assert_eq!(cause(running.await), Some(Loss::Forced));
}

#[tokio::test]
async fn the_error_of_the_work_takes_precedence_over_the_loss_of_its_lock() {
    let (_gateway, client) = start();
    let own = Error::Invalid("of the work".into());
    let running = client.lock("a").run(|_| async {
        client.force_release("a", "a test").await?;
        Err::<(), _>(own.clone())
    });
    assert_eq!(running.await, Err(own));
}

#[tokio::test]
async fn work_that_has_blocked_the_runtime_beyond_its_lease_is_not_polled_again() {
    let (gateway, client) = start();
    let lock = client.lock("a").ttl(Duration::from_secs(1));
    let running = lock.run(|lease| async move {
        gateway.kill();
        while lease.check().is_ok() {
            std::hint::spin_loop();
        }
        tokio::task::yield_now().await;
        unreachable!("it runs without its lock") as Result<(), Error>
    });
    assert_eq!(cause(running.await), Some(Loss::NotRenewed));
}

#[tokio::test]
async fn a_leader_starts_again_after_a_loss_and_after_a_request_of_an_operator() {
    let (gateway, client) = start();
    let (terms, client) = (&Cell::new(0), &client);
    let operator = &Client::new(&gateway.url()).unwrap();
    let leading = client.lock("a").lead(|lease| async move {
        terms.set(terms.get() + 1);
        match terms.get() {
            1 => {
                operator.force_release("a", "a test").await?;
                pending().await
            }
            2 => {
                let (operator, wait) = (operator.clone(), Duration::from_secs(30));
                tokio::spawn(async move { operator.request_release("a", "why", wait).await });
                assert_eq!(lease.release_requested().await.reason, "why");
                Ok::<_, Error>("asked")
            }
            _ => Ok("done"),
        }
    });
    assert_eq!((leading.await, terms.get()), (Ok("done"), 3));
}

#[tokio::test]
async fn a_cancelled_acquire_leaves_the_queue() {
    let (_gateway, client) = start();
    let guard = client.lock("a").await.unwrap();
    let waiting = tokio::spawn(client.lock("a").into_future());
    let until_waiters = async |count| {
        let waiters = async || client.get("a").await.unwrap().waiters.len();
        eventually_async("the queue changes", async || {
            (waiters().await == count).then_some(())
        })
        .await;
    };
    until_waiters(1).await;
    waiting.abort();
    until_waiters(0).await;
    guard.release().await.unwrap();
    client.flush().await;
    assert_eq!(state(&client, "a").await, State::Free);
}

#[tokio::test]
async fn shared_locks_slots_and_many_locks_are_held_and_listed() {
    let (_gateway, client) = start();
    let mut guards = Vec::new();
    for _ in 0..2 {
        guards.push(client.lock("read").shared().await.unwrap());
        guards.push(client.lock("slots").slots(2).await.unwrap());
    }
    for number in 0..250 {
        guards.push(client.lock(format!("many/{number}")).await.unwrap());
    }
    let full = client.lock("slots").slots(2).no_wait().await.unwrap_err();
    assert_eq!(full.code(), Some("locked"));
    assert!(full.to_string().starts_with("all slots are held"), "{full}");
    let other_limit = client.lock("slots").slots(3).await.unwrap_err();
    assert_eq!(other_limit.code(), Some("limit_differs"));
    let readers = client.get("read").await.unwrap().holders;
    assert!(readers.len() == 2 && readers.iter().all(|holder| holder.is_shared));
    assert_eq!(client.list("many/").await.unwrap().len(), 250);
    let semaphore = client.get(Resource::Semaphore("slots")).await.unwrap();
    assert_eq!((semaphore.limit, semaphore.holders.len()), (Some(2), 2));
    assert_eq!(client.list_semaphores("").await.unwrap()[0].key, "slots");
}

#[tokio::test]
async fn the_client_trusts_a_private_ca_and_presents_a_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let [own, worker] = ["localhost", "worker"].map(|name| authority.issue(&[name]));
    let gateway = Gateway::start(&[
        &format!("--tls-cert-file={}", own.certificate.display()),
        &format!("--tls-key-file={}", own.key.display()),
        &format!("--tls-client-ca-file={}", authority.file.display()),
    ]);
    let client = Client::builder()
        .servers([format!("https://localhost:{}", gateway.address().port())])
        .ca_file(&authority.file)
        .client_certificate(worker.certificate, worker.key)
        .build()
        .unwrap();
    // Spawning the future checks that it is `Send`.
    let running = tokio::spawn(
        client
            .lock("a")
            .run(|_| async move { client.get("a").await }),
    );
    let holders = running.await.unwrap().unwrap().holders;
    assert_eq!(holders[0].owner.as_deref(), Some("worker"));
}

#[tokio::test]
async fn requests_go_below_the_path_of_the_gateway_and_name_the_client() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let proxy = HttpProxy::before(gateway.address(), |head| {
        *head = head.replacen(" /tools/locks/", " /", 1);
        Fault::None
    });
    for slash in ["", "/"] {
        let client = Client::new(&format!("{}/tools/locks{slash}", proxy.url())).unwrap();
        let guard = client.lock("a/b").await.unwrap();
        assert_eq!(state(&client, "a/b").await, State::Held);
        guard.release().await.unwrap();
    }
    let user_agent = format!(
        "user-agent: redlockd-client/{}\r\n",
        env!("CARGO_PKG_VERSION")
    );
    for (_, head) in proxy.requests("") {
        assert_contains(&head, " /tools/locks/locks/a/b");
        assert_contains(&head, &user_agent);
    }
}

/// Runs itself again in a child process, because a test cannot safely change its own environment.
#[tokio::test]
async fn the_proxy_of_the_environment_is_used_only_if_a_direct_connection_fails() {
    if let Ok(server) = env::var("TEST_CHILD_SERVER") {
        let client = Client::new(&server).unwrap();
        let guard = client.lock("a").await.unwrap();
        guard.release().await.unwrap();
        return;
    }
    let gateway = Gateway::start(LONG_TIMEOUTS);
    // A request to a proxy contains the absolute URL, which the gateway accepts too.
    let proxy = HttpProxy::before(gateway.address(), |_| Fault::None);
    // This socket does not listen, so its port refuses connections.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed = format!("http://{}", socket.local_addr().unwrap());
    for (server, is_direct) in [(gateway.url(), true), (closed, false)] {
        let mut child = program(env::current_exe().unwrap(), gateway.directory());
        child.arg("rust_client::the_proxy_of_the_environment_is_used_only");
        child.env("TEST_CHILD_SERVER", server);
        child.env("http_proxy", proxy.url());
        for name in ["HTTP_PROXY", "no_proxy", "NO_PROXY"] {
            child.env_remove(name);
        }
        assert_contains(&run(&mut child).ok(), " 1 passed");
        assert_eq!(proxy.requests("").is_empty(), is_direct);
    }
}

#[tokio::test]
async fn after_an_error_page_of_the_proxy_the_client_connects_directly_again() {
    if env::var_os("TEST_CHILD").is_some() {
        let (mut gateway, client) = start();
        gateway.kill();
        gateway.wait_exit();
        assert_contains(&client.get("a").await.unwrap_err().to_string(), "502");
        gateway.restart();
        client.lock("a").await.unwrap().release().await.unwrap();
        return;
    }
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in proxy.incoming().map_while(Result::ok) {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.find(String::is_empty);
            let _ = stream.write_all(b"HTTP/1.1 502 Bad Gateway\r\nConnection: close\r\n\r\n");
        }
    });
    let directory = tempfile::tempdir().unwrap();
    let mut child = program(env::current_exe().unwrap(), directory.path());
    child.arg("rust_client::after_an_error_page_of_the_proxy");
    child.env("TEST_CHILD", "1").env("http_proxy", url);
    for name in ["HTTP_PROXY", "no_proxy", "NO_PROXY"] {
        child.env_remove(name);
    }
    assert_contains(&run(&mut child).ok(), " 1 passed");
}

#[tokio::test]
async fn a_blocked_runtime_loses_no_lock() {
    let (_gateway, client) = start();
    // Its connection must not belong to the blocked runtime.
    assert_eq!(state(&client, "a").await, State::Free);
    let guard = client.lock("a").ttl(Duration::from_secs(3)).await.unwrap();
    thread::sleep(Duration::from_secs(4));
    guard.check().unwrap();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn cancelled_work_keeps_its_lock_until_its_last_lease_is_dropped() {
    let (_gateway, client) = start();
    for ttl in [60, 2].map(Duration::from_secs) {
        let (sender, lease) = tokio::sync::oneshot::channel();
        let running = client.lock("a").ttl(ttl).run(|lease| async move {
            sender.send(lease).unwrap();
            pending::<Result<(), Error>>().await
        });
        let lease = tokio::select! {
            lease = lease => lease.unwrap(),
            ended = running => panic!("{ended:?}"),
        };
        assert_eq!(cause(lease.check()), Some(Loss::Released));
        client.flush().await;
        assert_eq!(state(&client, "a").await, State::Held);
        // A clone that stays does not keep the lock beyond the TTL.
        let _kept = (ttl.as_secs() == 2).then_some(lease);
        let next = client.lock("a").wait(Duration::from_secs(20)).await;
        next.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn a_leader_starts_no_term_while_a_step_of_the_last_one_runs() {
    let (_gateway, client) = start();
    let (steps, client) = (&Arc::new(()), &client);
    let terms = &Cell::new(0);
    let leading = client.lock("a").lead(|lease| async move {
        if terms.replace(terms.get() + 1) == 0 {
            let step = (Arc::clone(steps), lease);
            thread::spawn(move || {
                thread::sleep(Duration::from_secs(3));
                drop(step);
            });
            client.force_release("a", "a test").await?;
            pending::<()>().await;
        }
        Ok::<_, Error>(Arc::strong_count(steps))
    });
    assert_eq!(leading.await, Ok(1));
}

#[tokio::test]
async fn a_stored_lease_is_logged_and_a_weak_reference_delays_nothing() {
    // `tracing` caches which events are enabled for the whole process, so other tests interfere.
    if env::var_os("TEST_CHILD").is_none() {
        let directory = tempfile::tempdir().unwrap();
        let mut child = program(env::current_exe().unwrap(), directory.path());
        child.arg("rust_client::a_stored_lease_is_logged");
        let output = run(child.env("TEST_CHILD", "1")).ok();
        assert_contains(&output, r#"keys=["stored"]"#);
        assert_eq!(output.matches("a clone of its Lease").count(), 1);
        return;
    }
    tracing_subscriber::fmt().with_ansi(false).init();
    let (_gateway, client) = start();
    for (key, expected) in [("weak", State::Free), ("stored", State::Held)] {
        let (leader, started) = (&Mutex::new(Weak::new()), &tokio::sync::Notify::new());
        let mut leading = Box::pin(client.lock(key).lead(|lease| async move {
            let lease = Arc::new(lease);
            *leader.lock().unwrap() = Arc::downgrade(&lease);
            started.notify_one();
            pending::<Result<(), Error>>().await
        }));
        tokio::select! {
            () = started.notified() => {}
            ended = &mut leading => panic!("{ended:?}"),
        }
        let lease = leader.lock().unwrap().upgrade().unwrap();
        let _stored = (key == "stored").then_some(lease);
        drop(leading);
        client.flush().await;
        assert_eq!(state(&client, key).await, expected);
    }
}

#[tokio::test]
async fn max_lifetime_lowers_the_default_ttl() {
    let (_gateway, client) = start();
    let guard = client.lock("a").max_lifetime(Duration::from_secs(10)).await;
    assert!(guard.unwrap().expires_in() <= Duration::from_secs(10));
}

#[tokio::test]
async fn a_release_by_id_gives_up_if_every_request_is_lost() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let proxy = HttpProxy::before(gateway.address(), |_| Fault::CutRequest(Duration::ZERO));
    let builder = Client::builder().servers([proxy.url()]);
    let client = builder.timeout(Duration::from_millis(300)).build().unwrap();
    let result = client.release("a", "an-id-that-was-never-granted").await;
    assert_matches!(result, Err(Error::Unavailable { .. }));
}

#[tokio::test]
async fn a_token_source_may_block_in_place() {
    struct Blocking;
    impl TokenSource for Blocking {
        fn token(&self, _: &reqwest::Url) -> Option<String> {
            tokio::task::block_in_place(|| None)
        }
    }
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let builder = Client::builder().servers([gateway.url()]);
    let client = builder.token_source(Blocking).build().unwrap();
    assert_eq!(state(&client, "a").await, State::Free);
    client.lock("a").await.unwrap().release().await.unwrap();
}
