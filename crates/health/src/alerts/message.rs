//! What a sink receives: the incidents that began or ended together.

use std::sync::Arc;

use base::Wall;

use super::subject::{Kind, Subject};

/// One message to one sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Names it until it is answered.
    pub id: u64,
    /// To whom.
    pub sink: Arc<str>,
    /// What it is.
    pub act: Act,
    /// The alerts, oldest first. Never empty, and all of one [`Kind`].
    pub items: Vec<Item>,
    /// Recipients that already have this message, from [`Answer::Partial`].
    pub reached: Vec<u64>,
}

/// What a message tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Act {
    /// Something is wrong, for the first time or still.
    Begins,
    /// Something is well again.
    Ends,
    /// All current incidents, for a sink that expires alerts unless they are repeated.
    Repeats,
}

/// One incident of one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// Of what.
    pub subject: Arc<Subject>,
    /// What kind.
    pub kind: Kind,
    /// Since when; of a certificate, until when it holds.
    pub began: Wall,
    /// How often this was sent before.
    pub times: u16,
    /// Identifies the message that first reported it.
    pub group: u64,
    /// Nothing else of that message still lasts.
    pub closes_group: bool,
    /// When it ended, and how.
    pub ended: Option<(Wall, End)>,
    /// What held this back until now.
    pub held_by: Option<Arc<str>>,
}

impl Item {
    /// The same for this incident in every message, whoever sends it.
    #[must_use]
    pub fn key(&self) -> String {
        let of = match &*self.subject {
            Subject { is_zone: true, .. } => "zone",
            Subject { is_node: true, .. } => "node",
            _ => "target",
        };
        let (name, kind) = (&self.subject.name, self.kind.name());
        format!("{of}/{name}/{kind}/{}", self.began.0)
    }
}

/// How an incident ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It is well again.
    Well,
    /// It is not asked any more.
    Paused,
    /// It is gone: deleted or renamed.
    Gone,
}

impl End {
    /// In people's words.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Well => "recovered",
            Self::Paused => "paused",
            Self::Gone => "deleted",
        }
    }
}

/// What a sink said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Delivered.
    Delivered,
    /// Delivered to these recipients only. The others are retried.
    Partial(Vec<u64>, Arc<str>),
    /// Not delivered because of a permanent error: the same request would fail again.
    Rejected(Arc<str>),
    /// Definitely not delivered: the sink was unreachable or refused the credentials.
    Refused(Arc<str>),
    /// Possibly delivered.
    Lost(Arc<str>),
    /// Not delivered; the sink asks for a retry after this long.
    Later(base::Duration, Arc<str>),
}
