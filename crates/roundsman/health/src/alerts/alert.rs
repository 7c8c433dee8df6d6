//! The values that pass between the stages.

mod record;
mod uncertain;

use std::sync::Arc;

use base::Wall;
use base::wire::{Reader, Writer};
use model::alerting::{Act, Kind};

pub(crate) use record::DeliveryRecord;
pub(super) use record::{NO_GROUP, Ring};

/// One notification about one incident.
#[derive(Clone, Debug)]
pub(super) struct Alert {
    /// The id of the subject.
    pub(super) id: Arc<str>,
    pub(super) act: Act,
    pub(super) record: DeliveryRecord,
    /// The incident had no delivery record before this attempt, so the sink cannot know of it yet.
    pub(super) is_first: bool,
}

/// Identifies an [`Alert`] across attempts.
pub(super) type AlertKey = (Arc<str>, Act, (Kind, Wall, u64));

impl Alert {
    pub(super) fn new(id: &Arc<str>, act: Act, record: DeliveryRecord) -> Self {
        Self {
            id: Arc::clone(id),
            act,
            is_first: !record.has_group(),
            record,
        }
    }

    pub(super) fn key(&self) -> AlertKey {
        let (kind, began, group) = self.record.identity();
        // A failed attempt to send a `Begins` alert deletes the delivery record, and with it the group id.
        // Leave the group id out of the key, so that the retry has the same key as the first attempt.
        let group = if self.act == Act::Begins {
            NO_GROUP
        } else {
            group
        };
        (Arc::clone(&self.id), self.act, (kind, began, group))
    }

    /// The subject, and the kind of its incident. Alerts that share these must arrive in order.
    pub(super) fn incident(&self) -> (Arc<str>, Kind) {
        (Arc::clone(&self.id), self.record.kind)
    }

    pub(super) fn encode_recovery(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.bytes(self.id.as_bytes());
        w.bytes(&DeliveryRecord::encode_all(std::slice::from_ref(
            &self.record,
        )));
        w.finish()
    }

    pub(super) fn decode_recovery(bytes: &[u8]) -> Option<Self> {
        let mut r = Reader::new(bytes);
        Some(Self {
            id: r.text().ok()?.into(),
            act: Act::Ends,
            record: DeliveryRecord::decode_all([r.bytes().ok()?]).pop()?,
            is_first: false,
        })
    }
}

/// The order in which messages are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Outage,
    /// The recovery of a subject that has failed again. Its new alert waits for this recovery.
    BlockingRecovery,
    Recovery,
    /// Warnings, reminders, repeats and acknowledgements.
    Routine,
}

/// The alerts of one message. There is at least one, and all have the same [`Act`] and [`Kind`].
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) alerts: Vec<Alert>,
    pub(super) priority: Priority,
    /// How often the message has failed on this node, or else how many attempts by any node may
    /// have missed some recipients. `None` unless the message is a retry.
    pub(super) failures: Option<u32>,
    /// Whether the message, once it has been built, is the last recovery of its group.
    pub(super) closes_group: bool,
}

impl Batch {
    pub(super) fn act(&self) -> Act {
        self.alerts[0].act
    }

    pub(super) fn kind(&self) -> Kind {
        self.alerts[0].record.kind
    }

    pub(super) const fn is_retry(&self) -> bool {
        self.failures.is_some()
    }
}
