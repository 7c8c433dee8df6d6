//! Turns a batch of alerts into a message, which also describes the rest of their groups.
//!
//! For example, a message about one recovered target also lists the targets that went down with it
//! and are still down.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Wall;
use model::State;
use model::alerting::{Act, End, Item, Kind, Message, Subject};

use super::Stages;
use crate::alerts::alert::{Alert, Batch, DeliveryRecord, Ring};
use crate::alerts::context::Context;
use crate::alerts::subjects::Cursor;

/// The most other alerts that a message describes. The rest is only counted.
const OTHERS_MAX: usize = 1_000;

impl Stages<'_> {
    pub(super) fn message(&mut self, cx: &mut Context, batch: &Batch) -> Message {
        let mut items = Vec::with_capacity(batch.alerts.len());
        let mut subjects = Cursor::new(cx.subjects.all());
        for alert in &batch.alerts {
            let mut item = self.describe(alert, subjects.find(&alert.id), cx.wall);
            if alert.act == Act::Begins {
                item.held_by = self.router.take_silenced_by(&alert.id);
            }
            items.push(item);
        }
        // This sorts the keys, and moves each of the large items only once.
        items.sort_by_cached_key(|item| item.began);

        let sink = Arc::clone(&self.sink.name);
        let mut message = Message::new(cx.outbox.next_number(), sink, batch.act(), items);
        // Skip the recipients that earlier attempts have reached. All alerts of a batch agree on those.
        message.reached.clone_from(&batch.alerts[0].record.reached);
        // A sink with `repeat` (Alertmanager) keeps each alert by itself, and needs no groups.
        if self.sink.repeat.is_none() {
            self.add_other_members(cx, &mut message, batch);
        }
        message
    }

    /// Adds the other open alerts of the batch's groups, so that the message shows the whole incident.
    fn add_other_members(&self, cx: &Context, message: &mut Message, batch: &Batch) {
        let keys = BTreeSet::from_iter(batch.alerts.iter().map(|alert| alert.record.group));
        // The subject of a first alert is not a member yet, and skipping those saves thousands of
        // insertions in a mass outage.
        let members_in_batch = batch.alerts.iter().filter(|alert| !alert.is_first);
        let mut in_message = BTreeSet::from_iter(members_in_batch.map(|alert| &alert.id));

        let mut listed_count = 0;
        let mut unlisted_count = 0;
        for key in keys {
            for id in self.groups.members(key) {
                if in_message.contains(id) {
                    continue;
                }
                if listed_count == OTHERS_MAX {
                    unlisted_count += 1;
                    continue;
                }
                listed_count += 1;
                in_message.insert(id);
                // The member's recovery may have been delivered meanwhile.
                if let Some(record) = self.records.in_group(key, id) {
                    // A repeat reports neither a start nor an end.
                    let alert = Alert::new(id, Act::Repeats, record.clone());
                    message
                        .others
                        .push(self.describe(&alert, cx.subjects.get(id), cx.wall));
                }
            }
        }

        message
            .others
            .sort_by(|one, other| listing_order(one).cmp(&listing_order(other)));
        message.other_count = message.others.len() + unlisted_count;
    }

    /// `tracked` is the alert's subject, if this node knows it.
    fn describe(&self, alert: &Alert, tracked: Option<&Arc<Subject>>, wall: Wall) -> Item {
        let Alert { id, record, .. } = alert;
        // The recovery of a deleted target may still have to be sent.
        let placeholder = || Arc::new(Subject::forgotten(id, wall));
        let subject = tracked.map_or_else(placeholder, Arc::clone);

        let is_outage_or_gap = record.kind == Kind::Outage;
        let went_down_at = subject.outage_start(record.began, record.level);
        let went_down_at = went_down_at.filter(|_| is_outage_or_gap);
        let is_gap = is_outage_or_gap && went_down_at.is_none();

        let is_recovery = alert.act == Act::Ends;
        let ended = is_recovery.then(|| {
            let at = if is_gap {
                self.groups.gap_ended_at(id)
            } else {
                outage_end(record, &subject)
            };
            (at.unwrap_or(wall), how_it_ended(&subject))
        });

        let has_failed_recheck = |earlier: &DeliveryRecord| {
            earlier.began < record.began && earlier.has_outlasted_sharing(&subject)
        };
        let rings_again = alert.is_first
            && is_outage_or_gap
            && self.records.of(id).iter().any(has_failed_recheck);

        Item {
            kind: record.kind,
            // `began` identifies the incident, and `since` is the start to show.
            began: record.began,
            since: went_down_at.unwrap_or(record.began),
            is_gap,
            times: record.delivery_count,
            group: record.group,
            joins_group: alert.is_first && self.groups.is_open(record.group),
            shares_ring: !matches!(record.ring, Ring::Own(_)),
            rings_again,
            closes_group: is_recovery && self.groups.is_closed_by(record),
            ended,
            held_by: None,
            subject,
        }
    }
}

/// Lists the targets of a first message first, because they show the cause.
fn listing_order(item: &Item) -> (bool, Wall, &str) {
    (item.shares_ring, item.began, &item.subject.name)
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
