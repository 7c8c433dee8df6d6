//! The alert groups that a sink received: which targets opened each key, and which shared it afterwards.

use std::collections::BTreeMap;

use base::{Duration, Time};

use super::alerts::TARGET_DOWN;
use super::truth::{Onset, SECOND, Truth};
use crate::record::{Alert, Notification, State};
use crate::spans::{NEVER, Spans};

/// The longest time after a key's first message for which other outages may share its ring.
const SHARING_MAX: Duration = Duration::from_mins(20);
/// How long machines get to boot after the sharing has ended, before the targets that joined are checked.
const BOOT_WAIT: Duration = Duration::from_secs(45);

/// The outages and gaps of targets that one sink received under one key.
#[derive(Debug)]
pub(super) struct Group<'a> {
    pub(super) sink: usize,
    /// The request with which the sink first saw the key.
    pub(super) ring: &'a Notification,
    pub(super) members: Vec<Member<'a>>,
}

/// One outage or gap in a [`Group`].
#[derive(Debug)]
pub(super) struct Member<'a> {
    pub(super) target: usize,
    /// The first alert about it under the group's key.
    pub(super) alert: &'a Alert,
    /// When that alert arrived.
    pub(super) from: Time,
    /// When the outage was first shown, or the gap began.
    began: Time,
    sender: usize,
    /// When the target's recovery was shown, or the alert ended if that was earlier.
    pub(super) recovered: Time,
    /// When the alert ended for good.
    pub(super) closed: Time,
    /// Whether it was in the key's first message.
    pub(super) is_first: bool,
}

impl Member<'_> {
    pub(super) fn is_gap(&self) -> bool {
        self.alert.state == State::Unchecked
    }

    fn onset(&self, truth: &Truth<'_>) -> Onset {
        if self.is_gap() {
            truth.onset_of_gap(self.target, self.sender, self.began)
        } else {
            truth.onset_of_outage(self.target, self.began)
        }
    }

    /// Whether a fault of the sink may have split the member's alert off the message `ring`.
    fn was_split_off(&self, truth: &Truth<'_>, ring: &Notification) -> bool {
        let unreachable = |node: usize| truth.runs[node].clone() - &truth.reaches(node, ring.sink);
        let unreachable = Spans::from_iter([ring.node, self.sender].map(unreachable));
        let faults = truth.sink_faults(ring.sink) | &unreachable;

        self.began <= ring.at && faults.meets(self.began, ring.at + SECOND)
    }
}

impl Group<'_> {
    fn first_members(&self) -> impl Iterator<Item = &Member<'_>> {
        self.members.iter().filter(|member| member.is_first)
    }

    /// The time until which a target of the first message is down, within [`SHARING_MAX`].
    pub(super) fn sharing_ends(&self) -> Time {
        let recoveries = self.first_members().map(|member| member.recovered);
        let last = recoveries.max().unwrap_or(self.ring.at);

        last.min(self.ring.at + SHARING_MAX)
    }

    /// The earliest time at which `node` may check the targets that have joined, and ring for them again. A
    /// node may show a recovery long before its peers do.
    pub(super) fn wait_ends(&self, truth: &Truth<'_>, node: usize) -> Time {
        let recovers = |member: &Member<'_>| {
            let record = &truth.record.nodes[node];
            let up = record.shows(member.target, |status| status.state == State::Up);
            let shown = (up & &Spans::since(member.from)).first();

            shown
                .filter(|_| !member.is_gap())
                .unwrap_or(NEVER)
                .min(member.recovered)
        };
        let last = self.first_members().map(recovers).max();
        let sharing_ends = last.unwrap_or(NEVER).min(self.sharing_ends());

        // A node counts from its own decision, which precedes what the API and the sink show.
        sharing_ends + (BOOT_WAIT - SECOND)
    }

    /// The members that were added after the first message.
    pub(super) fn joined(&self) -> impl Iterator<Item = &Member<'_>> {
        self.members.iter().filter(|member| !member.is_first)
    }

    /// Whether a member may have begun at the same moment as a related target of the first message.
    pub(super) fn may_share(&self, truth: &Truth<'_>, member: &Member<'_>) -> bool {
        // The key of a target's gap is not new to the outage that follows.
        let mut earlier = self.members.iter().filter(|other| other.from < member.from);
        if earlier.any(|other| other.target == member.target && other.is_gap() && !member.is_gap())
        {
            return false;
        }

        let onset = member.onset(truth);

        self.first_members().any(|first| {
            let first_onset = first.onset(truth);
            let targets = [first.target, member.target];
            let period = (first_onset.failed.min(onset.failed), member.from);

            let are_gaps = first.is_gap() && member.is_gap();
            let is_related = are_gaps && first.alert.reason == member.alert.reason
                || truth.share_subnet(targets)
                || truth.share_failed_dependency(targets, period);

            is_related && truth.may_coincide(first_onset, onset)
        })
    }
}

/// Returns the times when a target may be checked early, because a ring that it has shared is over.
pub(super) fn checks_after_sharing(
    truth: &Truth<'_>,
    groups: &[Group<'_>],
    target: usize,
) -> Spans {
    let has_joined = |group: &&Group<'_>| group.joined().any(|member| member.target == target);
    let shared = groups.iter().filter(has_joined);
    let ends = shared.flat_map(|group| truth.nodes().map(|(node, _)| group.wait_ends(truth, node)));

    Spans::after(ends, truth.bound(target))
}

pub(super) fn groups<'a>(truth: &'a Truth<'_>) -> Vec<Group<'a>> {
    // A partition can end an alert and open it again, so only the last message about it tells its end.
    let ends = truth.alerts().map(|(request, alert)| {
        let end = alert.end.map_or(NEVER, |_| request.at);
        ((request.sink, &alert.key), end)
    });
    let ends = BTreeMap::from_iter(ends);

    let mut groups = BTreeMap::new();
    for (request, alert) in truth.alerts().filter(|(_, alert)| alert.end.is_none()) {
        let group = groups.entry((request.sink, alert.group)).or_insert(Group {
            sink: request.sink,
            ring: request,
            members: Vec::new(),
        });

        let target = truth.env.target(&alert.name);
        let Some(target) = target.filter(|_| alert.alertname == TARGET_DOWN) else {
            continue;
        };
        let mut members = group.members.iter();
        if members.any(|member| member.alert.key == alert.key) {
            continue;
        }

        let (began, recovered) = match alert.state {
            State::Unchecked => (
                alert.began.min(request.at),
                truth.end_of_gap(target, request.node, request.at),
            ),
            _ => (
                truth.first_shown(target, request.at),
                truth.end_of_outage(target, request.at),
            ),
        };
        let closed = ends[&(request.sink, &alert.key)];

        let mut member = Member {
            target,
            alert,
            from: request.at,
            began,
            sender: request.node,
            recovered: recovered.min(closed),
            closed,
            is_first: std::ptr::eq(group.ring, request),
        };
        member.is_first = member.is_first || member.was_split_off(truth, group.ring);
        group.members.push(member);
    }

    groups.into_values().collect()
}
