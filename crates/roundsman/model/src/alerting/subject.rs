//! Subjects of alerts (targets and nodes) and their current incidents.
//!
//! An incident is identified by its kind and start time, so it has the same key whichever node sends it.

use std::sync::Arc;

use base::zone::node_of_zone;
use base::{Duration, Wall};

use super::course::RecentOutages;
use super::flapping::{Flapping, LASTING};
use super::kind::{Fault, Kind};
use super::reason::AlertReason;
use super::warning::{FLAPS_FOR, Warning, flaps};
use crate::definition::{Definition, Locations, ProbeKinds, Zones};
use crate::detail::Detail;
use crate::outcome::{Phase, Reason};
use crate::status::{Onset, State, Status, Transition};

/// A *subject* is what an alert is about: a target, a node, or all nodes of a zone. It carries its open
/// [`Incident`]s, and the facts that decide who is notified of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The target's name, or the node's.
    pub name: Arc<str>,
    pub title: Option<Arc<str>>,
    pub is_node: bool,
    /// Whether the subject stands for all nodes of the zone `name`. If so, `is_node` is set too.
    pub is_zone: bool,
    /// Whether `state` is the overall state of a target that is checked from several zones. If so, `detail`
    /// lists the state in each zone.
    pub is_overall: bool,
    /// Whether no node can check the target. If so, `reason` and `detail` give the cause.
    pub is_unchecked: bool,
    /// Whether the target sends heartbeats.
    pub is_job: bool,
    /// Whether the job has missed a heartbeat, and one without credentials would have been refused. The agent
    /// sets this when it sends a message, because only it knows who may read.
    pub lacks_token: bool,
    /// Whether the alert waits for a check: of a dependency, or of the target after a silence has ended or a
    /// dependency has recovered.
    pub awaits_check: bool,
    /// The latest end of a suppression or of a shared ring that the outage has outlasted, or is being checked
    /// for. See [`Status::resumed`].
    pub outlasted_end: Option<Wall>,
    /// When and where the last outage or gap began.
    pub onset: Option<Onset>,
    /// The zones that the target's `from` lists.
    pub zones: Option<Zones>,
    pub group: Option<Arc<str>>,
    pub labels: Box<[(Arc<str>, Arc<str>)]>,
    pub notify: Box<[Arc<str>]>,
    /// The targets whose outage suppresses this one's alerts.
    pub depends_on: Box<[Arc<str>]>,
    /// The names and titles of those dependencies that have a title.
    pub dependency_titles: Box<[(Arc<str>, Arc<str>)]>,
    /// The address of the target's probe, with variables unexpanded.
    pub address: Arc<str>,
    pub state: State,
    pub since: Wall,
    /// The description of `typed_reason`, which messages show; empty while the subject is up.
    pub reason: Arc<str>,
    /// Why the subject fails, for the rules that depend on it.
    pub typed_reason: AlertReason,
    /// Values that explain the failure.
    pub detail: Option<Arc<str>>,
    /// The target's latency and its `warn.latency`, while the target is too slow.
    pub slow: Option<(Duration, Duration)>,
    /// What an expiry warning is about: the registered domain, or a certificate's subject and host.
    pub asset_name: Option<Arc<str>>,
    /// The cause of a container's last crash, while it has that warning.
    pub crash_cause: Option<Arc<str>>,
    /// The open incidents, worst first.
    pub incidents: Box<[Incident]>,
    /// The recent outages, including those that have ended.
    pub outages: RecentOutages,
    /// The time between two checks.
    pub interval: Duration,
    /// The time within which a check notices that the target has failed: the interval, plus the timeout, plus
    /// 1 s. Targets that fail at the same moment therefore all have a failed check within this time.
    pub falls_in: Duration,
    /// The longest time from the target's failure until all nodes show it as down.
    pub down_within: Duration,
    /// How long the target takes to be marked as up once it is reachable again.
    pub rises_in: Duration,
    /// The times at which the target went down; empty unless it is flapping.
    pub downs: Box<[Wall]>,
    /// When to look at a flapping target again. It stops flapping then, unless its state changes first.
    pub look_at: Option<Wall>,
    /// See [`Status::flapping`].
    pub flapping: Option<Flapping>,
    /// Until when the current outage continues the alert about the flapping; `None` if it has its own.
    pub continues_until: Option<Wall>,
    pub is_gone: bool,
}

/// An *incident* is one problem of one [`Subject`], such as an outage or a warning, from its start to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    pub kind: Kind,
    /// When the incident began. For an expiring certificate or domain, this is the expiry time.
    pub began: Wall,
    /// The severity. An increase is sent as a new message.
    pub level: u8,
    /// The time that separates this incident from the previous one of its kind. A stored notification with a
    /// start time before `floor` is about the previous incident.
    pub floor: Wall,
}

impl Incident {
    /// Creates the incident for a warning. `floor` is set to the earliest possible time, so that all stored
    /// notifications of this kind belong to the incident until it ends, even if `began` is corrected.
    pub const fn warning(kind: Kind, began: Wall) -> Self {
        Self {
            kind,
            began,
            level: 1,
            floor: Wall(i64::MIN),
        }
    }
}

/// The [`Incident::level`] of an undecided outage. Sinks get neither an alert nor a recovery for it yet.
pub const PENDING: u8 = 0;
/// The level of an unconfirmed outage.
pub const UNCERTAIN: u8 = 1;
/// The level of a confirmed outage.
pub const CERTAIN: u8 = 2;

impl Subject {
    /// Whether the target's host did not respond at all.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        // A lost ping has the same reason as a slow application, so only its detail distinguishes it.
        let first_line = self.detail.as_deref().and_then(|it| it.lines().next());
        let has_lost_all = matches!(
            first_line.map(Detail::parse),
            Some(Detail::LostPackets { lost, sent, .. }) if lost == sent
        );
        self.fails_with(Reason::Unreachable)
            || self.fails_with(Reason::Timeout(Phase::Connect))
            || has_lost_all && self.fails_with(Reason::Timeout(Phase::Processing))
    }

    /// Whether `reason` is why the subject is down or cannot be checked.
    #[must_use]
    pub fn fails_with(&self, reason: Reason) -> bool {
        self.typed_reason == AlertReason::Status(reason)
    }

    /// Creates the subject for a target. `warnings` are the warnings that the target's owner has found.
    pub fn of(
        (definition, status): (&Definition, &Status),
        warnings: &[Warning],
        now: Wall,
        probes: ProbeKinds,
    ) -> Self {
        let alerting = definition.alerting.as_deref();
        let mut incidents: Vec<Incident> = outage(status).into_iter().collect();

        // A permanent gap interrupts an outage without a recovery, so the earlier alert continues.
        let interrupts = |t: &Transition| {
            (t.from, t.to, t.reason) == (State::Down, State::Unknown, Reason::None)
        };
        if let Some(outage) = incidents.first_mut()
            && !definition.probe.is_push()
            && status.recent.iter().any(interrupts)
        {
            outage.floor = outage.floor.min(status.last_recovery());
        }

        let downs = flaps(&status.recent, now).unwrap_or_default();
        let flaps = downs.first().copied();
        let is_checked = status.state != State::Paused;
        if let Some(began) = flaps.filter(|_| is_checked) {
            incidents.push(Incident::warning(Kind::Flapping, began));
        }
        if is_checked {
            incidents.extend(warnings.iter().map(Warning::incident));
        }

        let last = status.recent.iter().rfind(|change| !change.is_crash());
        let last = last.map_or(status.since, |last| last.at);
        let rises = definition.interval * u32::from(definition.rule.rise);
        let zones = match &definition.from {
            Some(Locations::Only(zones) | Locations::Each(Some(zones), _)) => {
                Some(Arc::clone(zones))
            }
            Some(Locations::Each(None, _)) | None => None,
        };
        let lasts_from = status.flapping.map(|it| after(it.changed_at, LASTING));

        Self {
            name: Arc::clone(&definition.name),
            title: definition.title.clone(),
            is_node: false,
            is_zone: false,
            is_overall: definition.is_overall(),
            is_unchecked: status.reason == Reason::NoLiveNode,
            is_job: definition.probe.is_push(),
            lacks_token: false,
            awaits_check: false,
            outlasted_end: status.resumed.outlasted_end(),
            onset: status.onset,
            zones,
            group: definition.group.clone(),
            labels: definition.labels.clone(),
            notify: definition.notify().into(),
            depends_on: alerting.map_or_else(Box::default, |a| a.depends_on.clone()),
            dependency_titles: Box::default(),
            address: (probes.address)(&definition.probe).into(),
            state: status.state,
            since: status.since,
            reason: match status.reason {
                Reason::None => "".into(),
                reason => reason.description().into(),
            },
            typed_reason: AlertReason::Status(status.reason),
            detail: status.detail.as_ref().map(crate::Private::for_sink),
            slow: warnings.iter().find_map(|warning| match *warning {
                Warning::Slow(_, took, most) => Some((took, most)),
                _ => None,
            }),
            asset_name: warnings.iter().find_map(Warning::asset_name).cloned(),
            crash_cause: warnings
                .iter()
                .find_map(Warning::crash_cause)
                .map(Arc::from),
            incidents: incidents.into(),
            outages: RecentOutages::of(status),
            interval: definition.interval,
            falls_in: definition.interval + definition.timeout + Duration::from_secs(1),
            down_within: definition.detection_time()
                + definition.timeout * 2
                + Duration::from_secs(2),
            rises_in: rises + definition.timeout + Duration::from_secs(1),
            downs: downs.into(),
            look_at: flaps.map(|_| after(last, FLAPS_FOR)),
            flapping: status.flapping,
            continues_until: lasts_from.filter(|at| status.is_outage() && now < *at),
            is_gone: false,
        }
    }

    /// What messages call the subject.
    #[must_use]
    pub fn title(&self) -> &str {
        self.title.as_deref().unwrap_or(&self.name)
    }

    /// The host in the probe's address, which is a URL or `host:port`.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        let address = &*self.address;
        let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
        let rest = rest.split(['/', '?']).next()?;
        let rest = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
        let host = match rest.strip_prefix('[') {
            Some(v6) => v6.split_once(']')?.0,
            None => rest.rsplit_once(':').map_or(rest, |(host, _)| host),
        };
        (!host.is_empty() && !host.contains('$')).then_some(host)
    }

    /// The earliest start of an alert or acknowledgement that applies to `incident`. The short outages of a
    /// flapping target share both.
    #[must_use]
    pub fn floor(&self, incident: &Incident) -> Wall {
        let continues = incident.kind == Kind::Outage && self.continues_until.is_some();
        match self.flapping {
            Some(flapping) if continues => flapping.floor.min(incident.floor),
            _ => incident.floor,
        }
    }

    /// Adds an outage for a target that no node has been able to check since `began`. Also makes the target
    /// depend on `zones`, so that a sink gets one alert for a lost zone or node instead of one per target.
    pub fn unchecked(
        self,
        began: Wall,
        floor: Wall,
        reason: AlertReason,
        detail: Option<Arc<str>>,
        zones: &[Arc<str>],
    ) -> Self {
        let outage = Incident {
            kind: Kind::Outage,
            began: began.max(floor),
            level: UNCERTAIN,
            floor,
        };
        let zones = zones.iter().map(|zone| match node_of_zone(zone) {
            Some(node) => node_id(node),
            None => node_id(&zone_as_node(zone)),
        });
        Self {
            is_unchecked: true,
            is_overall: false,
            state: State::Unknown,
            since: outage.began,
            reason: reason.description().into(),
            typed_reason: reason,
            detail,
            depends_on: self.depends_on.into_iter().chain(zones).collect(),
            incidents: [outage].into_iter().chain(self.incidents).collect(),
            ..self
        }
    }

    /// Keeps the outage that started at `began` open, for a target that is checked from several zones. Call
    /// this while some zone still sees the target as down, and no zone has seen the target recover.
    pub fn still_down(self, began: Wall, reason: Reason) -> Self {
        let outage = Incident {
            level: PENDING,
            ..Incident::warning(Kind::Outage, began)
        };
        Self {
            state: State::Down,
            since: began,
            reason: reason.description().into(),
            typed_reason: AlertReason::Status(reason),
            incidents: [outage].into_iter().chain(self.incidents).collect(),
            ..self
        }
    }

    /// Sets the level of this subject's outage to [`PENDING`].
    pub fn pending(mut self) -> Self {
        let outages = self
            .incidents
            .iter_mut()
            .filter(|it| it.kind == Kind::Outage);
        outages.for_each(|outage| outage.level = PENDING);
        self
    }

    /// Makes the outage a part of those that began `since`, so that a sink gets no recovery in between.
    pub fn including(mut self, since: Option<Wall>) -> Self {
        let mut incidents = self.incidents.iter_mut();
        if let Some(outage) = incidents.find(|it| it.kind == Kind::Outage) {
            outage.floor = since.map_or(outage.floor, |since| since.min(outage.floor));
        }
        self
    }

    /// Moves the start of the outage back to `began`, the start of a preceding gap in which no node could
    /// check the target. The gap and the downtime then form one outage, so a sink's delay
    /// ([`Sink::after`](super::Sink::after)) does not restart.
    pub fn continuing(mut self, began: Option<Wall>) -> Self {
        for outage in self
            .incidents
            .iter_mut()
            .filter(|it| it.kind == Kind::Outage)
        {
            let began = began.filter(|it| (outage.floor..outage.began).contains(it));
            outage.began = began.unwrap_or(outage.began);
        }
        self
    }

    /// Whether the target cannot be checked because this node has lost the path to it.
    pub const fn lacks_uplink(&self) -> bool {
        self.is_unchecked && self.typed_reason.is_lost_path()
    }

    /// What messages call the targets that this subject depends on, without nodes and zones.
    pub fn dependencies(&self) -> impl Iterator<Item = &Arc<str>> {
        self.depends_on
            .iter()
            .filter(|id| !is_node(id))
            .map(|name| {
                let titled = self.dependency_titles.iter().find(|it| it.0 == *name);
                titled.map_or(name, |it| &it.1)
            })
    }

    /// Creates the subject for a node that has been missing since `since`.
    pub fn lost_node(name: &Arc<str>, since: Wall, why: &str) -> Self {
        let incident = Incident {
            kind: Kind::Outage,
            began: since,
            level: CERTAIN,
            floor: Wall(i64::MIN),
        };
        let zone = name.strip_prefix(ZONE);
        let reason: Arc<str> = why.into();
        Self {
            name: zone.unwrap_or(name).into(),
            title: None,
            is_node: true,
            is_zone: zone.is_some(),
            is_overall: false,
            is_unchecked: false,
            is_job: false,
            lacks_token: false,
            awaits_check: false,
            outlasted_end: None,
            onset: None,
            zones: None,
            group: None,
            labels: Box::default(),
            notify: Box::default(),
            depends_on: Box::default(),
            dependency_titles: Box::default(),
            address: "".into(),
            state: State::Down,
            since,
            reason: Arc::clone(&reason),
            typed_reason: AlertReason::Other(reason),
            detail: None,
            slow: None,
            asset_name: None,
            crash_cause: None,
            incidents: [incident].into(),
            outages: RecentOutages::default(),
            interval: Duration::ZERO,
            falls_in: Duration::ZERO,
            down_within: Duration::ZERO,
            rises_in: Duration::ZERO,
            downs: Box::default(),
            look_at: None,
            flapping: None,
            continues_until: None,
            is_gone: false,
        }
    }

    /// Creates the subject for a node that is no longer missing.
    pub fn returned_node(name: &Arc<str>, now: Wall) -> Self {
        Self {
            state: State::Up,
            incidents: Box::default(),
            ..Self::lost_node(name, now, "")
        }
    }

    /// Creates the subject for a made-up target, which is used to test sinks.
    #[must_use]
    pub fn example(name: &str, state: State, reason: &str) -> Self {
        Self {
            is_node: false,
            state,
            ..Self::lost_node(&name.into(), Wall(60_000), reason)
        }
    }

    /// Marks this subject as deleted, which ends its incidents.
    pub fn gone(self, now: Wall) -> Self {
        Self {
            incidents: Box::default(),
            since: now,
            look_at: None,
            flapping: None,
            is_gone: true,
            ..self
        }
    }

    /// A placeholder for subject `id`, which was deleted but still has a notification in the store.
    pub fn forgotten(id: &Arc<str>, now: Wall) -> Self {
        if let Some(node) = node_of_fault(id) {
            return Self::returned_node(&node.into(), now);
        }
        let node = id.strip_prefix('\u{1}');
        let subject = Self::lost_node(&node.map_or_else(|| Arc::clone(id), Arc::from), now, "");
        Self {
            is_node: node.is_some(),
            ..subject.gone(now)
        }
    }

    #[must_use]
    pub fn incident(&self, kind: Kind) -> Option<&Incident> {
        self.incidents.iter().find(|incident| incident.kind == kind)
    }
}

/// Returns a node's subject id. It starts with a control character, so it cannot equal a target's name.
pub fn node_id(name: &str) -> Arc<str> {
    format!("\u{1}{name}").into()
}

const ZONE: char = '\u{2}';
const FAULT: char = '\u{3}';

/// The subject id of a node's fault.
pub fn fault_id(node: &str, fault: Fault) -> Arc<str> {
    format!("{FAULT}{node}/{}", Kind::Fault(fault).name()).into()
}

/// The node of a fault's subject id; `None` for any other id.
pub fn node_of_fault(id: &str) -> Option<&str> {
    Some(id.strip_prefix(FAULT)?.rsplit_once('/')?.0)
}

/// Encodes a zone's name as a node name, so that one alert can stand for all nodes of the zone.
pub fn zone_as_node(zone: &str) -> Arc<str> {
    format!("{ZONE}{zone}").into()
}

pub fn node_as_zone(name: &str) -> Option<&str> {
    name.strip_prefix(ZONE)
}

/// Whether a subject id is that of a node or a zone.
pub fn is_node(id: &str) -> bool {
    id.starts_with('\u{1}')
}

pub fn after(at: Wall, span: Duration) -> Wall {
    Wall(at.0.saturating_add(i64::try_from(span.as_millis()).unwrap_or(i64::MAX)))
}

/// Two nodes may write a target's first status at the same moment. The two statuses count as one outage if
/// the nodes' clocks differ by at most this many milliseconds.
const TOGETHER: i64 = 10 * 60_000;

/// The current outage, if any. It spans all consecutive `down` and unconfirmed statuses.
pub fn outage(status: &Status) -> Option<Incident> {
    let is_out = |t: &Transition| match t.to {
        State::Down => true,
        State::Unknown => t.reason != Reason::None,
        State::Up | State::Paused => false,
    };

    let recent = &status.recent;
    let began = recent
        .iter()
        .rposition(|t| !is_out(t))
        .map_or(0, |at| at + 1);
    let first = recent.get(began)?;

    // The last change to `up` or `paused` separates this outage from the previous one. Skip changes to
    // `unknown`: they may mark a gap in which no node could check the target, and this outage continues the
    // incident that was opened for that gap.
    let well = recent[..began].iter().rfind(|t| t.to != State::Unknown);
    let floor = match well {
        Some(well) => well.at,
        // The outage began with the target's first status. Another node may have written that status too,
        // with an earlier clock, so leave a margin.
        None if first.number == 1 => Wall(first.at.0.saturating_sub(TOGETHER)),
        // `recent` no longer reaches back to when the target was last up or paused. Treat every stored
        // notification as part of this outage.
        None => Wall(i64::MIN),
    };

    Some(Incident {
        kind: Kind::Outage,
        // If the clock was set back, `first.at` can be earlier than `floor`.
        began: first.at.max(floor),
        level: match status.state {
            State::Down => CERTAIN,
            State::Unknown | State::Up | State::Paused => UNCERTAIN,
        },
        floor,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(steps: &[(State, i64, Reason)]) -> Status {
        let fresh = Status::new(Wall(0));
        steps.iter().fold(fresh, |status, &(to, at, reason)| {
            status.changed(to, Wall(at), reason, None, 0)
        })
    }

    #[test]
    fn an_outage_begins_at_the_first_failing_transition_after_the_target_was_last_up() {
        let up = State::Up;
        let down = State::Down;
        let unknown = State::Unknown;
        let refused = Reason::Refused;
        let status = |steps: &[_]| outage(&status(steps));
        assert_eq!(status(&[]), None);
        assert_eq!(status(&[(up, 5, Reason::None)]), None);
        assert_eq!(status(&[(unknown, 5, Reason::None)]), None, "resumed");
        let steps = [
            (up, 5, Reason::None),
            (unknown, 7, Reason::Unconfirmed),
            (down, 9, refused),
        ];
        let found = status(&steps).unwrap();
        assert_eq!((found.began, found.floor), (Wall(7), Wall(5)));
        assert_eq!(found.level, CERTAIN);
        assert_eq!(status(&steps[..2]).unwrap().level, UNCERTAIN);
        // The clock was set back between the two transitions.
        let found = status(&[(up, 9_000, Reason::None), (down, 20, refused)]).unwrap();
        assert_eq!((found.began, found.floor), (Wall(9_000), Wall(9_000)));
        // The target was never up. Several nodes may have written its first status, so `floor` has a margin.
        let found = status(&[(down, 9 + TOGETHER, refused)]).unwrap();
        assert_eq!((found.began, found.floor), (Wall(9 + TOGETHER), Wall(9)));
    }
}
