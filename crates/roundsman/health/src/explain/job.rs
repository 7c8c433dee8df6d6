//! What is shown about a job besides its state: its runs and its messages.

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};
use model::{Audience, Private};

use crate::timing::micros;

/// A job's runs and messages, as the owner of its target knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobReport {
    /// The time since the start of the oldest unfinished run.
    pub running: Option<Duration>,
    pub took: Option<Duration>,
    pub log: Option<JobMessage>,
    pub failure: Option<JobMessage>,
    /// The last runs that have ended and those that continue, in the order of [`JobRun::began`].
    pub runs: Vec<JobRun>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRun {
    /// When the heartbeat arrived that ended it. For a run that continues, its start.
    pub at: Wall,
    /// When it started, if the job reported that.
    pub started: Option<Wall>,
    pub state: RunState,
    pub is_late: bool,
    /// How long it took or has been running, if the job reported its start or its duration.
    pub took: Option<Duration>,
    /// A summary and, for a failure, the last lines of the output. It may be empty.
    pub text: Private,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It has started, and its result is awaited.
    Running,
    /// It has reported no result, and another run's heartbeat has ended the wait for one.
    Abandoned,
    Succeeded,
    Failed,
}

impl RunState {
    pub(crate) const fn of_result(is_success: bool) -> Self {
        if is_success {
            Self::Succeeded
        } else {
            Self::Failed
        }
    }

    #[must_use]
    pub const fn has_result(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// A message that later heartbeats do not replace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobMessage {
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
    pub const KEPT: usize = 20;

    /// The start as far as it is known, or else the end.
    #[must_use]
    pub fn began(&self) -> Wall {
        let took = self.took.unwrap_or_default().as_millis();
        let took = i64::try_from(took).unwrap_or(i64::MAX);
        self.started
            .unwrap_or(Wall(self.at.0.saturating_sub(took).max(0)))
    }

    /// The last line of the text, where programs print their error, with the exit status of a failure.
    /// A first line that an empty one follows is the job's own summary, and is preferred.
    #[must_use]
    pub fn summary(&self, audience: Audience) -> Option<String> {
        let is_stack_frame = |line: &str| {
            let rest = line.trim_start();
            line.starts_with(' ') && (rest.starts_with("at ") || rest.starts_with("... "))
        };
        let mut lines = self.text.show(audience)?.lines();
        let first = lines.next()?;
        let is_own = lines.clone().next() == Some("");
        let last = lines.rfind(|line| !is_stack_frame(line)).map(str::trim);
        let Some(last) = last.filter(|_| !is_own) else {
            return Some(first.to_owned());
        };

        // The first line is "exit status 3", or ends with that in parentheses.
        let ending = first.strip_suffix(')').and_then(|it| it.rsplit_once(" ("));
        let status = ending.map_or(first, |(_, status)| status);
        Some(if status.starts_with("exit status ") {
            format!("{last} ({status})")
        } else {
            last.to_owned()
        })
    }

    /// The whole text, if it has more than the summary.
    #[must_use]
    pub fn output(&self, audience: Audience) -> Option<&str> {
        self.text.show(audience).filter(|it| it.contains('\n'))
    }

    pub(crate) fn put(&self, w: &mut Writer) {
        w.signed(self.at.0);
        w.number((self.state == RunState::Succeeded).into());
        w.bytes(self.text.for_node().as_bytes());
        if let Some(took) = self.took {
            w.field_number(1, micros(took));
        }
        if let Some(started) = self.started {
            w.field(2, |w| w.signed(started.0));
        }
        if self.is_late {
            w.field_bytes(3, &[]);
        }
        match self.state {
            RunState::Running => w.field_bytes(4, &[]),
            RunState::Abandoned => w.field_bytes(5, &[]),
            RunState::Succeeded | RunState::Failed => {}
        }
    }

    pub(crate) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut run = Self {
            at: Wall(r.signed()?),
            state: RunState::of_result(r.number()? != 0),
            text: r.text()?.into(),
            started: None,
            is_late: false,
            took: None,
        };
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => run.took = Some(Duration::from_micros(field.number()?)),
                2 => run.started = Some(Wall(field.signed()?)),
                3 => run.is_late = true,
                4 => run.state = RunState::Running,
                5 => run.state = RunState::Abandoned,
                _ => {}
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
        // 0.5.0 reads only the first ten fields 5, and would take a run without a result for a failure.
        for run in self.runs.iter().rev() {
            w.field(if run.state.has_result() { 5 } else { 6 }, |w| run.put(w));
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
                5 | 6 if report.runs.len() < 2 * JobRun::KEPT => {
                    report.runs.insert(0, JobRun::get(field)?);
                }
                _ => {}
            }
        }
        report.runs.sort_by_key(JobRun::began);
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_of_a_failure_is_its_last_line_and_its_exit_status() {
        for (text, expected) in [
            ("disk full (exit status 3)", "disk full (exit status 3)"),
            ("start (exit status 3)\n1\nfull", "full (exit status 3)"),
            ("exit status 3\n  full", "full (exit status 3)"),
            ("start (daily)\nfull", "full"),
            ("disk full\n\ncleaning up", "disk full"),
            ("start\nIOError\n at Main.run\n ... 2 more", "IOError"),
        ] {
            let run = JobRun {
                at: Wall(1),
                started: None,
                state: RunState::Failed,
                is_late: false,
                took: None,
                text: text.into(),
            };
            assert_eq!(run.summary(Audience::Authenticated).unwrap(), expected);
            assert_eq!(run.summary(Audience::Visitor), None);
            assert_eq!(run.output(Audience::Visitor), None);
        }
    }
}
