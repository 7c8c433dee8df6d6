//! Distinguishes the incidents that share the alert kind [`Kind::Outage`](super::Kind::Outage).
//!
//! The alert about a gap stays open during the outage that follows it. Its wording depends on the target's
//! status alone, so it is the same whichever node sends it.

use base::{Duration, Wall};

use super::subject::{CERTAIN, Subject};
use crate::between;
use crate::outcome::Reason;
use crate::status::{State, Status};

/// The kind of an entry in the list of incidents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IncidentKind {
    /// A target was down.
    Outage,
    /// A target could not be checked.
    Gap,
    /// A node was lost.
    Node,
    /// A zone had no live node.
    Zone,
    /// A node lost one of its network paths.
    Uplink,
}

impl IncidentKind {
    /// All kinds. The position of a kind is its stored number.
    pub const ALL: [Self; 5] = [
        Self::Outage,
        Self::Gap,
        Self::Node,
        Self::Zone,
        Self::Uplink,
    ];

    /// The name in the API and in templates.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::Gap => "gap",
            Self::Node => "node",
            Self::Zone => "zone",
            Self::Uplink => "uplink",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether an incident of this kind is about a target, rather than a node or a zone.
    #[must_use]
    pub const fn is_of_target(self) -> bool {
        matches!(self, Self::Outage | Self::Gap)
    }
}

/// The outages in a target's recent transitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentOutages(Box<[Span]>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    began: Wall,
    until: Wall,
    /// Transitions before this time have been dropped, and may have included other outages.
    known_from: Wall,
}

impl RecentOutages {
    pub(super) fn of(status: &Status) -> Self {
        let oldest = status.recent.first().filter(|it| it.number > 1);
        let known_from = oldest.map_or(Wall(i64::MIN), |it| it.at);
        let mut spans = Vec::new();
        let mut began = None;
        let span = |began, until| Span {
            began,
            until,
            known_from,
        };
        for transition in &status.recent {
            if transition.to == State::Down || transition.reason == Reason::Unconfirmed {
                began = began.or(Some(transition.at));
            } else {
                spans.extend(began.take().map(|began| span(began, transition.at)));
            }
        }
        spans.extend(began.map(|began| span(began, Wall(i64::MAX))));
        Self(spans.into())
    }

    /// When each outage began, latest first.
    pub fn starts(&self) -> impl Iterator<Item = Wall> {
        self.0.iter().rev().map(|span| span.began)
    }

    /// How much of each outage lies between two times.
    pub(super) fn lengths(&self, from: Wall, until: Wall) -> impl Iterator<Item = Duration> {
        let overlap = move |span: &Span| between(span.began.max(from), span.until.min(until));
        self.0.iter().map(overlap)
    }
}

impl Subject {
    /// When the outage began that the alert with this start and level is about. Returns `None` if the alert
    /// is only about a gap.
    #[must_use]
    pub fn outage_start(&self, began: Wall, level: u8) -> Option<Wall> {
        match self.outages.0.iter().find(|span| span.until > began) {
            Some(span) if span.known_from <= began => Some(span.began),
            Some(_) => Some(began),
            None => (self.is_node || level >= CERTAIN).then_some(began),
        }
    }
}
