//! Decides what a status page sends to one sink, when, and from which node.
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
const PARTIAL_ATTEMPTS: u32 = 8;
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
    record: Option<Record>,
    /// The last write, and when to repeat it.
    written: Option<(Record, Time)>,
    nodes: Vec<Arc<str>>,
    settled: Time,
    /// The next bulletin and the serial number of the latest attempt, and since when both are unchanged.
    waiting: Option<((u64, u64), Time)>,
    deadline: Option<Time>,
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
            settled: Time::ZERO,
            waiting: None,
            deadline: None,
            in_flight: None,
            outputs: VecDeque::new(),
        }
    }

    /// Handles an event.
    pub fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Seen(seen) => self.see(now, &seen),
            Input::Answered(wall, answer) => {
                if let (Some(sent), Some(record)) = (self.in_flight.take(), &mut self.record) {
                    conclude(record, sent, wall, answer);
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

    fn see(&mut self, now: Time, seen: &Snapshot) {
        self.deadline = None;
        match (&mut self.record, &seen.stored, &seen.periods) {
            (Some(own), Some(stored), _) => own.merge(stored),
            (None, Some(stored), _) => self.record = Some(stored.clone()),
            (None, None, Some(periods)) => self.record = Some(Record::new(self.began, periods)),
            (_, None, _) => {}
        }
        if self.record != seen.stored {
            self.store(now);
        }
        if self.nodes != seen.nodes {
            let is_alone = self.nodes.is_empty() && seen.nodes == [Arc::clone(&self.node)];
            self.settled = if is_alone { now } else { now + BULLETIN_SETTLE };
            self.nodes.clone_from(&seen.nodes);
        }
        self.send(now, seen);
    }

    fn store(&mut self, now: Time) {
        let Some(record) = &self.record else { return };
        if (self.written.as_ref()).is_none_or(|(last, again)| last != record || now >= *again) {
            self.written = Some((record.clone(), now + BULLETIN_REWRITE));
            self.outputs.push_back(Output::Store(record.clone().into()));
        }
    }

    fn send(&mut self, now: Time, seen: &Snapshot) {
        let waiting = self.waiting.take();
        let (Some(record), Some(timeout), None) = (&self.record, seen.timeout, self.in_flight)
        else {
            return;
        };
        let Some((id, news)) = due(record, seen) else {
            return;
        };
        let key = (id, record.attempt.serial);
        let since = waiting.filter(|it| it.0 == key).map_or(now, |it| it.1);
        self.waiting = Some((key, since));
        let attempt = record.attempt.of(id);
        let delay = match news {
            News::Post(_) => BULLETIN_DELAY,
            News::Planned(..) | News::Withdrawn(_) => BULLETIN_SETTLE,
        };
        let count = self.nodes.len() as u32;
        let rank = match self.nodes.iter().position(|it| *it == self.node) {
            Some(at) => (at as u32 + count - attempt.failures % count) % count,
            None => count,
        };
        let first = (since + delay.max(attempt.pause)).max(self.settled);
        let at = first + (timeout + BULLETIN_TAKEOVER) * rank;
        if now < at {
            self.deadline = Some(at);
            return;
        }
        if seen.is_unsettled {
            return;
        }
        self.in_flight = Some((id, news));
        let reached = attempt.reached;
        self.outputs.push_back(Output::Send { id, news, reached });
    }
}

/// The next bulletin, with its ID.
fn due(record: &Record, seen: &Snapshot) -> Option<(u64, News)> {
    let oldest = record.since.max(Wall(seen.wall.0 - AGE_MAX_MS));
    let is_due = |it: &&Post| it.at >= oldest && !record.posts.contains_key(&it.id);
    if let Some(post) = seen.posts.iter().find(is_due) {
        return Some((post.id, News::Post(*post)));
    }
    let periods = seen.periods.as_ref()?;
    let id = |span: Span| {
        let text = format!("{} {} {}", span.0.0, span.1.0, record.count(span));
        hash64(text.as_bytes())
    };
    let current = record.periods.iter().filter(|it| it.0.1 > seen.wall);
    let has_space = current.clone().count() < record::PERIODS_MAX;
    let mut gone = current
        .filter(|(span, it)| it.is_announced() && periods.iter().all(|shown| shown.span != **span));
    let is_new = |it: &&Planned| {
        let known = record.periods.get(&it.span).copied().unwrap_or_default();
        it.is_news && has_space && !known.includes(it) && known.count < MESSAGES_PER_PERIOD
    };
    if let Some(period) = periods.iter().find(is_new) {
        let replaced = gone.find(|it| it.1.window == period.window);
        let news = News::Planned(*period, replaced.map(|it| *it.0));
        return Some((id(period.span), news));
    }
    let is_continued = |window| (periods.iter()).any(|it| it.window == window && !it.is_news);
    let (span, _) = gone.find(|it| !is_continued(it.1.window))?;
    Some((id(*span), News::Withdrawn(*span)))
}

/// Records the result of an attempt.
fn conclude(record: &mut Record, (id, news): (u64, News), wall: Wall, answer: Answer) {
    let mut attempt = Attempt {
        serial: record.attempt.serial + 1,
        id,
        failure: record.attempt.failure.clone(),
        ..record.attempt.of(id)
    };
    attempt.failures += 1;
    attempt.pause = Duration::from_secs(1 << attempt.failures.min(16)).min(BULLETIN_RETRY_MAX);
    let (is_over, why) = match answer {
        Answer::Delivered => (true, None),
        Answer::Rejected(why) => (true, Some(why)),
        Answer::Partial(reached, why) | Answer::Doubtful(reached, why) => {
            attempt.reached = reached;
            (attempt.failures >= PARTIAL_ATTEMPTS, Some(why))
        }
        Answer::Later(pause, why) => {
            attempt.pause = attempt.pause.max(Duration::from_secs(pause.as_secs()));
            (false, Some(why))
        }
        Answer::Refused(why) | Answer::Lost(why) => (false, Some(why)),
    };
    let since = attempt.failure.take().map_or(wall, |it| it.0);
    match why {
        Some(why) => attempt.failure = Some((since, why)),
        None => record.delivered = record.delivered.max(Some(wall)),
    }
    record.attempt = attempt;
    if is_over {
        mark_sent(record, news, wall);
    }
    record.trim();
}

fn mark_sent(record: &mut Record, news: News, mut at: Wall) {
    let mut set = |span: Span, period: Option<Planned>| {
        let entry: &mut Announcement = record.periods.entry(span).or_default();
        match period {
            Some(period) if entry.includes(&period) => {}
            Some(period) => *entry = Announcement::of(&period, (entry.count + 1) | 1),
            None => entry.count += u32::from(entry.is_announced()),
        }
    };
    match news {
        News::Post(post) => {
            record.posts.insert(post.id, post.at);
            // One wrong clock must not move the start into the future.
            at = at.min(post.at);
        }
        News::Planned(period, replaced) => {
            set(period.span, Some(period));
            if let Some(span) = replaced {
                set(span, None);
            }
        }
        News::Withdrawn(span) => set(span, None),
    }
    record.since = record.since.max(Wall(at.0 - AGE_MAX_MS));
}
