//! A life's writes: one at a time, each guarded by the one before, each a sign of life.
//!
//! Every write compares the life's own beat with what it last left there, and writes a new one. So a write of unknown
//! outcome can't happen any more once a later one has passed; and who was evicted, or whose registry went back in time,
//! learns it at its next write. The lease is counted from the *sending* of the last write that is known to have passed.

use std::collections::VecDeque;
use std::time::Duration;

use registry::{Change, Compare, Entry, Key, Op, Reply, Revision};

use super::record::{Beat, Failing, Keys, Life, Name, millis, read, write};
use super::{Answer, Config, Defect, Ticket};

/// What a write is for, so that its outcome can be told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Join,
    Beat,
    Take(Vec<Name>),
    Give(Vec<Name>),
    Ready,
    Stopped,
    Report(Vec<(Name, Option<Failing>)>),
    Evict(Vec<Life>),
    Collect,
    Lead,
    Plan,
    Tidy,
    Leave,
    Farewell,
}

/// One write, asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wish {
    pub purpose: Purpose,
    pub compares: Vec<Compare>,
    pub changes: Vec<Change>,
}

impl Wish {
    pub(crate) const fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            compares: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// Adds a comparison unless the write has it already.
    pub(crate) fn compare(&mut self, compare: Compare) {
        if !self.compares.contains(&compare) {
            self.compares.push(compare);
        }
    }
}

/// What an answer means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Nothing that anybody must know.
    Nothing,
    /// It may have happened, or may still.
    Doubt,
    /// It was applied.
    Passed(Wish, Revision),
    /// It was not, since something else than the own beat was not as believed.
    Refused(Wish, Revision, Vec<Option<Entry>>),
    /// An earlier write had passed after all, one that is not remembered because it only renewed the lease.
    Settled,
    /// The own beat is gone, or somebody else's: this life is over.
    Over { went_back: bool },
    /// The registry will not or can't do it now.
    Failed(Purpose, String),
}

#[derive(Clone, Debug)]
struct Sent {
    ticket: Ticket,
    at: Duration,
    count: u64,
    wish: Wish,
    /// The registry's latest revision that was known then.
    latest: Revision,
    awaited: bool,
}

/// So many writes that may still happen are remembered.
const REMEMBERED: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct Pen {
    key: Key,
    name: Name,
    config: Config,
    /// How long a response is awaited.
    timeout: Duration,
    /// What the own last write left, and its count.
    base: Option<(Revision, u64)>,
    count: u64,
    /// When the last write was sent that is known to have passed.
    renewed: Duration,
    latest: Revision,
    sent: VecDeque<Sent>,
}

impl Pen {
    pub(crate) fn new(
        keys: &Keys,
        life: Life,
        name: Name,
        config: Config,
        timeout: Duration,
        now: Duration,
    ) -> Self {
        Self {
            key: keys.beat(life),
            name,
            config,
            timeout,
            base: None,
            count: 0,
            renewed: now,
            latest: Revision(0),
            sent: VecDeque::new(),
        }
    }

    /// Whether this is a write of its own.
    pub(crate) fn knows(&self, ticket: Ticket) -> bool {
        self.sent.iter().any(|sent| sent.ticket == ticket)
    }

    /// Whether the registry has a beat of this life, as far as is known.
    pub(crate) const fn is_begun(&self) -> bool {
        self.base.is_some()
    }

    /// The registry has shown this revision: one that answers an earlier one from now on has lost writes.
    pub(crate) fn saw(&mut self, revision: Revision) {
        self.latest = self.latest.max(revision);
    }

    /// Whether nothing is awaited.
    pub(crate) fn is_free(&self) -> bool {
        self.sent.back().is_none_or(|sent| !sent.awaited)
    }

    /// Whether an earlier write may have happened, or may still.
    pub(crate) fn doubts(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether a write that may have happened gives this resource away. A farewell gives all, also what
    /// others have given to this member since it was sent.
    pub(crate) fn may_have_given(&self, name: &Name) -> bool {
        let mut sent = self.sent.iter().map(|sent| &sent.wish.purpose);
        sent.any(|purpose| match purpose {
            Purpose::Give(names) => names.contains(name),
            Purpose::Farewell => true,
            _ => false,
        })
    }

    /// When the last write was sent that is known to have passed.
    pub(crate) const fn renewed(&self) -> Duration {
        self.renewed
    }

    /// By when all work must have ended, unless another write passes.
    pub(crate) fn until(&self) -> Duration {
        if self.config.defect == Some(Defect::NoMargin) {
            return self.renewed + self.config.ttl;
        }
        // A hundredth for clocks of different speed.
        self.renewed + self.config.ttl - self.config.ttl / 100
    }

    /// When the awaited answer is given up.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let last = self.sent.back().filter(|sent| sent.awaited)?;
        Some(last.at + self.timeout)
    }

    /// Gives up an answer that is overdue.
    pub(crate) fn tick(&mut self, now: Duration) {
        if self.deadline().is_some_and(|at| at <= now)
            && let Some(last) = self.sent.back_mut()
        {
            last.awaited = false;
        }
    }

    /// The write that does what is wished and renews the lease.
    pub(crate) fn write(&mut self, now: Duration, ticket: Ticket, wish: Wish) -> Op {
        self.count += 1;
        let beat = Beat {
            name: self.name.clone(),
            count: self.count,
            ttl_ms: millis(self.config.ttl),
            silence: self.config.silence,
        };
        let mut compares = Vec::with_capacity(wish.compares.len() + 1);
        if self.config.defect != Some(Defect::WritesUnguarded) {
            compares.push(match self.base {
                Some((revision, _)) => Compare::Unchanged(self.key.clone(), revision),
                None => Compare::Absent(self.key.clone()),
            });
        }
        compares.extend(wish.compares.iter().cloned());
        let mut changes = Vec::with_capacity(wish.changes.len() + 1);
        if wish.purpose == Purpose::Farewell {
            changes.push(Change::Delete(self.key.clone()));
        } else {
            changes.push(Change::Put(self.key.clone(), write(&beat)));
        }
        changes.extend(wish.changes.iter().cloned());
        if self.sent.len() >= REMEMBERED {
            // In doubt nothing but beats is written: only the first may say more.
            self.sent.remove(1);
        }
        self.sent.push_back(Sent {
            ticket,
            at: now,
            count: self.count,
            wish,
            latest: self.latest,
            awaited: true,
        });
        Op::Write { compares, changes }
    }

    /// What the answer to one of the writes means.
    pub(crate) fn answered(&mut self, now: Duration, ticket: Ticket, answer: Answer) -> Outcome {
        let Some(at) = self.sent.iter().position(|sent| sent.ticket == ticket) else {
            return Outcome::Nothing;
        };
        match answer {
            Answer::Reply(Reply::Written(revision)) => self.passed(now, at, revision),
            Answer::Reply(Reply::Refused { revision, present }) => {
                self.refused(at, revision, present)
            }
            Answer::Reply(Reply::Entries { .. }) => Outcome::Nothing,
            Answer::Unknown => {
                self.sent[at].awaited = false;
                Outcome::Doubt
            }
            Answer::Failed(why) => {
                let sent = self.sent.remove(at);
                sent.map_or(Outcome::Nothing, |s| Outcome::Failed(s.wish.purpose, why))
            }
        }
    }

    fn passed(&mut self, now: Duration, at: usize, revision: Revision) -> Outcome {
        let Some(sent) = self.sent.remove(at) else {
            return Outcome::Nothing;
        };
        if revision < sent.latest {
            return Outcome::Over { went_back: true };
        }
        self.base = Some((revision, sent.count));
        self.latest = self.latest.max(revision);
        let answer_counts = self.config.defect == Some(Defect::NoMargin);
        self.renewed = if answer_counts { now } else { sent.at };
        // All others compare what this one has replaced.
        self.sent.clear();
        Outcome::Passed(sent.wish, revision)
    }

    fn refused(&mut self, at: usize, now: Revision, present: Vec<Option<Entry>>) -> Outcome {
        let Some(sent) = self.sent.remove(at) else {
            return Outcome::Nothing;
        };
        if self.config.defect == Some(Defect::WritesUnguarded) {
            return Outcome::Refused(sent.wish, now, present);
        }
        let mut present = present.into_iter();
        let own = present.next().flatten();
        let went_back = now < sent.latest;
        self.latest = self.latest.max(now);
        match (self.base, own) {
            (Some((base, _)), Some(own)) if own.revision == base && !went_back => {
                Outcome::Refused(sent.wish, now, present.collect())
            }
            (None, None) if !went_back => Outcome::Refused(sent.wish, now, present.collect()),
            (base, Some(own)) if !went_back => {
                let count = read::<Beat>(&own.value).map_or(0, |beat| beat.count);
                if count <= base.map_or(0, |(_, count)| count) {
                    return Outcome::Over { went_back: true };
                }
                let passed = self.sent.iter().position(|sent| sent.count == count);
                let passed = passed.and_then(|at| self.sent.remove(at));
                self.base = Some((own.revision, count));
                self.sent.clear();
                match passed {
                    Some(sent) => {
                        self.renewed = sent.at;
                        Outcome::Passed(sent.wish, own.revision)
                    }
                    None => Outcome::Settled,
                }
            }
            _ => Outcome::Over { went_back },
        }
    }
}
