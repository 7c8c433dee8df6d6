//! Repeated failures are slowed down, and a stranger's failures never refuse the right password from another
//! address or from a browser that has signed in before.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::ConnectInfo;
use service::access::passwords::attempts::{Attempts, Source};
use service::access::passwords::hasher::{Hasher, Queue};
use tokio::task::JoinSet;

use super::{ANNA, FIRST, SECOND, at, join, set_password};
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

/// Makes eight parallel guesses, and returns how many of them were checked.
async fn checked_guesses(user: &User, name: &'static str, hops: impl Fn(u8) -> String) -> usize {
    let replies = start_guesses(user, name, (1..=8).map(hops))
        .join_all()
        .await;
    for refused in replies.iter().filter(|reply| reply.status != 422) {
        refused.assert_is(429, "try again in");
        assert!(["1", "2"].contains(&refused.header("retry-after")));
    }
    replies.iter().filter(|reply| reply.status == 422).count()
}

#[tokio::test]
async fn parallel_guesses_are_slowed_after_five_whether_or_not_the_name_exists() {
    for name in [ANNA, "nobody"] {
        let (_, router) = node(private);
        join(&router, ANNA).await;
        let stranger = User::anonymous(&router);
        assert_eq!(
            checked_guesses(&stranger, name, |_| STRANGER.into()).await,
            5
        );
    }
}

#[tokio::test]
async fn a_strangers_failures_refuse_neither_another_address_nor_a_known_browser() {
    let (_, router) = node(private);
    let phone = join(&router, ANNA).await;
    let bens_laptop = join(&router, "Ben").await;
    // The phone stays known although this ends its session.
    let mut laptop = super::sign_in(&router, ANNA, FIRST).await;
    set_password(&mut laptop, SECOND).await;

    let new_browser = User::anonymous(&router);
    let mut forged = phone.clone();
    forged.cookie = forged.cookie.replace('=', "=x");
    let guesses = start_guesses(&new_browser, ANNA, (0..5).map(|_| STRANGER.to_owned()));
    tokio::task::yield_now().await;

    for unknown in [&new_browser, &bens_laptop, &forged] {
        assert_eq!(attempt(unknown, STRANGER, ANNA, SECOND).await.status, 429);
    }
    assert_eq!(attempt(&phone, STRANGER, ANNA, SECOND).await.status, 303);
    assert_eq!(attempt(&new_browser, OTHER, ANNA, SECOND).await.status, 303);
    guesses.join_all().await;
}

#[tokio::test]
async fn a_known_browser_has_a_count_of_its_own() {
    let (_, router) = node(private);
    let phone = join(&router, ANNA).await;

    assert_eq!(
        checked_guesses(&phone, ANNA, |n| format!("203.0.113.{n}")).await,
        5
    );
    let new_browser = User::anonymous(&router);
    assert_eq!(
        attempt(&new_browser, STRANGER, ANNA, FIRST).await.status,
        303
    );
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
    let varying = |n| format!("203.0.113.{n}");
    let earlier_hop = |n| format!("203.0.113.{n}, 198.51.100.1:{n}");
    let one_network = |n| format!("2001:db8::{n}");

    assert_eq!(checked_guesses(&from(proxy), ANNA, varying).await, 8);
    assert_eq!(
        checked_guesses(&from([198, 51, 100, 1]), ANNA, varying).await,
        5
    );
    assert_eq!(checked_guesses(&from(proxy), ANNA, earlier_hop).await, 5);
    assert_eq!(checked_guesses(&from(proxy), ANNA, one_network).await, 5);
}

/// The name is unknown, so the queue fills only if such a name is hashed too.
#[tokio::test]
async fn strangers_who_fill_their_queue_do_not_refuse_a_known_browser() {
    let (_, router) = node(private);
    let phone = join(&router, ANNA).await;
    let addresses = (1..=60).map(|n| format!("203.0.113.{n}"));
    let mut guesses = start_guesses(&User::anonymous(&router), "nobody", addresses);

    loop {
        let reply = guesses.join_next().await.expect("a refusal").unwrap();
        if reply.status != 422 {
            reply.assert_is(503, "too many passwords");
            break;
        }
    }
    assert_eq!(attempt(&phone, STRANGER, ANNA, FIRST).await.status, 303);
}

#[test]
fn the_wait_doubles_up_to_a_minute_and_a_success_does_not_reset_it() {
    let attempts = Attempts::default();
    let source = Source::of_address(IpAddr::from([203, 0, 113, 1]));
    let mut now = Instant::now();
    let mut waits = Vec::new();

    for _ in 0..12 {
        if let Err(wait) = attempts.begin(&source, now) {
            waits.push(wait.as_secs());
            now += wait;

            // The guesser signs in to an account of its own, and guesses again.
            attempts.begin(&source, now).unwrap();
            attempts.forgive(&source, now);
            attempts.begin(&source, now).unwrap();
        }
    }
    assert_eq!(waits, [2, 4, 8, 16, 32, 60, 60]);

    now += Duration::from_mins(16);
    assert!((0..5).all(|_| attempts.begin(&source, now).is_ok()));
}

#[test]
fn a_full_table_forgets_the_oldest_source_and_refuses_nobody() {
    let attempts = Attempts::default();
    let source = |n: usize| Source::of_address(Ipv4Addr::from_bits(n as u32).into());
    let start = Instant::now();

    for n in 0..=Attempts::SOURCES_MAX {
        let now = start + Duration::from_micros(n as u64);
        assert!((0..5).all(|_| attempts.begin(&source(n), now).is_ok()));
    }
    assert!(attempts.begin(&source(1), start).is_err());
    assert!(attempts.begin(&source(0), start).is_ok());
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
