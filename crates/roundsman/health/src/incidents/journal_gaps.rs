//! Tells the journal which gaps and absences this node observes ([`Incidents::observed`]), and
//! which it knows to be over ([`Incidents::end_of`]). Unlike outages, those have no status to
//! follow.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};

use super::Incidents;
use super::nodes::is_remembered_by_peer;
use crate::alerts::{self, Kind, Message, PENDING, Subject};
use crate::context::Context;
use crate::incidents::journal::{Cause, Ending, GAPS_MAX, IncidentKind, Observed, Topic};
use crate::timing::{BACKLOG, PEER_TIMEOUT, RESTART};
use crate::verdicts::{Verdicts, is_cut_off_detail};

/// How long after a start or a stall this node trusts its knowledge of which members are absent.
const MEMBERS_KNOWN_AFTER: Duration = RESTART;

/// How long a reconnected node needs to learn its peers' results.
const CATCH_UP_TAKES: Duration = BACKLOG;

/// The gaps that have become incidents.
#[derive(Debug, Default)]
pub(super) struct JournalGaps {
    /// The gaps of at most [`GAPS_MAX`] targets.
    by_slot: BTreeMap<Slot, FoundGap>,
    /// For each open gap, when the target first had no result. That can be before the gap opened,
    /// if failed checks turned out to be inconclusive, or if other nodes tried in vain to check the
    /// target first.
    without_result_since: BTreeMap<Slot, Wall>,
    /// When this node last had no contact with a majority of the nodes.
    last_cut_off_at: Option<Time>,
}

#[derive(Debug)]
struct FoundGap {
    observed: Observed,
    is_caused_by_own_connection: bool,
}

impl JournalGaps {
    pub(super) fn remove(&mut self, slot: Slot) {
        self.by_slot.remove(&slot);
        self.without_result_since.remove(&slot);
    }

    /// Records when a target first had no result, unless that is known already. That was `delay`
    /// ago, but not before `earliest`.
    pub(super) fn record_without_result_since(
        &mut self,
        slot: Slot,
        wall: Wall,
        earliest: Wall,
        delay: Duration,
    ) {
        let delay = i64::try_from(delay.as_millis()).unwrap_or(0);
        let start = Wall(wall.0.saturating_sub(delay)).max(earliest);
        self.without_result_since.entry(slot).or_insert(start);
    }

    /// When the target of a gap that was `opened` at this time first had no result.
    pub(super) fn backdated_start(&self, slot: Slot, opened: Wall) -> Wall {
        self.without_result_since
            .get(&slot)
            .map_or(opened, |start| opened.min(*start))
    }

    /// A gap as the journal should record it, or `None` if it is too early to tell.
    ///
    /// While this node is cut off, its peers probably check the target. A gap that this node's own
    /// connection causes therefore starts no earlier than the reconnection, and is reported only
    /// after this node has had time to learn the peers' results.
    fn gap_for_journal(&self, cx: &Context<'_>, gap: &FoundGap) -> Option<Observed> {
        let mut began = gap.observed.began;
        if gap.is_caused_by_own_connection
            && let Some(last_cut_off_at) = self.last_cut_off_at
        {
            if cx.now.since(last_cut_off_at) < CATCH_UP_TAKES {
                return None;
            }
            began = began.max(cx.clock.wall(last_cut_off_at));
        }
        Some(Observed {
            began,
            ..gap.observed.clone()
        })
    }

    /// Shows each gap in a message from the time at which its target first had no result.
    pub(super) fn backdate_gaps(&self, cx: &Context<'_>, message: &mut Message) {
        for item in message.items.iter_mut().filter(|item| item.is_gap) {
            if let Some(target) = cx.known(&item.subject.name) {
                item.since = self.backdated_start(target.slot, item.since);
            }
        }
    }
}

impl Incidents {
    /// Whether a target has a gap or a cause for one. An outage takes precedence over a gap.
    pub(super) fn may_have_gap(&self, cx: &Context<'_>, verdicts: &Verdicts, slot: Slot) -> bool {
        !cx.real_row(slot).is_outage()
            && (self.gaps.is_open(slot) || verdicts.gap_cause(cx, slot).is_some())
    }

    pub(super) fn forget_gap(&mut self, slot: Slot) {
        self.gaps.close(slot);
        self.result_waits.remove(&slot);
        self.journal_gaps.remove(slot);
    }

    /// Call this after examining a target. Keeps only gaps that can be alerted on.
    pub(super) fn update_journal_gap(&mut self, slot: Slot, subject: Option<&Subject>) {
        self.journal_gaps.by_slot.remove(&slot);
        if !self.gaps.is_open(slot) {
            self.journal_gaps.without_result_since.remove(&slot);
        }

        let has_room = self.journal_gaps.by_slot.len() < GAPS_MAX;
        if let Some(subject) = subject
            && has_alertable_gap(subject)
            && has_room
        {
            let gap = self.describe_gap_for_journal(slot, subject);
            self.journal_gaps.by_slot.insert(slot, gap);
        }
    }

    fn describe_gap_for_journal(&self, slot: Slot, subject: &Subject) -> FoundGap {
        let observed = Observed {
            topic: Topic::new(IncidentKind::Gap, &subject.name),
            began: self.gap_start_for_journal(slot, subject),
            cause: Cause::of(subject),
        };
        let detail_says_cut_off = is_cut_off_detail(subject.detail.as_deref());
        FoundGap {
            observed,
            is_caused_by_own_connection: subject.lacks_uplink() || detail_says_cut_off,
        }
    }

    /// When the target first had no result, which may be before its gap opened.
    fn gap_start_for_journal(&self, slot: Slot, subject: &Subject) -> Wall {
        let opened = self.gaps.incident_start(slot).unwrap_or(subject.since);
        // `subject.since` is still the start of an earlier gap while the recovery from that one is
        // undelivered, so take the later time.
        self.journal_gaps
            .backdated_start(slot, opened.max(subject.since))
    }

    /// The absences and gaps that the journal should record now. Call it once a second, because it
    /// also tracks when this node was last cut off.
    pub(crate) fn observed(&mut self, cx: &Context<'_>) -> Vec<Observed> {
        if is_cut_off(cx) {
            self.journal_gaps.last_cut_off_at = Some(cx.now);
        }

        let absences = self
            .absences
            .notifiable()
            .map(|(name, began, description)| Observed {
                topic: topic_of_absence(name),
                began,
                cause: Cause::new(description),
            });
        let gaps = self
            .journal_gaps
            .by_slot
            .values()
            .filter_map(|gap| self.journal_gaps.gap_for_journal(cx, gap));
        absences.chain(gaps).collect()
    }

    /// When and how the journal's incident `topic` has ended, if it is a gap or an absence. Returns
    /// `None` if it lasts, or if this node has no evidence yet.
    pub(crate) fn end_of(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        topic: &Topic,
    ) -> Option<(Wall, Ending)> {
        let name = &topic.name;
        let (absence_name, is_back) = match topic.kind {
            IncidentKind::Gap => return self.end_of_gap(cx, verdicts, name),
            IncidentKind::Node => (Arc::clone(name), cx.members().living(name).is_some()),
            IncidentKind::Zone => (
                alerts::zone_as_node(name),
                cx.targets.live_zones().contains(name),
            ),
            IncidentKind::Outage | IncidentKind::Uplink => return None,
        };

        if self.absences.contains(&absence_name) {
            return None;
        }
        // Just after a start or a stall, this node may not have noticed the absence yet.
        let may_have_missed_absence = cx.continuity.running_for(cx.now) < MEMBERS_KNOWN_AFTER;
        if may_have_missed_absence {
            return None;
        }

        if is_back {
            Some((cx.wall(), Ending::Recovered))
        } else if is_remembered_by_peer(cx, &absence_name) {
            // A peer still knows the node, so the node has not been removed from the cluster.
            None
        } else {
            Some((cx.wall(), Ending::Deleted))
        }
    }

    fn end_of_gap(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        name: &str,
    ) -> Option<(Wall, Ending)> {
        let Some(slot) = cx.known(name).map(|target| target.slot) else {
            // An unknown target has been deleted, unless this node does not know all targets yet.
            let may_be_defined =
                cx.is_booting || cx.cluster.revision.is_pending || cx.cluster.is_store_partial();
            return (!may_be_defined).then(|| (cx.wall(), Ending::Deleted));
        };

        let row = cx.real_row(slot);
        if row.is_paused() {
            return Some((cx.wall(), Ending::Paused));
        }
        // The target has proved to be down, so the gap ends where the outage begins.
        if row.is_outage() {
            let outage = alerts::outage(&row.status());
            return Some((
                outage.map_or(row.since(), |outage| outage.began),
                Ending::Down,
            ));
        }

        // The gap may go on while it is open, awaits more results, or still has a cause.
        let may_go_on = self.gaps.is_open(slot)
            || self.result_waits.contains_key(&slot)
            || verdicts.gap_cause(cx, slot).is_some();
        let is_checked = !may_go_on && verdicts.has_result(cx, slot, None);
        is_checked.then(|| (cx.wall(), Ending::Recovered))
    }
}

fn has_alertable_gap(subject: &Subject) -> bool {
    subject.is_unchecked
        && subject
            .incident(Kind::Outage)
            .is_some_and(|gap| gap.level != PENDING)
}

/// Whether this node has peers, but no contact with a majority of the nodes.
fn is_cut_off(cx: &Context<'_>) -> bool {
    let members = cx.members();
    let is_minority = cx.cluster.living_in(None) * 2 <= members.others() + 1;
    let hears_nobody = cx.now.since(members.last_packet) > PEER_TIMEOUT;
    members.others() > 0 && (is_minority || hears_nobody)
}

fn topic_of_absence(name: &Arc<str>) -> Topic {
    match alerts::node_as_zone(name) {
        Some(zone) => Topic::new(IncidentKind::Zone, &zone.into()),
        None => Topic::new(IncidentKind::Node, name),
    }
}
