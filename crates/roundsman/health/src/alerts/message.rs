//! Turns a batch of alerts into a message, which also describes the rest of their groups.
//!
//! For example, a message about one recovered target also lists the targets that went down with it
//! and are still down.
//!
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *gap* is a time in which no node can check a target (`Subject::is_unchecked`). It counts as
//!   an outage, although the target may be healthy.
//! - An *alert* is one notification about one incident. Its `Act` says whether it reports a problem
//!   (`Begins`, which includes reminders), a recovery (`Ends`), a periodic repeat or an
//!   acknowledgement.
//! - A *batch* is the alerts of one message, and an [`Item`] is what the message says about one
//!   alert.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. Its *members* are the subjects whose delivered incidents have not ended.
//! - A pager *rings* for the first message of a group. A later outage that may have the same cause
//!   joins the group and *shares its ring*, so it wakes nobody. The sharing ends after a while. The
//!   target then gets a *recheck*, and rings again in a new group if it still fails.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Wall;
use model::State;

use super::cursor::Cursor;
use super::delivery::{Alert, Batch, Delivery};
use super::record::{DeliveryRecord, Ring};
use super::{Act, Alerts, End, Item, Kind, Message, Sink, Subject};

/// The most other alerts that a message describes. The rest is only counted.
const OTHERS_MAX: usize = 1_000;

impl Alerts {
    /// Builds the message that reports the alerts of `batch` to `sink`, and gives it a new id.
    pub(super) fn message(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        batch: &Batch,
        wall: Wall,
    ) -> Message {
        let items = self.describe_batch(delivery, batch, wall);
        let first = &batch.alerts[0];
        self.last_number += 1;
        let mut message = Message::new(self.last_number, Arc::clone(&sink.name), first.act, items);

        // Skip the recipients that earlier attempts have reached. All alerts of a batch agree on
        // those recipients.
        message.reached.clone_from(&first.record.reached);

        // A sink with `repeat` (Alertmanager) keeps each alert by itself, and needs no groups.
        if sink.repeat.is_none() {
            self.add_other_group_members(&mut message, delivery, batch, wall);
        }
        message
    }

    /// Describes the alerts of `batch`, the oldest incident first. If a silence has delayed an
    /// alert, moves the silence's title from `delivery` into the description.
    fn describe_batch(&self, delivery: &mut Delivery, batch: &Batch, wall: Wall) -> Vec<Item> {
        let mut items = Vec::with_capacity(batch.alerts.len());
        let mut subjects = Cursor::new(&self.subjects);
        for alert in &batch.alerts {
            let mut item = describe_alert(delivery, alert, subjects.find(&alert.id), wall);
            if alert.act == Act::Begins {
                item.held_by = delivery.silenced_by.remove(&alert.id);
            }
            items.push(item);
        }

        // This sorts the keys, and moves each of the large items only once.
        items.sort_by_cached_key(|item| item.began);
        items
    }

    /// Adds the other open alerts of the batch's groups, so that the message shows the whole
    /// incident. Describes up to [`OTHERS_MAX`] of them, and counts the rest.
    fn add_other_group_members(
        &self,
        message: &mut Message,
        delivery: &Delivery,
        batch: &Batch,
        wall: Wall,
    ) {
        let (listed, unlisted_count) = other_group_members(delivery, batch);
        for (id, group) in listed {
            if let Some(item) = self.describe_member(delivery, group, id, wall) {
                message.others.push(item);
            }
        }

        message
            .others
            .sort_by(|one, other| listing_order(one).cmp(&listing_order(other)));
        message.other_count = message.others.len() + unlisted_count;
    }

    /// Describes the target or node `id`, a member of `group`, as still failing. Returns `None` if
    /// the member's recovery has been delivered meanwhile.
    fn describe_member(
        &self,
        delivery: &Delivery,
        group: u64,
        id: &Arc<str>,
        wall: Wall,
    ) -> Option<Item> {
        let record = delivery.record_in(group, id)?;

        // Describe the member as a repeat, which reports neither a start nor an end.
        let alert = Alert {
            id: Arc::clone(id),
            act: Act::Repeats,
            record: record.clone(),
            is_first: false,
        };
        Some(describe_alert(
            delivery,
            &alert,
            self.subjects.get(id),
            wall,
        ))
    }
}

/// Describes one alert for a message: when its incident began and ended, and how it relates to its
/// group. `tracked` is the alert's subject, if this node knows it.
fn describe_alert(
    delivery: &Delivery,
    alert: &Alert,
    tracked: Option<&Arc<Subject>>,
    wall: Wall,
) -> Item {
    let Alert { id, record, .. } = alert;
    // Use a placeholder for a deleted target, whose recovery may still have to be sent.
    let placeholder = || Arc::new(Subject::forgotten(id, wall));
    let subject = tracked.map_or_else(placeholder, Arc::clone);

    // `Kind::Outage` also covers gaps, in which the target is not known to have gone down.
    let is_outage_or_gap = record.kind == Kind::Outage;
    let went_down_at = if is_outage_or_gap {
        subject.outage_start(record.began, record.level)
    } else {
        None
    };
    let is_gap = is_outage_or_gap && went_down_at.is_none();

    let is_recovery = alert.act == Act::Ends;
    let ended = is_recovery.then(|| {
        let at = ended_at(delivery, alert, &subject, is_gap);
        (at.unwrap_or(wall), how_it_ended(&subject))
    });

    let rings_again =
        alert.is_first && is_outage_or_gap && has_outlasted_shared_ring(delivery, alert, &subject);

    Item {
        kind: record.kind,
        // `began` identifies the incident, and `since` is the start to show.
        began: record.began,
        since: went_down_at.unwrap_or(record.began),
        is_gap,
        times: record.delivery_count,
        group: record.group,
        joins_group: alert.is_first && delivery.is_open(record.group),
        shares_ring: !matches!(record.ring, Ring::Own(_)),
        rings_again,
        closes_group: is_recovery && closes_group(delivery, record),
        ended,
        // `Alerts::describe_batch` fills this in.
        held_by: None,
        subject,
    }
}

/// The members of the batch's groups that are not in the batch. Returns the id and the group of
/// the first [`OTHERS_MAX`], and the number of the rest.
fn other_group_members<'a>(
    delivery: &'a Delivery,
    batch: &'a Batch,
) -> (Vec<(&'a Arc<str>, u64)>, usize) {
    let alerts = &batch.alerts;
    let groups: BTreeSet<u64> = alerts.iter().map(|alert| alert.record.group).collect();

    // Collect the members that the message already reports. The subject of a first alert is not a
    // member yet, and skipping those subjects saves thousands of insertions in a mass outage.
    let members_in_batch = alerts.iter().filter(|alert| !alert.is_first);
    let mut in_message: BTreeSet<&Arc<str>> = members_in_batch.map(|alert| &alert.id).collect();

    let mut listed = Vec::new();
    let mut unlisted_count = 0;
    for group in groups {
        for id in delivery.members_by_group.get(&group).into_iter().flatten() {
            if in_message.contains(id) {
                continue;
            }
            if listed.len() < OTHERS_MAX {
                in_message.insert(id);
                listed.push((id, group));
            } else {
                unlisted_count += 1;
            }
        }
    }
    (listed, unlisted_count)
}

/// Whether an earlier alert about this target has shared the ring of another outage, and the target
/// has then failed its recheck.
///
/// For example, a shop's outage was added to the gateway's alert without ringing the pager. The
/// shop still fails when it is checked again later, so the pager now rings for the shop.
fn has_outlasted_shared_ring(delivery: &Delivery, alert: &Alert, subject: &Subject) -> bool {
    delivery
        .records(&alert.id)
        .iter()
        .any(|earlier| earlier.began < alert.record.began && earlier.has_outlasted_sharing(subject))
}

/// Lists the targets of a first message first, because they show the cause.
fn listing_order(item: &Item) -> (bool, Wall, &str) {
    (item.shares_ring, item.began, &item.subject.name)
}

/// When the outage or gap of `recovery` ended, if that is known. A gap ends without a state change,
/// so its end is the time at which this node noticed it.
fn ended_at(
    delivery: &Delivery,
    recovery: &Alert,
    subject: &Subject,
    is_gap: bool,
) -> Option<Wall> {
    if is_gap {
        delivery.gaps_ended.get(&recovery.id).copied()
    } else {
        outage_end(&recovery.record, subject)
    }
}

/// When the outage of `record` ended; `None` for a warning, or if the state has not changed since it began.
fn outage_end(record: &DeliveryRecord, subject: &Subject) -> Option<Wall> {
    if record.kind != Kind::Outage || subject.since < record.began {
        return None;
    }

    match subject.incident(Kind::Outage) {
        // The target has failed again while its recovery was waiting. The `floor` of the new outage
        // is the time at which the target came up in between.
        Some(next) if next.floor > record.began => Some(next.floor),
        _ => Some(subject.since),
    }
}

fn how_it_ended(subject: &Subject) -> End {
    if subject.is_gone {
        End::Gone
    } else if subject.state == State::Paused {
        End::Paused
    } else {
        End::Well
    }
}

/// Whether the recovery of `record` is the last of its group, the incidents that were first sent in one message.
fn closes_group(delivery: &Delivery, record: &DeliveryRecord) -> bool {
    match delivery.open_kinds.get(&record.group).copied().flatten() {
        // A stored group may mix outages and warnings. The recovery of its last outage closes
        // such a group, even if the warnings have not ended.
        Some(open_kind) => record.kind == Kind::Outage && open_kind != Kind::Outage,
        None => !delivery.awaits_recovery(record.group),
    }
}
