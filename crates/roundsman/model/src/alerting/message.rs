//! What a sink receives: the incidents that began or ended together.

use std::sync::Arc;

use base::Wall;

use super::course::IncidentKind;
use super::kind::Kind;
use super::subject::Subject;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The ID by which an [`Answer`] is matched to this message.
    pub id: u64,
    pub sink: Arc<str>,
    /// Whether the message reports new problems, recoveries or all current incidents.
    pub act: Act,
    /// The alerts, oldest first. Never empty, and all of one [`Kind`].
    pub items: Vec<Item>,
    /// The recipients that an earlier attempt to send this message reached; see [`Answer::Partial`].
    pub reached: Vec<u64>,
    /// The other open alerts of the items' groups, beginning with those of a first message. The list is
    /// bounded, so it may be shorter than `other_count`.
    pub others: Vec<Item>,
    /// How many other alerts are open in the items' groups.
    pub other_count: usize,
    /// How many further targets depend on the failing ones. Zero for warnings and recoveries.
    pub dependents: usize,
}

impl Message {
    /// A message about `items` alone, which has not been attempted yet.
    #[must_use]
    pub const fn new(id: u64, sink: Arc<str>, act: Act, items: Vec<Item>) -> Self {
        Self {
            id,
            sink,
            act,
            items,
            reached: Vec::new(),
            others: Vec::new(),
            other_count: 0,
            dependents: 0,
        }
    }
}

/// Whether a message reports problems or recoveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Act {
    /// New problems, or reminders of open ones.
    Begins,
    /// Recoveries.
    Ends,
    /// All current incidents, for a sink that expires alerts unless they are repeated.
    Repeats,
    /// All open alerts of a group are acknowledged; see [`Sink::takes_acknowledgements`](super::Sink).
    Acknowledges,
}

/// One incident of one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The target or node.
    pub subject: Arc<Subject>,
    pub kind: Kind,
    /// When the incident began; for a certificate or domain, when it expires. This is part of the key.
    pub began: Wall,
    /// The start to show. It differs from `began` for an outage that follows a gap, or that rings again.
    pub since: Wall,
    /// Whether the target could not be checked, and has had no outage during this alert.
    pub is_gap: bool,
    /// How many times this incident was sent before.
    pub times: u16,
    /// The id of the group: the incidents that were first reported together, and those that joined them.
    pub group: u64,
    /// Whether this alert adds its target to a group that the sink already knows.
    pub joins_group: bool,
    /// Whether the target was not in the first message of its group.
    pub shares_ring: bool,
    /// Whether this alert gives a new key to an outage that has outlasted the ring that it shared.
    pub rings_again: bool,
    /// Whether this recovery ends the last open incident with this `group`.
    pub closes_group: bool,
    pub ended: Option<(Wall, End)>,
    /// The silence or maintenance window that delayed this notification, if any.
    pub held_by: Option<Arc<str>>,
}

impl Item {
    /// The kind under which the incident is listed; `None` for a warning.
    #[must_use]
    pub fn incident_kind(&self) -> Option<IncidentKind> {
        (self.kind == Kind::Outage).then(|| match &*self.subject {
            Subject { is_zone: true, .. } => IncidentKind::Zone,
            Subject { is_node: true, .. } => IncidentKind::Node,
            _ if self.is_gap => IncidentKind::Gap,
            _ => IncidentKind::Outage,
        })
    }

    /// An identifier that is the same in every message about this incident, from any node.
    #[must_use]
    pub fn key(&self) -> String {
        let of = match &*self.subject {
            Subject { is_zone: true, .. } => "zone",
            Subject { is_node: true, .. } => "node",
            _ => "target",
        };
        let name = &self.subject.name;
        let kind = self.kind.name();
        format!("{of}/{name}/{kind}/{}", self.began.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The subject has recovered.
    Well,
    Paused,
    /// The target was deleted.
    Gone,
}

impl End {
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Well => "recovered",
            Self::Paused => "paused",
            Self::Gone => "deleted",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Delivered,
    /// The message reached only these recipients. Delivery to the others is retried.
    Partial(Vec<u64>, Arc<str>),
    /// The message reached these recipients, and perhaps some of the others, which cannot be addressed singly.
    /// It is retried slowly, because each retry may be a duplicate.
    Doubtful(Vec<u64>, Arc<str>),
    /// The message was not delivered because of a permanent error: the same request would fail again.
    Rejected(Arc<str>),
    /// The message was definitely not delivered: the sink was unreachable or refused the credentials.
    Refused(Arc<str>),
    /// It is unknown whether the message was delivered.
    Lost(Arc<str>),
    /// The message was not delivered, and the sink requests a retry after this delay.
    Later(base::Duration, Arc<str>),
}

impl Answer {
    /// The text that explains a failure.
    pub const fn error_mut(&mut self) -> Option<&mut Arc<str>> {
        match self {
            Self::Delivered => None,
            Self::Partial(_, why)
            | Self::Doubtful(_, why)
            | Self::Later(_, why)
            | Self::Rejected(why)
            | Self::Refused(why)
            | Self::Lost(why) => Some(why),
        }
    }
}
