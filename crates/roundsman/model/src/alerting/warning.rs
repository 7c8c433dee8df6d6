//! Warnings: expiring certificates and domains, slow responses, flapping, and containers that have crashed or are gone.
//!
//! Only a target's owner sees the expiry and the latency. The owner therefore writes these warnings to
//! the store whenever they change. Every node derives flapping from the status.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};

use super::kind::{Condition, Kind};
use super::subject::Incident;
use crate::status::{State, Transition};
use crate::{Asset, Expiry, Reason};

/// A warning that a target's owner has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// When a certificate or domain expires, how many of the reminder times in [`STEPS`] have passed, and its
    /// [name](crate::Outcome::asset_name), if that is known.
    Expiry(Expiry, u8, Option<Arc<str>>),
    /// When the target became slow, its measured latency, and its `warn.latency` threshold.
    Slow(Wall, Duration, Duration),
    /// Since this time, some zones see the target as down, but too few for it to count as down overall.
    Partial(Wall),
    /// A container has crashed and was restarted, once or repeatedly.
    Crashed {
        first: Wall,
        last: Wall,
        /// The cause of the last crash; [`Reason::ContainerRestarting`] if it is unknown.
        cause: Reason,
    },
    /// Since this time, the container of a long-running service counts as gone.
    Gone(Wall),
}

/// The days before an expiry at which the warning is repeated.
pub const STEPS: [u64; 4] = [14, 7, 3, 1];

/// How many times a target goes down within [`FLAPS_FOR`] before it is called flapping.
pub const FLAPS: usize = 3;
/// Flapping ends after this long without a change of state.
pub const FLAPS_FOR: Duration = Duration::from_mins(10);

impl Warning {
    /// Decodes store values that were written concurrently, and returns the union of their warnings. One side
    /// of a partition therefore cannot end a warning that the other side has raised.
    pub fn merge(values: &[Vec<u8>]) -> Option<Arc<[Self]>> {
        let mut all = BTreeMap::new();
        for value in values.iter().filter_map(|it| Self::decode_all(it).ok()) {
            all.extend(value.iter().map(|it| (it.incident().kind, it.clone())));
        }
        (!all.is_empty()).then(|| all.into_values().collect())
    }

    /// Returns a warning without a name if less than `valid_for` is left until `expiry`.
    #[must_use]
    pub fn of_expiry(expiry: Expiry, now: Wall, valid_for: Duration) -> Option<Self> {
        let left = u64::try_from(expiry.at.0.saturating_sub(now.0)).unwrap_or(0);
        let is_soon = u128::from(left) < valid_for.as_millis();
        let passed = STEPS.iter().filter(|days| left <= *days * 86_400_000);
        let passed = u8::try_from(passed.count()).expect("there are few steps");
        is_soon.then_some(Self::Expiry(expiry, passed, None))
    }

    /// The name of the certificate or the domain that expires.
    #[must_use]
    pub const fn asset_name(&self) -> Option<&Arc<str>> {
        match self {
            Self::Expiry(_, _, name) => name.as_ref(),
            Self::Slow(..) | Self::Partial(_) | Self::Crashed { .. } | Self::Gone(_) => None,
        }
    }

    /// The cause of a container's last crash, in words.
    #[must_use]
    pub fn crash_cause(&self) -> Option<String> {
        let Self::Crashed { cause, .. } = self else {
            return None;
        };

        Some(match cause {
            Reason::ContainerOutOfMemory => "out of memory".to_owned(),
            Reason::ContainerExited(status) => format!("exit status {status}"),
            _ => "the daemon's events do not give the cause".to_owned(),
        })
    }

    /// The incident that this warning causes.
    pub fn incident(&self) -> Incident {
        match *self {
            Self::Expiry(expiry, passed, _) => Incident {
                kind: expiry.of.kind(),
                began: expiry.at,
                level: passed + 1,
                floor: expiry.at,
            },
            Self::Slow(since, ..) => Incident::warning(Kind::Condition(Condition::Slow), since),
            Self::Partial(since) => Incident::warning(Kind::Condition(Condition::Partial), since),
            Self::Crashed { first, .. } => {
                Incident::warning(Kind::Condition(Condition::Crashed), first)
            }
            Self::Gone(since) => Incident::warning(Kind::Condition(Condition::Gone), since),
        }
    }

    /// Encodes the warnings of one target for the store.
    pub fn encode_all(warnings: &[Self]) -> Vec<u8> {
        let mut w = Writer::new();
        for warning in warnings {
            match warning {
                Self::Expiry(expiry, passed, name) => {
                    w.field(tag_of_asset(expiry.of), |w| {
                        w.signed(expiry.at.0);
                        w.number(u64::from(*passed));
                    });
                    if let Some(name) = name {
                        w.field_bytes(tag_of_name(expiry.of), name.as_bytes());
                    }
                }
                // Field tag 3 is reserved: the `health` crate appends the warning period under that tag.
                Self::Partial(since) => w.field(tag_of(Condition::Partial), |w| w.signed(since.0)),
                Self::Gone(since) => w.field(tag_of(Condition::Gone), |w| w.signed(since.0)),
                Self::Crashed { first, last, cause } => w.field(tag_of(Condition::Crashed), |w| {
                    w.signed(first.0);
                    w.signed(last.0);
                    w.number(cause.to_stored().into());
                }),
                Self::Slow(since, took, most) => w.field(tag_of(Condition::Slow), |w| {
                    w.signed(since.0);
                    for span in [took, most] {
                        w.number(u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
                    }
                }),
            }
        }
        w.finish()
    }

    /// The inverse of [`Self::encode_all`]. Skips kinds that this release does not know.
    pub fn decode_all(bytes: &[u8]) -> Result<Arc<[Self]>, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut warnings = Vec::new();
        while let Some((tag, mut field)) = r.field()? {
            let named = warnings.iter_mut().find_map(|warning| match warning {
                Self::Expiry(expiry, _, name) if tag_of_name(expiry.of) == tag => Some(name),
                _ => None,
            });
            if let Some(name) = named {
                *name = field.rest_text().ok().map(Arc::from);
                continue;
            }

            let condition = Kind::ALL.iter().find_map(|kind| match *kind {
                Kind::Condition(it) if tag_of(it) == tag => Some(it),
                _ => None,
            });
            let mut assets = Kind::ALL.iter().filter_map(|kind| kind.asset());
            let asset = assets.find(|it| tag_of_asset(*it) == tag);

            match condition {
                None if let Some(of) = asset => {
                    let at = Wall(field.signed()?);
                    let passed = field.small("steps")?;
                    let passed: u8 = passed;
                    warnings.push(Self::Expiry(Expiry { of, at }, passed.min(100), None));
                }
                Some(Condition::Slow) => {
                    let since = Wall(field.signed()?);
                    let mut span = || field.number().map(Duration::from_micros);
                    warnings.push(Self::Slow(since, span()?, span()?));
                }
                Some(Condition::Partial) => warnings.push(Self::Partial(Wall(field.signed()?))),
                Some(Condition::Gone) => warnings.push(Self::Gone(Wall(field.signed()?))),
                Some(Condition::Crashed) => warnings.push(Self::Crashed {
                    first: Wall(field.signed()?),
                    last: Wall(field.signed()?),
                    cause: Reason::from_stored(field.small("cause")?),
                }),
                None => {}
            }
        }
        Ok(warnings.into())
    }
}

/// The tag of an expiry's field in the store.
const fn tag_of_asset(asset: Asset) -> u64 {
    match asset {
        Asset::Certificate => 1,
        Asset::Domain => 5,
    }
}

/// The tag of the name that follows an expiry. Each asset has its own.
const fn tag_of_name(asset: Asset) -> u64 {
    match asset {
        Asset::Domain => 100,
        Asset::Certificate => 101,
    }
}

/// The tag of a condition's field in the store.
const fn tag_of(condition: Condition) -> u64 {
    match condition {
        Condition::Slow => 2,
        Condition::Partial => 4,
        Condition::Crashed => 6,
        Condition::Gone => 7,
    }
}

/// The times at which a target went down, if it is flapping.
pub fn flaps(recent: &[Transition], now: Wall) -> Option<Vec<Wall>> {
    let window = i64::try_from(FLAPS_FOR.as_millis()).expect("minutes");
    let last = recent.iter().rfind(|change| !change.is_crash())?;
    let mut downs = Vec::new();
    let mut is_same_outage = false;
    for t in recent {
        match (t.from, t.to) {
            // If a target is down both before and after a pause, count that as one outage.
            (State::Down, State::Paused) => is_same_outage = true,
            (_, State::Up) => is_same_outage = false,
            (State::Down, _) | (_, State::Paused | State::Unknown) => {}
            (_, State::Down) => {
                if !std::mem::take(&mut is_same_outage) && last.at.0.saturating_sub(t.at.0) < window
                {
                    downs.push(t.at);
                }
            }
        }
    }
    let is_calm = now.0.saturating_sub(last.at.0) >= window;
    (downs.len() >= FLAPS && !is_calm).then_some(downs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Status;

    const DAY: i64 = 86_400_000;

    #[test]
    fn the_level_of_a_certificate_warning_rises_21_14_7_3_and_1_days_before_expiry() {
        let valid_for = Duration::from_hours(21 * 24);
        let level = |days: i64| {
            let expiry = Expiry::certificate(Wall(days * DAY));
            let warning = Warning::of_expiry(expiry, Wall(0), valid_for);
            warning.map_or(0, |warning| warning.incident().level)
        };
        let levels = [22, 21, 20, 15, 14, 8, 7, 4, 3, 2, 1, 0, -5].map(level);
        assert_eq!(levels, [0, 0, 1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 5]);
    }

    #[test]
    fn warnings_round_trip_through_their_encoding() {
        let second = Duration::from_secs(1);
        let all = [
            Warning::Expiry(Expiry::certificate(Wall(-5)), 3, Some("CN=a".into())),
            Warning::Expiry(Expiry::domain(Wall(6)), 0, None),
            Warning::Slow(Wall(7), second, second / 2),
            Warning::Partial(Wall(9)),
            Warning::Crashed {
                first: Wall(10),
                last: Wall(11),
                cause: Reason::ContainerExited(3),
            },
            Warning::Gone(Wall(12)),
        ];
        let back = Warning::decode_all(&Warning::encode_all(&all));
        assert_eq!(back.as_deref(), Ok(&all[..]));
    }

    #[test]
    fn a_name_that_0_4_0_has_stored_applies_only_to_a_domain() {
        let name_after = |expiry| {
            let mut w = Writer::new();
            w.raw(&Warning::encode_all(&[Warning::Expiry(expiry, 0, None)]));
            w.field_number(3, 1_000);
            w.field_bytes(100, b"example.org");
            Warning::decode_all(&w.finish()).unwrap()[0]
                .asset_name()
                .cloned()
        };

        assert_eq!(
            name_after(Expiry::domain(Wall(6))),
            Some("example.org".into())
        );
        assert_eq!(name_after(Expiry::certificate(Wall(6))), None);
    }

    #[test]
    fn pausing_and_resuming_a_target_that_stays_down_is_not_flapping() {
        let states = [State::Down, State::Paused, State::Unknown].repeat(3);
        let change = |status: Status, to| status.changed(to, Wall(0), Reason::Refused, None, 0);
        let status = states[..7]
            .iter()
            .copied()
            .fold(Status::new(Wall(0)), change);
        assert_eq!(flaps(&status.recent, Wall(1)), None);
    }

    #[test]
    fn a_target_with_three_recent_outages_counts_as_flapping_until_ten_quiet_minutes_pass() {
        let minute = 60_000;
        let mut status = Status::new(Wall(0));
        for n in 0..6 {
            let to = if n % 2 == 0 { State::Down } else { State::Up };
            status = status.changed(to, Wall(n * minute), Reason::Refused, None, 0);
        }
        let since = |now| flaps(&status.recent, Wall(now * minute)).map(|downs| downs[0]);
        assert_eq!(since(5), Some(Wall(0)));
        assert_eq!(since(14), Some(Wall(0)));
        assert_eq!(since(15), None);
        assert_eq!(flaps(&status.recent[..4], Wall(3 * minute)), None);
    }
}
