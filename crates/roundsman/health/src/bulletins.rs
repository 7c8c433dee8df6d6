//! Decides what a status page sends to one sink, when, and from which node.
//!
//! `docs/internals/bulletins.md` has the specification. Start reading at [`Subscription::handle`].
//! It does not know the texts, and runs beside the node instead of inside it.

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

/// An older update is not sent.
pub const AGE_MAX_MS: i64 = BULLETIN_AGE_MAX.as_millis() as i64;
/// How far ahead a page announces maintenance.
pub const AHEAD_MS: i64 = 30 * 86_400_000;
/// A bulletin that some recipients have is given up after this many failures.
const PARTIAL_ATTEMPTS: u32 = 8;
/// Limits the messages about one period, so that nodes that disagree cannot flood a sink.
const MESSAGES_PER_PERIOD: u32 = 8;

/// The start and end of a period of maintenance.
pub type Span = (Wall, Wall);

/// An update of a notice that an operator has put on the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Post {
    /// Identifies the update among those of all notices.
    pub id: u64,
    pub at: Wall,
}

/// A *period* of maintenance: one occurrence of a maintenance window. It is *announced* when it
/// appears on the page, and *withdrawn* if it leaves before its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planned {
    pub span: Span,
    /// Identifies its window.
    pub window: u64,
    /// How many windows have these times. If the number changes, the period is announced again.
    pub parts: u32,
    /// When the window was last written, if that is known.
    pub written: Option<Wall>,
    /// Whether the period needs an announcement. Later occurrences of a daily window do not, for
    /// example. They only keep an earlier announcement of their window from being withdrawn.
    pub is_news: bool,
}

/// What a node knows at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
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
    /// The node was interrupted, so the record of a peer that has taken over may not have arrived
    /// yet.
    pub is_unsettled: bool,
}

/// What a bulletin reports. A *bulletin* is one message to the subscribers of a status page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    Post(Post),
    /// A period, and the one that it replaces.
    Planned(Planned, Option<Span>),
    /// An announced period has left the page before its end.
    Withdrawn(Span),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The present state. Only this starts a delivery, so that nothing is sent that has left the
    /// page.
    Seen(Box<Snapshot>),
    /// The result of the last [`Output::Send`].
    Answered(Wall, Answer),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a bulletin, and report the result.
    Send {
        /// The same on all nodes and in all attempts.
        id: u64,
        news: News,
        /// The recipients that have it already.
        reached: Vec<u64>,
    },
    Store(Box<Record>),
}

/// One node's part in the bulletins of one page to one sink.
///
/// Subscribers should get each bulletin once, but no node is elected to send. Instead, each has a
/// *turn*, later than that of the node before it, and sends only if the [`Record`] still lacks the
/// bulletin by then.
#[derive(Debug)]
pub struct Subscription {
    node: Arc<str>,
    /// When the subscription began. A new record treats everything earlier as sent.
    began: Wall,
    /// Takes the place of the record's `since` once that has been seen in the future.
    corrected_since: Option<Wall>,
    /// This node's copy of what has been sent.
    record: Option<Record>,
    /// The last write, and when to repeat it.
    written: Option<(Record, Time)>,
    nodes: Vec<Arc<str>>,
    /// Nothing is sent before this time, because `nodes` has changed.
    settled_at: Time,
    waiting: Option<Waiting>,
    /// This node's turn to send the next bulletin, while that is in the future.
    deadline: Option<Time>,
    /// The ID and the content of the bulletin that is being sent.
    in_flight: Option<(u64, News)>,
    outputs: VecDeque<Output>,
}

/// This node's wait for its turn to send the next bulletin.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    id: u64,
    /// The serial number of the latest attempt by any node. Each recorded attempt raises it.
    serial: u64,
    /// Since when both are unchanged.
    since: Time,
}

impl Waiting {
    /// The `previous` wait goes on, unless the bulletin differs or some node has recorded an
    /// attempt.
    fn resume_or_start(previous: Option<Self>, id: u64, attempt_count: u64, now: Time) -> Self {
        match previous {
            Some(waiting) if waiting.id == id && waiting.serial == attempt_count => waiting,
            _ => Self {
                id,
                serial: attempt_count,
                since: now,
            },
        }
    }
}

impl Subscription {
    /// Without a stored record, nothing from before `began` is sent.
    #[must_use]
    pub const fn new(node: Arc<str>, began: Wall) -> Self {
        Self {
            node,
            began,
            corrected_since: None,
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

    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When a snapshot would start a delivery, if nothing changes.
    #[must_use]
    pub const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn apply_snapshot(&mut self, now: Time, snapshot: &Snapshot) {
        self.deadline = None;
        self.sync_record(now, snapshot);
        self.correct_since(snapshot.wall);
        self.update_nodes(now, &snapshot.nodes);
        self.send_if_due(now, snapshot);
    }

    /// Merges the stored record into this node's copy, and writes any difference back.
    fn sync_record(&mut self, now: Time, snapshot: &Snapshot) {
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

        // The store keeps only one of two concurrent writes, so this node may have to write again.
        if self.record != snapshot.stored {
            self.store(now);
        }
    }

    /// Keeps a record that was begun by a clock that was ahead from hiding the updates until then.
    fn correct_since(&mut self, wall: Wall) {
        if let Some(record) = self.record.as_ref().filter(|it| it.since > wall) {
            // The record lists every update since the first that it lists.
            let times = record.posts.values().copied().chain([self.began, wall]);
            self.corrected_since = times.chain(self.corrected_since).min();
        }
    }

    /// Notes which nodes can send. If that has changed, nothing is sent for a while: a node may
    /// have returned from a partition, and the records of what each side has sent must meet first.
    fn update_nodes(&mut self, now: Time, nodes: &[Arc<str>]) {
        if self.nodes == nodes {
            return;
        }

        let starts_alone = self.nodes.is_empty() && nodes == [Arc::clone(&self.node)];
        self.settled_at = if starts_alone {
            now
        } else {
            now + BULLETIN_SETTLE
        };
        nodes.clone_into(&mut self.nodes);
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
        // Clear the wait, so that it ends if this node has nothing that it can send.
        let previous_wait = self.waiting.take();
        if self.in_flight.is_some() {
            return;
        }
        // The snapshot has the sink's timeout only if this node can send to the sink.
        let (Some(record), Some(timeout)) = (&self.record, snapshot.timeout) else {
            return;
        };
        let Some((id, content)) = next_bulletin(record, self.corrected_since, snapshot) else {
            return;
        };

        let attempt_count = record.attempt.serial;
        let waiting = Waiting::resume_or_start(previous_wait, id, attempt_count, now);
        self.waiting = Some(waiting);

        // The record keeps only the latest attempt, which may have been at another bulletin.
        let last_attempt = record.attempt.if_for_bulletin_or_default(id);
        let own_turn = self.own_turn(content, &last_attempt, waiting.since, timeout);
        if now < own_turn {
            self.deadline = Some(own_turn);
            return;
        }

        // After an interruption of this node, wait to learn whether a peer has sent the bulletin.
        if snapshot.is_unsettled {
            return;
        }

        self.in_flight = Some((id, content));
        self.outputs.push_back(Output::Send {
            id,
            news: content,
            reached: last_attempt.reached,
        });
    }

    /// When this node may send `content`, for which it has waited `since` this time. `attempt` has
    /// the bulletin's earlier failures, and `timeout` is the longest that a delivery takes.
    fn own_turn(&self, content: News, attempt: &Attempt, since: Time, timeout: Duration) -> Time {
        // Maintenance waits longer, because an operator may edit a window in several steps.
        let delay = match content {
            News::Post(_) => BULLETIN_DELAY,
            News::Planned(..) | News::Withdrawn(_) => BULLETIN_SETTLE,
        };
        let first_turn = (since + delay.max(attempt.pause)).max(self.settled_at);

        // Each node before this one gets the time to send the bulletin and to record the result.
        let time_per_node = timeout + BULLETIN_TAKEOVER;
        first_turn + time_per_node * self.nodes_ahead(attempt.failures)
    }

    /// How many nodes have their turn before this one. Each of the bulletin's `failures` moves the
    /// first node to the back, because another may be able to reach the sink. A node that is not
    /// listed comes last.
    fn nodes_ahead(&self, failures: u32) -> u32 {
        let count = self.nodes.len() as u32;
        match self.nodes.iter().position(|node| *node == self.node) {
            Some(index) => (index as u32 + count - failures % count) % count,
            None => count,
        }
    }
}

/// The next bulletin, with its ID. Updates come first, then announcements, then withdrawals.
fn next_bulletin(
    record: &Record,
    corrected_since: Option<Wall>,
    snapshot: &Snapshot,
) -> Option<(u64, News)> {
    let is_due = |post: &&Post| {
        // An update that is in the future too shows that this node's clock is behind instead.
        let is_hidden = corrected_since.is_some_and(|it| (it..=snapshot.wall).contains(&post.at));
        let is_recent = post.at.0 >= snapshot.wall.0 - AGE_MAX_MS;
        (post.at >= record.since || is_hidden) && is_recent && !record.posts.contains_key(&post.id)
    };
    if let Some(post) = snapshot.posts.iter().find(is_due) {
        return Some((post.id, News::Post(*post)));
    }

    let shown = snapshot.periods.as_ref()?;
    next_announcement(record, shown, snapshot.wall)
        .or_else(|| next_withdrawal(record, shown, snapshot.wall))
}

fn next_announcement(record: &Record, shown: &[Planned], wall: Wall) -> Option<(u64, News)> {
    // Announce nothing that the record has no room to remember, or it would be sent repeatedly.
    let is_record_full = record.unended_periods(wall).count() >= record::PERIODS_MAX;
    if is_record_full {
        return None;
    }

    let period = shown.iter().find(|period| {
        let sent = record
            .periods
            .get(&period.span)
            .copied()
            .unwrap_or_default();
        period.is_news && !sent.is_up_to_date(period) && sent.count < MESSAGES_PER_PERIOD
    })?;

    // If an announced period of the same window has left the page, the window was moved. One
    // bulletin then gives both the old and the new times.
    let replaced = removed_periods(record, shown, wall)
        .find(|(_, announcement)| announcement.window == period.window)
        .map(|(span, _)| *span);
    let id = period_id(record, period.span);
    Some((id, News::Planned(*period, replaced)))
}

fn next_withdrawal(record: &Record, shown: &[Planned], wall: Wall) -> Option<(u64, News)> {
    // The window may go on with a period that gets no announcement. A withdrawal would then leave
    // subscribers to believe that there is no maintenance.
    let goes_on_unannounced = |window| {
        shown
            .iter()
            .any(|period| period.window == window && !period.is_news)
    };
    let (span, _) = removed_periods(record, shown, wall)
        .find(|(_, announcement)| !goes_on_unannounced(announcement.window))?;
    Some((period_id(record, *span), News::Withdrawn(*span)))
}

/// The periods that are announced and have not ended, but are not among those `shown` on the page.
fn removed_periods<'a>(
    record: &'a Record,
    shown: &[Planned],
    wall: Wall,
) -> impl Iterator<Item = (&'a Span, &'a Announcement)> {
    record
        .unended_periods(wall)
        .filter(move |(span, announcement)| {
            // A node whose clock was ahead may have announced a period that is not due to be shown yet.
            let is_soon = span.0.0.saturating_sub(wall.0) <= AHEAD_MS;
            announcement.is_announced()
                && is_soon
                && shown.iter().all(|period| period.span != **span)
        })
}

/// The ID of the next bulletin about a period. It includes the count, so that each further message
/// has its own.
fn period_id(record: &Record, span: Span) -> u64 {
    let (from, until) = span;
    let text = format!("{} {} {}", from.0, until.0, record.count(span));
    hash64(text.as_bytes())
}

/// What an answer means for its bulletin. The text is the error.
enum Outcome {
    Delivered,
    GivenUp(Arc<str>),
    Retry(Arc<str>),
}

/// Unless the bulletin needs a retry, marks it as sent. Operators see the time of the delivery or
/// the error.
fn record_answer(record: &mut Record, id: u64, news: News, wall: Wall, answer: Answer) {
    let mut attempt = next_attempt_assuming_failure(&record.attempt, id);
    let outcome = apply_answer(&mut attempt, answer);
    let needs_retry = matches!(outcome, Outcome::Retry(_));

    match outcome {
        Outcome::Delivered => record.delivered = record.delivered.max(Some(wall)),
        Outcome::GivenUp(why) | Outcome::Retry(why) => {
            // The sink has been failing since its first error after the last delivery.
            let previous_error = record.attempt.failure.as_ref();
            let failing_since = previous_error.map_or(wall, |(since, _)| *since);
            attempt.failure = Some((failing_since, why));
        }
    }
    record.attempt = attempt;

    if !needs_retry {
        mark_sent(record, news);
    }
    record.trim();
}

/// The attempt that follows `latest`, with one more failure of the bulletin `id` and a doubled
/// pause. Those values matter only if the bulletin fails, so they are harmless after a delivery.
fn next_attempt_assuming_failure(latest: &Attempt, id: u64) -> Attempt {
    let previous = latest.if_for_bulletin_or_default(id);
    let failures = previous.failures + 1;
    Attempt {
        serial: latest.serial + 1,
        id,
        failures,
        pause: Duration::from_secs(1 << failures.min(16)).min(BULLETIN_RETRY_MAX),
        reached: previous.reached,
        failure: None,
    }
}

/// Also notes in `attempt` which recipients were reached, or the pause that the sink has asked for.
fn apply_answer(attempt: &mut Attempt, answer: Answer) -> Outcome {
    match answer {
        Answer::Delivered => Outcome::Delivered,
        // Retrying a rejected bulletin would delay all later bulletins.
        Answer::Rejected(why) => Outcome::GivenUp(why),
        // Some recipients have the bulletin, so try only a few times to reach the rest.
        Answer::Partial(reached, why) | Answer::Doubtful(reached, why) => {
            attempt.reached = reached;
            if attempt.failures >= PARTIAL_ATTEMPTS {
                Outcome::GivenUp(why)
            } else {
                Outcome::Retry(why)
            }
        }
        Answer::Later(pause, why) => {
            // The record stores whole seconds.
            attempt.pause = attempt.pause.max(Duration::from_secs(pause.as_secs()));
            Outcome::Retry(why)
        }
        Answer::Refused(why) | Answer::Lost(why) => Outcome::Retry(why),
    }
}

fn mark_sent(record: &mut Record, news: News) {
    match news {
        News::Post(post) => {
            record.posts.insert(post.id, post.at);
        }
        News::Planned(period, replaced) => {
            mark_announced(record, &period);
            if let Some(span) = replaced {
                mark_withdrawn(record, span);
            }
        }
        News::Withdrawn(span) => mark_withdrawn(record, span),
    }
}

fn mark_announced(record: &mut Record, period: &Planned) {
    let announcement = record.periods.entry(period.span).or_default();
    if !announcement.is_up_to_date(period) {
        // The count must grow, so that it wins a merge, and be odd, which means announced.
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
