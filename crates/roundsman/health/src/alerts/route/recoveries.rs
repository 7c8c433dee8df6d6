//! Decides whether the incident of a delivery record has ended, so that its recovery is due.

use std::sync::Arc;

use base::Wall;
use model::State;
use model::alerting::{CERTAIN, FLAPS_FOR, Kind, Subject, is_node};

use super::decide::end_of;
use super::facts::Sources;
use crate::alerts::alert::DeliveryRecord;

/// Whether the alert of a delivery record is still in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::alerts) enum Course {
    Open,
    /// The target is up but flaps, so the alert stays open until this time. The sink thus gets one
    /// alert and one recovery, instead of a pair for each short outage.
    OpenUntil(Wall),
    Ended,
}

impl Course {
    const fn open_if(is_open: bool) -> Self {
        if is_open { Self::Open } else { Self::Ended }
    }
}

impl Sources<'_> {
    /// `subject` is `None` if this node does not know `id`. `awaits_targets` says that a config revision
    /// is waiting to be applied.
    pub(in crate::alerts) fn course(
        &mut self,
        id: &Arc<str>,
        subject: Option<&Subject>,
        record: &DeliveryRecord,
        awaits_targets: bool,
    ) -> Course {
        if self.records.awaits_incident(id) {
            return Course::Open;
        }
        let Some(subject) = subject else {
            // After a start, a node may still be unknown, and the revision may define a target.
            // Neither has recovered.
            return Course::open_if(is_node(id) || awaits_targets);
        };
        if subject
            .incidents
            .iter()
            .any(|it| record.is_about(subject, it))
        {
            return Course::Open;
        }

        match record.kind {
            Kind::Flapping => Course::open_if(
                subject.incident(Kind::Outage).is_some() || self.subjects.is_unstable(id),
            ),
            Kind::Outage => self.course_after_outage(id, subject, record),
            Kind::Certificate
            | Kind::Domain
            | Kind::Condition(_)
            | Kind::LongPause
            | Kind::Fault(_) => Course::Ended,
        }
    }

    fn course_after_outage(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
        record: &DeliveryRecord,
    ) -> Course {
        // An outage that began before the floor is older than the flapping.
        let is_part_of_flapping = subject.flapping.is_some_and(|it| record.began >= it.floor);
        if record.level < CERTAIN || !is_part_of_flapping {
            return Course::Ended;
        }
        // A recovery would claim that the target is up, although it is down again or unchecked.
        if subject.state != State::Up {
            return Course::Open;
        }

        // Flapping during a silence or maintenance is expected, and does not delay the recovery.
        let flapping = self.unplanned_flapping(id, subject);
        let stable_at = flapping.map(|it| end_of(it.changed_at, FLAPS_FOR, self.wall));
        let stable_at = stable_at.filter(|at| *at > self.wall);
        stable_at.map_or(Course::Ended, Course::OpenUntil)
    }
}
