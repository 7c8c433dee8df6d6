//! The settings and stored form of the `push` probe.

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};

use super::codec::{get_span, put_pair, put_span};
use super::secret::{get_source, put_source};
use super::{ProbeSpec, SecretSource};

/// A heartbeat that a job must send periodically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Push {
    /// The expected time between two heartbeats. It is ignored if `schedule` is set.
    pub every: Duration,
    pub schedule: Option<Box<Schedule>>,
    /// How late a heartbeat may arrive.
    pub grace: Duration,
    /// The token that a heartbeat must present. Without one, read access is enough to push.
    pub token: Option<SecretSource>,
}

/// When a job runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The five fields of cron.
    pub cron: Box<str>,
    /// The time zone of the schedule, such as `Europe/Berlin`.
    pub zone: Box<str>,
}

impl ProbeSpec {
    /// Whether this is a `push` probe, the one kind that the core evaluates itself.
    #[must_use]
    pub const fn is_push(&self) -> bool {
        self.tag() == Push::TAG
    }

    #[must_use]
    pub fn push(&self) -> Option<Push> {
        self.is_push()
            .then(|| Push::get(Reader::new(self.bytes())).ok())?
    }

    /// Whether this is a `push` probe whose heartbeats need read access, because it has no token of its own.
    #[must_use]
    pub fn is_push_without_token(&self) -> bool {
        self.push().is_some_and(|push| push.token.is_none())
    }
}

impl From<&Push> for ProbeSpec {
    fn from(push: &Push) -> Self {
        Self::new(Push::TAG, |w| push.put(w))
    }
}

impl Push {
    pub const TAG: u64 = 17;

    /// A periodic heartbeat with the default grace: a tenth of the period, from 10 s to one hour.
    #[must_use]
    pub fn every(every: Duration) -> Self {
        let grace = (every / 10).clamp(Duration::from_secs(10), Duration::from_hours(1));
        Self {
            every,
            schedule: None,
            grace,
            token: None,
        }
    }

    pub fn put(&self, w: &mut Writer) {
        put_span(w, 1, self.every);
        put_span(w, 2, self.grace);
        if let Some(token) = &self.token {
            w.field(3, |w| put_source(w, token));
        }
        if let Some(schedule) = &self.schedule {
            put_pair(w, 4, &schedule.cron, &schedule.zone);
        }
    }

    pub fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut push = Self::every(Duration::ZERO);
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => push.every = get_span(field)?,
                2 => push.grace = get_span(field)?,
                3 => push.token = Some(get_source(&mut field)?),
                4 => {
                    push.schedule = Some(Box::new(Schedule {
                        cron: field.text()?.into(),
                        zone: field.text()?.into(),
                    }));
                }
                _ => {}
            }
        }
        Ok(push)
    }
}
