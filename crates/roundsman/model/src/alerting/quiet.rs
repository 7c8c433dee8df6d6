//! Silences, acknowledgements and maintenance windows.
//!
//! Start reading at [`Quiet::over`]. Silences and acknowledgements are in the replicated store, so any node
//! accepts them and all nodes apply them. Maintenance windows come from the config. All three suppress new
//! alerts. If an alert was already sent, they do not suppress its recovery message.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};

use super::kind::Kind;
use super::matcher::{Matcher, Patterns};
use super::subject::{Subject, after};
use super::warning::FLAPS_FOR;

/// A *silence* is a rule that suppresses matching alerts for a time, while checks continue. Acknowledgements
/// and maintenance windows have the same form; see [`Quieting`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Silence {
    /// The ID, or the name of a maintenance window.
    pub id: Arc<str>,
    /// The matchers that select the alerts to suppress. An alert must satisfy all of them.
    pub of: Box<[Matcher]>,
    pub from: Wall,
    pub until: Wall,
    pub by: Arc<str>,
    /// The author's comment.
    pub why: Arc<str>,
    /// Whether this is a silence, an acknowledgement or a maintenance window.
    pub kind: Quieting,
    pub updated: Wall,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Quieting {
    Silence,
    /// An operator has acknowledged the incident that began at this time. The silence ends with that incident.
    Acknowledgement(Wall),
    /// A maintenance window from the config, with its time zone.
    Window(Arc<str>),
    /// The same, for a window that status pages do not announce.
    UnannouncedWindow(Arc<str>),
}

impl Quieting {
    #[must_use]
    pub const fn is_window(&self) -> bool {
        matches!(self, Self::Window(_) | Self::UnannouncedWindow(_))
    }
}

impl Silence {
    /// State changes during a silence can make a target count as flapping for this long after its end.
    pub const AFFECTS_FLAPPING: Duration = FLAPS_FOR.saturating_mul(2);

    /// Returns a window's name or a silence's comment. A silence without a comment returns its ID.
    #[must_use]
    pub fn title(&self) -> &Arc<str> {
        if self.kind.is_window() || self.why.is_empty() {
            &self.id
        } else {
            &self.why
        }
    }

    #[must_use]
    pub fn is_active(&self, now: Wall) -> bool {
        self.from <= now && now < self.until
    }

    #[must_use]
    pub fn suppresses(&self, subject: &Subject, kind: Kind, now: Wall, patterns: Patterns) -> bool {
        let is_its_outage = match self.kind {
            Quieting::Acknowledgement(outage) => {
                // An acknowledgement applies to one target. Its matchers could also match a second target
                // that has the acknowledged target's name as a label value, so compare the names too.
                // One with further matchers does not follow a status, so only the node can apply it.
                let is_named = matches!(&*self.of, [only] if *only.value == *subject.name);
                is_named
                    && !subject.is_node
                    && outage_floor(subject, kind, now).is_some_and(|floor| outage >= floor)
            }
            Quieting::Silence | Quieting::Window(_) | Quieting::UnannouncedWindow(_) => true,
        };
        let mut of = self.of.iter();
        self.is_active(now) && is_its_outage && of.all(|m| m.holds(subject, kind, patterns))
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        for matcher in &self.of {
            w.field(1, |w| {
                w.bytes(matcher.name.as_bytes());
                w.bytes(matcher.value.as_bytes());
                w.number(u64::from(matcher.is_regex) | u64::from(matcher.is_equal) << 1);
            });
        }
        for (tag, at) in [(2, self.from), (3, self.until), (6, self.updated)] {
            w.field(tag, |w| w.signed(at.0));
        }
        w.field_bytes(4, self.by.as_bytes());
        w.field_bytes(5, self.why.as_bytes());
        if let Quieting::Acknowledgement(outage) = self.kind {
            w.field(7, |w| w.signed(outage.0));
        }
        w.finish()
    }

    pub fn decode(id: Arc<str>, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut of = Vec::new();
        let mut silence = Self {
            id,
            of: Box::default(),
            from: Wall(0),
            until: Wall(0),
            by: "".into(),
            why: "".into(),
            kind: Quieting::Silence,
            updated: Wall(0),
        };

        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => {
                    let name = field.text()?.into();
                    let value = field.text()?.into();
                    let flags = field.number()?;
                    of.push(Matcher {
                        name,
                        value,
                        is_regex: flags & 1 != 0,
                        is_equal: flags & 2 != 0,
                    });
                }
                2 => silence.from = Wall(field.signed()?),
                3 => silence.until = Wall(field.signed()?),
                4 => silence.by = field.rest_text()?.into(),
                5 => silence.why = field.rest_text()?.into(),
                6 => silence.updated = Wall(field.signed()?),
                7 => silence.kind = Quieting::Acknowledgement(Wall(field.signed()?)),
                _ => {}
            }
        }

        silence.of = of.into();
        Ok(silence)
    }
}

/// The earliest outage whose acknowledgement suppresses an incident of this kind.
fn outage_floor(subject: &Subject, kind: Kind, now: Wall) -> Option<Wall> {
    if let Some(outage) = subject.incident(Kind::Outage) {
        return Some(subject.floor(outage));
    }
    let flapping = subject.flapping?;
    let is_open = now < after(flapping.changed_at, FLAPS_FOR);
    (is_open && matches!(kind, Kind::Outage | Kind::Flapping)).then_some(flapping.floor)
}

/// All silences, acknowledgements and maintenance windows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quiet {
    /// Silences and acknowledgements by ID, including those that expired in the last few days.
    pub silences: BTreeMap<Arc<str>, Arc<Silence>>,
    /// The windows that are open or come next.
    pub windows: Vec<Arc<Silence>>,
    /// Evaluates the regular expressions in the matchers of `silences` and `windows`.
    pub patterns: Patterns,
}

impl Quiet {
    /// Returns the silence that suppresses this incident now. If several do, returns the one that ends last.
    #[must_use]
    pub fn over(&self, subject: &Subject, kind: Kind, now: Wall) -> Option<&Arc<Silence>> {
        let all = self.silences.values().chain(&self.windows);
        all.filter(|silence| silence.suppresses(subject, kind, now, self.patterns))
            .max_by_key(|silence| silence.until)
    }

    /// Whether any silence, acknowledgement or window is in effect.
    #[must_use]
    pub fn is_any_active(&self, now: Wall) -> bool {
        let mut all = self.silences.values().chain(&self.windows);
        all.any(|silence| silence.is_active(now))
    }

    /// The next time at which a silence, acknowledgement or window begins or ends.
    pub fn next(&self, now: Wall) -> Option<Wall> {
        let all = self.silences.values().chain(&self.windows);
        all.flat_map(|silence| [silence.from, silence.until])
            .filter(|at| *at > now)
            .min()
    }
}
