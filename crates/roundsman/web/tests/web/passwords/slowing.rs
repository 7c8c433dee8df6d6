//! Repeated failures are slowed down, and a stranger's failures do not lock anyone out.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::ConnectInfo;
use service::access::passwords::attempts::{Attempts, QueueFull, Source};
use service::access::passwords::hasher::{Hasher, Queue};
use tokio::task::JoinSet;

use super::{ANNA, FIRST, SECOND, accepts, at, change_password, join};
use crate::schema::Reply;
use crate::user::{User, node, private};

const STRANGER: &str = "203.0.113.1";
const OTHER: &str = "203.0.113.2";

/// Signs in through a proxy that has set `X-Forwarded-For` to `hops`.
async fn attempt(user: &User, hops: &str, name: &str, password: &str) -> Reply {
    let headers = [("x-forwarded-for", hops)];
    let fields = [("username", name), ("password", password)];
    user.send("POST", "/sign-in", &headers, &fields).await
}

/// Starts one wrong guess for each of `all_hops`. They all begin before any has ended.
fn start_guesses(
    user: &User,
    name: &'static str,
    all_hops: impl Iterator<Item = String>,
) -> JoinSet<Reply> {
    let mut guesses = JoinSet::new();
    for hops in all_hops {
        let user = user.clone();
        guesses.spawn(async move { attempt(&user, &hops, name, "a wrong guess").await });
    }
    guesses
}

/// Waits until one of `guesses` is refused. Returns `false` if all were checked.
async fn is_any_refused(guesses: &mut JoinSet<Reply>) -> bool {
    while let Some(reply) = guesses.join_next().await {
        let reply = reply.expect("a response");
        if reply.status != 422 {
            reply.assert_is(429, "attempts to sign in are waiting");
            assert_eq!(reply.header("retry-after"), "2");
            return true;
        }
    }
    false
}

/// Whether 30 parallel guesses fill a queue, as they do if they all count for one source.
async fn fills_a_queue(user: &User, name: &'static str, hops: impl Fn(u8) -> String) -> bool {
    let mut guesses = start_guesses(user, name, (1..=30).map(hops));
    is_any_refused(&mut guesses).await
}

#[tokio::test]
async fn parallel_guesses_are_slowed_whether_or_not_the_name_exists() {
    for name in [ANNA, "nobody"] {
        let (_, router) = node(private);
        join(&router, ANNA).await;

        let stranger = User::anonymous(&router);
        assert!(fills_a_queue(&stranger, name, |_| STRANGER.into()).await);
    }
}

/// No request has `X-Forwarded-For`, so they all count for the address of the proxy.
#[tokio::test]
async fn a_stranger_who_keeps_failing_behind_the_same_proxy_does_not_lock_out_a_new_browser() {
    let (_, router) = node(private);
    join(&router, ANNA).await;
    for _ in 0..5 {
        assert!(!accepts(&router, ANNA, "a wrong guess").await);
    }

    let stranger = User::anonymous(&router);
    let guessing = tokio::spawn(async move {
        let fields = [("username", ANNA), ("password", "a wrong guess")];
        loop {
            stranger.post("/sign-in", &fields).await;
            tokio::task::yield_now().await;
        }
    });
    tokio::task::yield_now().await;

    assert!(accepts(&router, ANNA, FIRST).await);
    guessing.abort();
}

#[tokio::test]
async fn a_full_queue_refuses_neither_another_address_nor_a_known_browser() {
    let (_, router) = node(private);
    let phone = join(&router, ANNA).await;
    // The phone stays known although this ends its session.
    let mut laptop = super::sign_in(&router, ANNA, FIRST).await;
    change_password(&mut laptop, FIRST, SECOND).await;

    let new_browser = User::anonymous(&router);
    assert!(fills_a_queue(&new_browser, ANNA, |_| STRANGER.into()).await);

    assert_eq!(attempt(&phone, STRANGER, ANNA, SECOND).await.status, 303);
    assert_eq!(attempt(&new_browser, OTHER, ANNA, SECOND).await.status, 303);
}

#[tokio::test]
async fn only_a_browser_that_is_known_under_the_name_has_a_count_of_its_own() {
    let (_, router) = node(private);
    let phone = join(&router, ANNA).await;
    let bens_laptop = join(&router, "Ben").await;
    let mut forged = phone.clone();
    forged.cookie = forged.cookie.replace('=', "=x");

    let varying = |number| format!("203.0.113.{number}");
    assert!(fills_a_queue(&phone, ANNA, varying).await);
    assert!(!fills_a_queue(&bens_laptop, ANNA, varying).await);
    assert!(!fills_a_queue(&forged, ANNA, varying).await);
}

#[tokio::test]
async fn a_client_cannot_choose_the_address_that_is_counted() {
    let from = |peer: [u8; 4]| {
        let (_, router) = node(private);
        let peer = ConnectInfo(SocketAddr::from((peer, 50_000)));
        at(
            &router.clone().layer(Extension(peer)),
            &User::anonymous(&router),
        )
    };
    let proxy = [10, 0, 0, 1];
    let varying = |number| format!("203.0.113.{number}");
    let earlier_hop = |number| format!("203.0.113.{number}, 198.51.100.1:{number}");
    let one_network = |number| format!("2001:db8::{number}");

    assert!(!fills_a_queue(&from(proxy), ANNA, varying).await);
    assert!(fills_a_queue(&from([198, 51, 100, 1]), ANNA, varying).await);
    assert!(fills_a_queue(&from(proxy), ANNA, earlier_hop).await);
    assert!(fills_a_queue(&from(proxy), ANNA, one_network).await);
}

#[tokio::test]
async fn guesses_from_ever_new_addresses_share_a_queue_that_a_known_browser_skips() {
    let (_, router) = node(private);
    let phone = join(&router, ANNA).await;
    let addresses = (1..=100).map(|number| format!("203.0.113.{number}"));
    let mut guesses = start_guesses(&User::anonymous(&router), "nobody", addresses);

    assert!(is_any_refused(&mut guesses).await);
    assert_eq!(attempt(&phone, STRANGER, ANNA, FIRST).await.status, 303);
}

/// The assertion is a lower bound, so a slow machine cannot fail it.
#[tokio::test]
async fn attempts_from_ever_new_addresses_are_spaced_out() {
    let attempts = Attempts::default();
    let start = Instant::now();

    for number in 1..=3 {
        let source = Source::of_address(IpAddr::from([203, 0, 113, number]));
        attempts.wait_for_turn(&source).await.unwrap();
    }
    assert!(start.elapsed() >= 2 * Attempts::STRANGER_SPACING);
}

#[test]
fn after_five_failures_attempts_take_turns_and_a_success_does_not_reset_the_count() {
    let attempts = Attempts::default();
    let source = Source::of_address(IpAddr::from([203, 0, 113, 1]));
    let wait_at = |now| attempts.reserve(&source, now).map(|wait| wait.as_secs());
    let mut now = Instant::now();

    for expected in [0; 5].into_iter().chain((2..=30).step_by(2)) {
        assert_eq!(wait_at(now), Ok(expected));
    }
    assert_eq!(wait_at(now), Err(QueueFull));

    // The guesser signs in to an account of its own, and guesses again.
    now += Duration::from_mins(1);
    assert_eq!(wait_at(now), Ok(0));
    attempts.forgive(&source);
    assert_eq!(wait_at(now), Ok(2));
    assert_eq!(wait_at(now), Ok(4));

    now += Duration::from_mins(16);
    assert!((0..5).all(|_| wait_at(now) == Ok(0)));
}

#[test]
fn a_full_table_forgets_the_oldest_source_and_refuses_nobody() {
    let attempts = Attempts::default();
    let source = |n: usize| Source::of_address(Ipv4Addr::from_bits(n as u32).into());
    let start = Instant::now();

    for n in 0..=Attempts::SOURCES_MAX {
        let now = start + Duration::from_micros(n as u64);
        assert!((0..5).all(|_| attempts.reserve(&source(n), now).is_ok()));
    }
    assert_ne!(attempts.reserve(&source(1), start), Ok(Duration::ZERO));
    assert_eq!(attempts.reserve(&source(0), start), Ok(Duration::ZERO));
}

/// The runtime has one thread, so work on the event loop would block this test.
#[tokio::test]
async fn two_hashes_run_at_once_off_the_event_loop_and_the_queue_is_bounded() {
    let hasher = Hasher::default();
    let gate = Arc::new(tokio::sync::RwLock::new(()));
    let closed = gate.write().await;
    let (started, starts) = mpsc::channel();

    let mut requests = Vec::from_iter((0..Hasher::QUEUE_MAX).map(|number| {
        let gate = Arc::clone(&gate);
        let started = started.clone();
        Box::pin(hasher.run(Queue::Strangers, move || {
            started.send(number).unwrap();
            drop(gate.blocking_read());
        }))
    }));
    for request in &mut requests {
        let mut context = Context::from_waker(Waker::noop());
        assert!(Pin::as_mut(request).poll(&mut context).is_pending());
    }
    assert!(hasher.run(Queue::Strangers, || ()).await.is_err());

    // Cancelling the requests stops only those that have not been given a thread.
    drop(requests);
    drop(started);
    drop(closed);
    assert_eq!(starts.iter().count(), Hasher::RUNNING_MAX);
}
