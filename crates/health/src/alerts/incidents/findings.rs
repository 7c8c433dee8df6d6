//! Reports to the journal which gaps and absences this node observes, and which it knows to be
//! over.
//!
//! The *journal* is the history of incidents. It can follow outages in the stored statuses, but two
//! kinds of incident have no status: a *gap*, in which no node can check a target, and an
//! *absence*, in which a node or a zone is missing. For those, the journal asks
//! [`Incidents::observed`] and [`Incidents::end_of`].
//!
//! - A *finding* is a gap that has lasted long enough to be an incident, kept for the journal.
//! - A *topic* is the journal's key for an incident: its kind, and the name of the target, node or
//!   zone.
//! - A *subject* describes a target and its incidents to the alerts state machine.
//! - A node is *cut off* if it has no contact with a majority of the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};

use super::Incidents;
use super::nodes::is_remembered;
use crate::alerts::{self, Kind, Message, PENDING, Subject};
use crate::context::Context;
use crate::history::journal::{Cause, Ending, GAPS_MAX, IncidentKind, Observed, Topic};
use crate::timing::{BACKLOG, PEER_TIMEOUT, RESTART};
use crate::verdicts::{Verdicts, is_cut_off_detail};

/// How long after a start or a stall this node trusts its knowledge of which members are absent.
const MEMBERS_KNOWN_AFTER: Duration = RESTART;

/// The gaps that have become incidents.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The gaps of at most [`GAPS_MAX`] targets.
    gaps: BTreeMap<Slot, FoundGap>,
    /// For each open gap, when the target first had no result. That can be before the gap opened,
    /// if failed checks turned out to be inconclusive, or if other nodes tried in vain to check the
    /// target first.
    starts: BTreeMap<Slot, Wall>,
    /// When this node last had no contact with a majority of the nodes.
    cut_off_at: Option<Time>,
}

#[derive(Debug)]
struct FoundGap {
    observed: Observed,
    /// Whether this node's own connection causes the gap.
    is_caused_by_own_connection: bool,
}

impl Findings {
    pub(super) fn remove(&mut self, slot: Slot) {
        self.gaps.remove(&slot);
        self.starts.remove(&slot);
    }

    /// Records when a target first had no result, unless that is known already. That was `delay`
    /// ago, but not before `earliest`.
    pub(super) fn record_start(&mut self, slot: Slot, wall: Wall, earliest: Wall, delay: Duration) {
        let delay = i64::try_from(delay.as_millis()).unwrap_or(0);
        let start = Wall(wall.0.saturating_sub(delay)).max(earliest);
        self.starts.entry(slot).or_insert(start);
    }

    /// When the target of a gap that was `opened` at this time first had no result.
    pub(super) fn backdated_start(&self, slot: Slot, opened: Wall) -> Wall {
        self.starts
            .get(&slot)
            .map_or(opened, |start| opened.min(*start))
    }

    /// A gap as the journal should record it, or `None` while this node leaves it to its peers.
    ///
    /// While this node was cut off, its peers probably checked the target. A gap that this node's
    /// own connection causes therefore counts only from the last moment at which it was cut off.
    fn unless_left_to_peers(&self, cx: &Context<'_>, gap: &FoundGap) -> Option<Observed> {
        let mut began = gap.observed.began;
        if gap.is_caused_by_own_connection
            && let Some(cut_off_at) = self.cut_off_at
        {
            // A node that has just reconnected needs time to learn its peers' results.
            if cx.now.since(cut_off_at) < BACKLOG {
                return None;
            }
            began = began.max(cx.clock.wall(cut_off_at));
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
        !cx.unmasked_row(slot).is_outage()
            && (self.gaps.is_open(slot) || verdicts.gap_cause(cx, slot).is_some())
    }

    /// Drops all that is remembered about a target's gap.
    pub(super) fn forget_gap(&mut self, slot: Slot) {
        self.gaps.close(slot);
        self.watches.remove(&slot);
        self.findings.remove(slot);
    }

    /// Replaces a target's finding after the target has been examined. It gets a new one only if
    /// its `subject` has a gap that can be alerted on, and fewer than [`GAPS_MAX`] other targets
    /// have one.
    pub(super) fn update_finding(&mut self, slot: Slot, subject: Option<&Subject>) {
        // The finding is rebuilt below, but the start is kept for as long as the gap is open.
        self.findings.gaps.remove(&slot);
        if !self.gaps.is_open(slot) {
            self.findings.starts.remove(&slot);
        }

        let Some(subject) = subject.filter(|subject| has_alertable_gap(subject)) else {
            return;
        };
        if self.findings.gaps.len() >= GAPS_MAX {
            return;
        }

        // If the recovery from an earlier gap is not delivered yet, the subject still has the start
        // of that gap. The journal needs the start of the current one, so take the later time.
        let opened = self.gaps.incident_start(slot).unwrap_or(subject.since);
        let current_start = opened.max(subject.since);
        let observed = Observed {
            topic: Topic::new(IncidentKind::Gap, &subject.name),
            // The target may have been without a result even before the gap opened.
            began: self.findings.backdated_start(slot, current_start),
            cause: Cause::of(subject),
        };
        let is_caused_by_own_connection =
            subject.lacks_uplink() || is_cut_off_detail(subject.detail.as_deref());
        self.findings.gaps.insert(
            slot,
            FoundGap {
                observed,
                is_caused_by_own_connection,
            },
        );
    }

    /// The absences and gaps that this node observes now. Call this once a second, because it also
    /// notes whether the node is cut off.
    ///
    /// A node that is cut off has a gap for every target, although its peers probably check them.
    /// It leaves those gaps to its peers, and the journal records them only if they are notified.
    pub(crate) fn observed(&mut self, cx: &Context<'_>) -> Vec<Observed> {
        if is_cut_off(cx) {
            self.findings.cut_off_at = Some(cx.now);
        }

        let absences = self
            .absences
            .notifiable()
            .map(|(name, began, description)| Observed {
                topic: topic_of_absence(name),
                began,
                cause: Cause::new(description),
            });
        // The filter uses `cut_off_at` to drop the gaps that come from being cut off.
        let gaps = self
            .findings
            .gaps
            .values()
            .filter_map(|gap| self.findings.unless_left_to_peers(cx, gap));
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
        } else if is_remembered(cx, &absence_name) {
            // A peer still knows the node, so it has not been removed from the cluster. Peers
            // remember only nodes in this way, so a zone never gets here.
            None
        } else {
            Some((cx.wall(), Ending::Deleted))
        }
    }

    /// When and how the gap of the target `name` has ended. Returns `None` if it lasts, or if this
    /// node has no evidence yet.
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

        let row = cx.unmasked_row(slot);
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

        // A recovery needs a result, and no sign that the gap goes on. A target in `watches` is
        // still waiting for the results that settle its incident.
        let may_last = self.gaps.is_open(slot)
            || self.watches.contains_key(&slot)
            || verdicts.gap_cause(cx, slot).is_some();
        let is_checked = !may_last && verdicts.has_result(cx, slot, None);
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
