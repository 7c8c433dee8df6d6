//! Decides what a status page sends to one sink, when, and from which node.
//!
//! A *bulletin* is one such message, about a notice or about planned maintenance. No node is elected to send
//! it. Instead, each waits longer than the one before it, and sends only if the shared record still lacks it.
//!
//! `docs/internals/bulletins.md` has the specification. Start reading at [`Subscription::handle`]. It does not
//! know the texts, and runs beside the node instead of inside it.

mod record;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Time, Wall, hash64};
use model::alerting::Answer;

pub use record::Record;
use record::{Announcement, Attempt};

use crate::timing::{
    BULLETIN_AGE_MAX, BULLETIN_DELAY, BULLETIN_RETRY_MAX, BULLETIN_REWRITE, BULLETIN_SETTLE,
    BULLETIN_TAKEOVER,
};

/// An older update is no longer news.
pub const AGE_MAX_MS: i64 = BULLETIN_AGE_MAX.as_millis() as i64;
/// A bulletin that some recipients have is given up after this many failures.
const PARTIAL_ATTEMPTS: u32 = 8;
/// Limits the messages about one period, so that nodes that disagree cannot flood a sink.
const MESSAGES_PER_PERIOD: u32 = 8;

/// The start and end of a period of maintenance.
pub type Span = (Wall, Wall);

/// An update of a notice on the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Post {
    /// Identifies the update among those of all notices.
    pub id: u64,
    /// When it was posted.
    pub at: Wall,
}

/// A period of maintenance on the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planned {
    /// Its times.
    pub span: Span,
    /// Identifies its window.
    pub window: u64,
    /// How many windows have these times. Another number makes the period news again.
    pub parts: u32,
    /// When the window was last written, if that is known.
    pub written: Option<Wall>,
    /// If not, the period only keeps an earlier announcement of its window from being withdrawn.
    pub is_news: bool,
}

/// What a node knows at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The wall clock.
    pub wall: Wall,
    /// The updates, in the order in which to send them.
    pub posts: Vec<Post>,
    /// The periods; `None` if this node cannot read all windows.
    pub periods: Option<Vec<Planned>>,
    /// The record in the store.
    pub stored: Option<Record>,
    /// The live nodes that can use the sink, sorted by name.
    pub nodes: Vec<Arc<str>>,
    /// The sink's timeout; `None` if this node cannot send.
    pub timeout: Option<Duration>,
    /// The node was interrupted, so the record of a peer that has taken over may not have arrived yet.
    pub is_unsettled: bool,
}

/// What a bulletin reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    /// An update of a notice.
    Post(Post),
    /// A period, and the one that it replaces.
    Planned(Planned, Option<Span>),
    /// An announced period has left the page before its end.
    Withdrawn(Span),
}

/// An event for a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The present state. Only this starts a delivery, so that nothing is sent that has left the page.
    Seen(Box<Snapshot>),
    /// The result of the last [`Output::Send`].
    Answered(Wall, Answer),
}

/// An effect of a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a bulletin, and report the result.
    Send {
        /// The same on all nodes and in all attempts.
        id: u64,
        /// The content.
        news: News,
        /// The recipients that have it already.
        reached: Vec<u64>,
    },
    /// Write the record to the store.
    Store(Box<Record>),
}

/// One node's part in the bulletins of one page to one sink.
#[derive(Debug)]
pub struct Subscription {
    node: Arc<str>,
    began: Wall,
    /// This node's copy of what has been sent.
    record: Option<Record>,
    /// The last write, and when to repeat it.
    written: Option<(Record, Time)>,
    /// See [`Snapshot::nodes`].
    nodes: Vec<Arc<str>>,
    /// Nothing is sent before this time, because `nodes` has changed.
    settled_at: Time,
    /// The next bulletin and the serial number of the latest attempt, and since when both are unchanged.
    waiting: Option<((u64, u64), Time)>,
    deadline: Option<Time>,
    /// The ID and the content of the bulletin that is being sent.
    in_flight: Option<(u64, News)>,
    outputs: VecDeque<Output>,
}

impl Subscription {
    /// Without a stored record, nothing from before `began` is sent.
    #[must_use]
    pub const fn new(node: Arc<str>, began: Wall) -> Self {
        Self {
            node,
            began,
            record: None,
            written: None,
            nodes: Vec::new(),
            settled_at: Time::ZERO,
            waiting: None,
            deadline: None,
            in_flight: None,
            outputs: VecDeque::new(),
        }
    }

    /// Handles an event.
    pub fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Seen(snapshot) => self.apply_snapshot(now, &snapshot),
            Input::Answered(wall, answer) => {
                if let Some((id, news)) = self.in_flight.take()
                    && let Some(record) = &mut self.record
                {
                    record_answer(record, id, news, wall, answer);
                    self.store(now);
                }
            }
        }
    }

    /// The next effect.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When a snapshot would start a delivery, if nothing changes.
    #[must_use]
    pub const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Merges the stored record into this node's, and starts a delivery if one is due.
    fn apply_snapshot(&mut self, now: Time, snapshot: &Snapshot) {
        self.deadline = None;

        if let Some(stored) = &snapshot.stored {
            match &mut self.record {
                Some(own) => own.merge(stored),
                None => self.record = Some(stored.clone()),
            }
        } else if self.record.is_none()
            && let Some(periods) = &snapshot.periods
        {
            // The subscription is new, so what the page already shows counts as sent.
            self.record = Some(Record::new(self.began, periods));
        }
        // Write back whatever the store lacks, because a concurrent write may have replaced it.
        if self.record != snapshot.stored {
            self.store(now);
        }

        // A node may have returned, so wait for the records of what was sent in the meantime.
        if self.nodes != snapshot.nodes {
            let starts_alone = self.nodes.is_empty() && snapshot.nodes == [Arc::clone(&self.node)];
            self.settled_at = if starts_alone {
                now
            } else {
                now + BULLETIN_SETTLE
            };
            self.nodes.clone_from(&snapshot.nodes);
        }

        self.send_if_due(now, snapshot);
    }

    /// Writes the record, unless the same one was written recently.
    fn store(&mut self, now: Time) {
        let Some(record) = &self.record else { return };
        let is_written = self
            .written
            .as_ref()
            .is_some_and(|(last, repeat_at)| last == record && now < *repeat_at);
        if !is_written {
            self.written = Some((record.clone(), now + BULLETIN_REWRITE));
            self.outputs.push_back(Output::Store(record.clone().into()));
        }
    }

    /// Sends the next bulletin if it is this node's turn, or else sets the deadline to that turn.
    fn send_if_due(&mut self, now: Time, snapshot: &Snapshot) {
        let waiting = self.waiting.take();
        if self.in_flight.is_some() {
            return;
        }
        // Without a timeout, this node cannot send to the sink.
        let (Some(record), Some(timeout)) = (&self.record, snapshot.timeout) else {
            return;
        };
        let Some((id, news)) = next_bulletin(record, snapshot) else {
            return;
        };

        // The wait begins again if another bulletin is next, or if any node has recorded an attempt.
        let key = (id, record.attempt.serial);
        let since = match waiting {
            Some((waiting_key, since)) if waiting_key == key => since,
            _ => now,
        };
        self.waiting = Some((key, since));

        // Each node leaves the nodes before it enough time to send the bulletin and to record the result.
        let attempt = record.attempt.progress_of(id);
        let delay = match news {
            News::Post(_) => BULLETIN_DELAY,
            News::Planned(..) | News::Withdrawn(_) => BULLETIN_SETTLE,
        };
        let first_turn = (since + delay.max(attempt.pause)).max(self.settled_at);
        let own_turn = first_turn + (timeout + BULLETIN_TAKEOVER) * self.rank(attempt.failures);
        if now < own_turn {
            self.deadline = Some(own_turn);
            return;
        }
        if snapshot.is_unsettled {
            return;
        }

        self.in_flight = Some((id, news));
        let reached = attempt.reached;
        self.outputs.push_back(Output::Send { id, news, reached });
    }

    /// How many nodes have their turn before this one. Each failure moves the first node to the back, and a
    /// node that is not listed comes last.
    fn rank(&self, failures: u32) -> u32 {
        let count = self.nodes.len() as u32;
        match self.nodes.iter().position(|node| *node == self.node) {
            Some(index) => (index as u32 + count - failures % count) % count,
            None => count,
        }
    }
}

/// The next bulletin, with its ID.
fn next_bulletin(record: &Record, snapshot: &Snapshot) -> Option<(u64, News)> {
    let oldest = record.since.max(Wall(snapshot.wall.0 - AGE_MAX_MS));
    let is_due = |post: &&Post| post.at >= oldest && !record.posts.contains_key(&post.id);
    if let Some(post) = snapshot.posts.iter().find(is_due) {
        return Some((post.id, News::Post(*post)));
    }

    next_maintenance_bulletin(record, snapshot.periods.as_ref()?, snapshot.wall)
}

/// The next bulletin about maintenance, with its ID. New periods are announced before any is withdrawn.
fn next_maintenance_bulletin(
    record: &Record,
    shown: &[Planned],
    wall: Wall,
) -> Option<(u64, News)> {
    let unended = record
        .periods
        .iter()
        .filter(|((_, until), _)| *until > wall);
    let has_space = unended.clone().count() < record::PERIODS_MAX;
    // These periods were announced, but the page no longer shows them.
    let mut gone = unended.filter(|(span, announcement)| {
        announcement.is_announced() && shown.iter().all(|period| period.span != **span)
    });

    let needs_announcement = |period: &&Planned| {
        let announcement = record
            .periods
            .get(&period.span)
            .copied()
            .unwrap_or_default();
        period.is_news && !announcement.includes(period) && announcement.count < MESSAGES_PER_PERIOD
    };
    if has_space && let Some(period) = shown.iter().find(needs_announcement) {
        // If a period of the same window is gone, this one announces its new times.
        let replaced = gone
            .find(|(_, announcement)| announcement.window == period.window)
            .map(|(span, _)| *span);
        return Some((
            period_id(record, period.span),
            News::Planned(*period, replaced),
        ));
    }

    // Withdraw a period that is gone, unless its window continues with one that needs no announcement.
    let is_continued = |window| {
        shown
            .iter()
            .any(|period| period.window == window && !period.is_news)
    };
    let (span, _) = gone.find(|(_, announcement)| !is_continued(announcement.window))?;
    Some((period_id(record, *span), News::Withdrawn(*span)))
}

/// The ID of the next bulletin about a period. It includes the count, so that each further message has its own.
fn period_id(record: &Record, span: Span) -> u64 {
    let (from, until) = span;
    let text = format!("{} {} {}", from.0, until.0, record.count(span));
    hash64(text.as_bytes())
}

/// Records the result of an attempt to send the bulletin `id`: when to try again, or that it needs
/// no further attempt.
fn record_answer(record: &mut Record, id: u64, news: News, wall: Wall, answer: Answer) {
    let mut attempt = Attempt {
        serial: record.attempt.serial + 1,
        id,
        failure: record.attempt.failure.clone(),
        ..record.attempt.progress_of(id)
    };
    // Assume a failure. After a success, the bulletin is no longer due, so its count and pause are not used.
    attempt.failures += 1;
    attempt.pause = Duration::from_secs(1 << attempt.failures.min(16)).min(BULLETIN_RETRY_MAX);

    let (is_over, error) = match answer {
        Answer::Delivered => (true, None),
        // A rejected bulletin is skipped, because it would delay all later ones.
        Answer::Rejected(why) => (true, Some(why)),
        Answer::Partial(reached, why) | Answer::Doubtful(reached, why) => {
            attempt.reached = reached;
            (attempt.failures >= PARTIAL_ATTEMPTS, Some(why))
        }
        Answer::Later(pause, why) => {
            // The record stores whole seconds.
            attempt.pause = attempt.pause.max(Duration::from_secs(pause.as_secs()));
            (false, Some(why))
        }
        Answer::Refused(why) | Answer::Lost(why) => (false, Some(why)),
    };

    // Consecutive failures keep the time of the first, and a delivery clears it.
    let since = attempt.failure.take().map_or(wall, |(since, _)| since);
    match error {
        Some(why) => attempt.failure = Some((since, why)),
        None => record.delivered = record.delivered.max(Some(wall)),
    }
    record.attempt = attempt;

    if is_over {
        mark_sent(record, news, wall);
    }
    record.trim();
}

/// Records that a bulletin needs no further attempt, as of the time `at`.
fn mark_sent(record: &mut Record, news: News, mut at: Wall) {
    match news {
        News::Post(post) => {
            record.posts.insert(post.id, post.at);
            // Use the earlier of two clocks, so that one wrong clock cannot move `record.since` too far.
            at = at.min(post.at);
        }
        News::Planned(period, replaced) => {
            mark_announced(record, &period);
            if let Some(span) = replaced {
                mark_withdrawn(record, span);
            }
        }
        News::Withdrawn(span) => mark_withdrawn(record, span),
    }

    // Older updates are no longer news, so the record need not list them.
    record.since = record.since.max(Wall(at.0 - AGE_MAX_MS));
}

fn mark_announced(record: &mut Record, period: &Planned) {
    let announcement = record.periods.entry(period.span).or_default();
    if !announcement.includes(period) {
        // An odd count means that the period is announced.
        let next_odd = (announcement.count + 1) | 1;
        *announcement = Announcement::of(period, next_odd);
    }
}

fn mark_withdrawn(record: &mut Record, span: Span) {
    let announcement = record.periods.entry(span).or_default();
    if announcement.is_announced() {
        announcement.count += 1;
    }
}
