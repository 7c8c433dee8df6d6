//! What is shown about a job besides its state: its runs and its messages.

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};
use model::Private;

use crate::timing::micros;

/// A job's runs and messages, as the owner of its target knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobReport {
    /// The time since the start of the oldest unfinished run.
    pub running: Option<Duration>,
    /// How long the last finished run took.
    pub took: Option<Duration>,
    /// The last log message.
    pub log: Option<JobMessage>,
    /// The message of the last failed run.
    pub failure: Option<JobMessage>,
    /// The last finished runs, oldest first. An owner with an older release reports none.
    pub runs: Vec<JobRun>,
}

/// A finished run of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRun {
    /// When its heartbeat arrived.
    pub at: Wall,
    /// Whether it succeeded.
    pub is_success: bool,
    /// How long it took, if the job reported its start or its duration.
    pub took: Option<Duration>,
    /// The shortened first line of its message, which ends with the exit status of a failure. It may be empty.
    pub summary: Private,
}

/// A message that later heartbeats do not replace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobMessage {
    /// When it arrived.
    pub at: Wall,
    /// A summary, and the last lines of the output.
    pub text: Private,
}

impl JobMessage {
    /// A message that wins a merge with `previous`, even if the clock is behind.
    pub(crate) fn after(previous: Option<&Self>, text: &str, now: Wall) -> Self {
        let at = previous.map_or(now, |it| now.max(Wall(it.at.0.saturating_add(1))));
        Self {
            at,
            text: text.into(),
        }
    }

    pub(crate) fn later(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let both = one.into_iter().chain(other);
        both.max_by(|a, b| (a.at, a.text.for_node()).cmp(&(b.at, b.text.for_node())))
    }

    pub(crate) fn put(&self, w: &mut Writer) {
        w.signed(self.at.0);
        w.bytes(self.text.for_node().as_bytes());
    }

    pub(crate) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            at: Wall(r.signed()?),
            text: r.text()?.into(),
        })
    }
}

impl JobRun {
    /// The number of runs that are kept for a job.
    pub(crate) const KEPT: usize = 10;

    pub(crate) fn put(&self, w: &mut Writer) {
        w.signed(self.at.0);
        w.number(self.is_success.into());
        w.bytes(self.summary.for_node().as_bytes());
        if let Some(took) = self.took {
            w.field_number(1, micros(took));
        }
    }

    pub(crate) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut run = Self {
            at: Wall(r.signed()?),
            is_success: r.number()? != 0,
            summary: r.text()?.into(),
            took: None,
        };
        while let Some((tag, mut field)) = r.field()? {
            if tag == 1 {
                run.took = Some(Duration::from_micros(field.number()?));
            }
        }
        Ok(run)
    }
}

impl JobReport {
    pub(crate) fn put(&self, w: &mut Writer) {
        for (tag, span) in [(1, self.running), (2, self.took)] {
            if let Some(span) = span {
                w.field_number(tag, micros(span));
            }
        }
        for (tag, message) in [(3, &self.log), (4, &self.failure)] {
            if let Some(message) = message {
                w.field(tag, |w| message.put(w));
            }
        }
        for run in &self.runs {
            w.field(5, |w| run.put(w));
        }
    }

    pub(crate) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut report = Self::default();
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => report.running = Some(Duration::from_micros(field.number()?)),
                2 => report.took = Some(Duration::from_micros(field.number()?)),
                3 => report.log = Some(JobMessage::get(field)?),
                4 => report.failure = Some(JobMessage::get(field)?),
                5 if report.runs.len() < JobRun::KEPT => report.runs.push(JobRun::get(field)?),
                _ => {}
            }
        }
        Ok(report)
    }
}
