//! Sends the notices and maintenance of each page to the sinks in its `notify`.
//!
//! [`Subscription`] decides. This file supplies what the node knows, and carries out the effects. See
//! `docs/internals/bulletins.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::bulletins::{PendingBulletin, SECTION, Subscriber, Subscriptions};
use base::{Duration, Time};
use config::replicated::ALERTS;
use config::status_page::Access;
use health::MemberState;
use health::alerting::Answer;
use health::bulletins::{Input, Output, Snapshot, Subscription};
use notify::Bulletin;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::news::PageNews;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A look may visit all targets, so the pause after it is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 30;
/// The limit of that pause, because a look also seems slow if the process was stopped during it.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A record of an unknown subscription is kept at least this long, because the page may arrive after it.
const SWEEP_EVERY: Duration = Duration::from_mins(1);

/// A bulletin, with the recipients that have it already.
type Delivery = (Subscriber, Bulletin, Vec<u64>);

/// Notifies the subscribers of all status pages until the node stops, and then finishes the deliveries
/// in flight.
pub async fn notify_subscribers(handle: Arc<NodeHandle>) {
    let mut driver = Driver::new(Arc::clone(&handle));
    let mut deliveries = JoinSet::new();
    loop {
        // This precedes the tests for a stop, which could otherwise overlook a delivery.
        let pending = handle.begin_bulletin();
        if handle.is_stopping() {
            break;
        }

        let began = handle.clock().now();
        let look = spawn_blocking(move || {
            let due = driver.look();
            (driver, due)
        });
        let Ok((returned, due)) = look.await else {
            return;
        };
        driver = returned;

        for (subscriber, bulletin, reached) in due {
            let handle = Arc::clone(&handle);
            let pending = pending.clone();
            deliveries.spawn(async move {
                let answer = handle.send_bulletin(&subscriber, &bulletin, reached).await;
                (subscriber, answer, pending)
            });
        }
        drop(pending);

        let now = handle.clock().now();
        let deadlines = driver.running.values().filter_map(Subscription::deadline);
        let wait = deadlines.fold(now + LOOK_EVERY, Time::min).since(now);
        let pause = (now.since(began) * PAUSE_FACTOR).min(PAUSE_MAX);
        let next = Instant::now() + wait.max(pause);
        // A result is stored at once, because a crash before that repeats the bulletin.
        while let Ok(Some(ended)) = timeout_at(next, deliveries.join_next()).await {
            if let Ok((subscriber, answer, pending)) = ended {
                driver.answered(&subscriber, answer, pending);
            }
        }
        sleep_until(next).await;
    }

    while let Some(ended) = deliveries.join_next().await {
        if let Ok((subscriber, answer, pending)) = ended {
            driver.answered(&subscriber, answer, pending);
        }
    }
}

struct Driver {
    handle: Arc<NodeHandle>,
    running: BTreeMap<Subscriber, Subscription>,
    /// The subscribers with a delivery in progress. They stay until it ends, so that its result reaches no successor.
    busy: BTreeSet<Subscriber>,
    /// The records without a subscription at the last sweep.
    orphans: BTreeSet<Subscriber>,
    sweep_at: Time,
}

impl Driver {
    const fn new(handle: Arc<NodeHandle>) -> Self {
        Self {
            handle,
            running: BTreeMap::new(),
            busy: BTreeSet::new(),
            orphans: BTreeSet::new(),
            sweep_at: Time::ZERO,
        }
    }

    /// Shows each subscription the present state, and returns what is to be sent.
    fn look(&mut self) -> Vec<Delivery> {
        let handle = Arc::clone(&self.handle);
        let mut due = Vec::new();
        let is_informed = handle.is_ready() && !handle.is_syncing();
        let all = handle.applied().subscriptions();
        let Some(all) = all.filter(|_| is_informed) else {
            return due;
        };
        self.remove_ended(&all);
        for page in handle.pages().iter().filter(|it| !it.notify.is_empty()) {
            let news = PageNews::of(&handle, page);
            for (subscriber, began) in all.iter().filter(|it| *it.0.page == *page.id()) {
                let new = || Subscription::new(Arc::clone(&handle.identity().name), *began);
                let subscription = self.running.entry(subscriber.clone()).or_insert_with(new);
                let seen = snapshot(&handle, subscriber, &news);
                subscription.handle(handle.clock().now(), Input::Seen(seen.into()));
                for (bulletin, reached) in drain(&handle, subscriber, subscription, &news) {
                    self.busy.insert(subscriber.clone());
                    due.push((subscriber.clone(), bulletin, reached));
                }
            }
        }
        due
    }

    /// Stores the result of a delivery, and keeps it `pending` until that is durable.
    fn answered(&mut self, subscriber: &Subscriber, answer: Answer, pending: PendingBulletin) {
        self.busy.remove(subscriber);
        let Some(subscription) = self.running.get_mut(subscriber) else {
            return;
        };

        let clock = self.handle.clock();
        subscription.handle(clock.now(), Input::Answered(clock.wall(), answer));
        if let Some(Output::Store(record)) = subscription.poll() {
            let written = self
                .handle
                .queue_bulletin_record(subscriber, Some(&*record));
            tokio::spawn(async move {
                let _ = written.await;
                drop(pending);
            });
        }
    }

    /// Deletes the records of subscriptions that have ended, so that a later one starts without a backlog.
    fn remove_ended(&mut self, all: &Subscriptions) {
        let handle = &self.handle;
        let pages = self.handle.pages();
        let has_ended = |it: &Subscriber| {
            // This node does not know the sinks of a page that it cannot read.
            let mut unreadable = pages.iter().filter(|it| it.access == Access::Unavailable);
            !all.contains_key(it) && unreadable.all(|page| *page.id() != *it.page)
        };

        self.running.retain(|it, _| {
            let is_kept = self.busy.contains(it) || !has_ended(it);
            if !is_kept {
                handle.queue_bulletin_record(it, None);
            }
            is_kept
        });

        if handle.clock().now() >= self.sweep_at {
            let items = handle.items();
            let stored = items.section(SECTION).filter_map(|it| Subscriber::of(it.0));
            let orphans = BTreeSet::from_iter(stored.filter(has_ended));
            for orphan in orphans.intersection(&self.orphans) {
                handle.queue_bulletin_record(orphan, None);
            }
            (self.orphans, self.sweep_at) = (orphans, handle.clock().now() + SWEEP_EVERY);
        }
    }
}

/// Stores the subscription's record, and returns the bulletin that it sends after a snapshot of `shown`.
fn drain(
    handle: &NodeHandle,
    subscriber: &Subscriber,
    subscription: &mut Subscription,
    shown: &PageNews,
) -> Vec<(Bulletin, Vec<u64>)> {
    let mut due = Vec::new();
    while let Some(output) = subscription.poll() {
        match output {
            Output::Store(record) => {
                handle.queue_bulletin_record(subscriber, Some(&*record));
            }
            Output::Send { id, news, reached } => {
                due.push((shown.bulletin((id, &subscriber.item()), news), reached));
            }
        }
    }
    due
}

fn snapshot(handle: &NodeHandle, subscriber: &Subscriber, news: &PageNews) -> Snapshot {
    let view = handle.view();
    let sinks = handle.applied().sinks();
    let able = handle.applied().get(ALERTS, &subscriber.sink);
    let members = view.members().iter().filter(|it| {
        matches!(it.state, MemberState::Alive | MemberState::Suspect)
            && !it.is_draining
            && (able.as_ref()).is_none_or(|able| able.nodes.contains(&it.name))
    });
    let mut nodes = Vec::from_iter(members.map(|it| Arc::clone(&it.name)));
    nodes.sort_unstable();
    if nodes.is_empty() {
        nodes.push(Arc::clone(&handle.identity().name));
    }

    // Peers would not learn of a delivery that cannot be stored.
    let can_record = handle.meters().store_failing.get() == 0;
    let sink = sinks.iter().find(|it| it.sink.name == subscriber.sink);
    Snapshot {
        is_unsettled: handle.is_unsettled(),
        stored: handle.bulletin_record(subscriber),
        nodes,
        timeout: sink.filter(|_| can_record).map(|it| it.sink.deadline),
        ..news.snapshot.clone()
    }
}
