//! The ground truth of a run: which nodes ran and were connected, and what each could observe.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};

use crate::environment::{Effect, Environment, Path};
use crate::record::{NodeRecord, Probe, Record, Response};
use crate::scenario::{Action, DownIf, Names, Subject, Target};
use crate::spans::{NEVER, Series, Spans};

pub(super) const SECOND: Duration = Duration::from_secs(1);
const OUTAGES: [Action; 4] = [Action::Drop, Action::Refuse, Action::Hang, Action::Error];
/// Faults that only make some packets between nodes late or lost.
const LOSSY: [Action; 3] = [Action::Lose, Action::Delay, Action::Duplicate];
/// Faults for which the manual states no time limit below the general alert deadline.
const ROUGH: [Action; 7] = [
    Action::Congest,
    Action::NoDns,
    Action::Starve,
    Action::SlowDisk,
    Action::NoDescriptors,
    Action::Overload,
    Action::Cut,
];
/// The bytes of a target's definition, apart from its URL's path.
const TARGET_BYTES: u64 = 128;
/// Each node may be sent this multiple of the changed bytes.
pub(super) const AMPLIFICATION: u64 = 4;

/// The time from the start of an outage until every node must show it.
pub(crate) fn verdict_time(target: &Target) -> Duration {
    target.interval * u32::from(target.fall) + target.timeout * 2 + SECOND * 2
}

/// The time from the end of an outage until every node must show the target as up.
pub(crate) fn recovery_time(target: &Target) -> Duration {
    target.interval * (u32::from(target.rise) + 1) + target.timeout * 2 + SECOND * 2
}

/// The age at which the manual calls a result stale.
pub(super) fn stale_age(target: &Target) -> Duration {
    target.interval * 2 + target.timeout + SECOND * 5
}

/// Which nodes run and are connected, during a period in which that does not change.
#[derive(Debug)]
pub(crate) struct Moment {
    from: Time,
    /// For each node, its side of a partition, identified by the lowest node index on that side; `None` if
    /// the node does not run.
    pub(crate) sides: Vec<Option<usize>>,
}

impl Moment {
    /// The running nodes.
    pub(crate) fn running(&self) -> impl Iterator<Item = usize> + Clone {
        (0..self.sides.len()).filter(|&node| self.sides[node].is_some())
    }

    /// The nodes that `node` is connected with, including itself; none if it does not run.
    pub(super) fn side(&self, node: usize) -> impl Iterator<Item = usize> + Clone {
        self.running()
            .filter(move |&other| self.sides[other] == self.sides[node])
    }

    pub(super) fn connects(&self, a: usize, b: usize) -> bool {
        self.sides[a].is_some() && self.sides[a] == self.sides[b]
    }
}

/// What a node's probe of a target may find.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sight {
    pub(super) can_pass: bool,
    /// The target really fails. A failure that the node's own uplink causes does not count.
    pub(super) can_fail: bool,
    /// The node has a working path, so exactly one of `can_pass` and `can_fail` is set.
    pub(super) is_clear: bool,
}

/// The state of a target according to the combined checks of a group of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Up,
    /// The target fails from some zones, but from too few for its `down_if`.
    Partial,
    Down,
    /// None of the nodes is in the target's zones.
    Unchecked,
    /// The nodes disagree, or one of them has no working path. The manual defines no state for this.
    Undefined,
}

/// What really happened in a run, derived from its scenario and its record.
#[derive(Debug)]
pub(crate) struct Truth<'a> {
    pub(crate) env: &'a Environment,
    pub(crate) record: &'a Record,
    moments: Vec<Moment>,
    /// For each node, when its process exists and is not suspended.
    pub(crate) runs: Vec<Spans>,
    /// The instants at which a process or an infrastructure fault began or ended.
    pub(crate) changes: Vec<Time>,
    /// When some infrastructure fault is in effect, or some member does not run.
    pub(crate) disturbed: Spans,
    /// When one of the [`LOSSY`] faults is in effect.
    pub(super) lossy: Spans,
    /// When one of the [`ROUGH`] faults is in effect.
    pub(super) rough: Spans,
    /// When all running nodes are connected.
    pub(crate) united: Spans,
    /// When all members run and are connected over good links.
    pub(super) whole: Spans,
    /// For each job, when it may be reported as down, and when it must be.
    late: BTreeMap<usize, [Spans; 2]>,
}

impl<'a> Truth<'a> {
    pub(crate) fn new(env: &'a Environment, record: &'a Record) -> Self {
        let runs =
            |(node, it): (usize, &NodeRecord)| it.uptimes() - &spans(env, Action::Stall, node);
        let is_change = |action: Action| {
            action.is_infrastructure_fault() || matches!(action, Action::Drain | Action::Forget)
        };
        let faults = env.effects.iter().filter(|it| is_change(it.step.action));
        let boots = record.nodes.iter().flat_map(|it| &it.boots);
        let changes = faults
            .map(|it| [it.from, it.until])
            .chain(boots.map(|it| [it.from, it.until]));
        let mut changes: Vec<Time> = changes.flatten().chain([Time::ZERO]).collect();
        changes.retain(|at| *at <= env.end());
        changes.sort_unstable();
        changes.dedup();
        let mut truth = Self {
            runs: record.nodes.iter().enumerate().map(runs).collect(),
            env,
            record,
            changes,
            moments: Vec::new(),
            disturbed: Spans::default(),
            lossy: Spans::default(),
            rough: Spans::default(),
            united: Spans::default(),
            whole: Spans::default(),
            late: BTreeMap::new(),
        };
        truth.moments = truth.changes.iter().map(|&at| truth.snapshot(at)).collect();
        truth.classify();
        let jobs = (0..env.targets.len()).filter(|&it| env.original(it).is_job());
        truth.late = jobs.map(|job| (job, truth.lateness(job))).collect();
        truth
    }

    fn classify(&mut self) {
        let is_absent = |moment: &Moment, at| self.members(at).any(|it| moment.sides[it].is_none());
        let absent = self.when(None, is_absent);
        let lasts = |it: Action| !matches!(it, Action::Ahead | Action::Behind | Action::Filter);
        let faults = self.during(|it| it.is_infrastructure_fault() && lasts(it));
        // A slow disk is still busy for a while after the fault.
        let rough = self.env.effects_of(&ROUGH);
        let rough = rough
            .map(|it| (it.from, it.until + it.step.delay * 2))
            .collect();
        let united = self.when(None, |moment, _| {
            let first = moment.running().next();
            first.is_some_and(|first| moment.running().all(|it| moment.connects(first, it)))
        });
        (self.lossy, self.rough) = (self.during(|it| LOSSY.contains(&it)), rough);
        self.whole = united.clone() - &absent - &self.lossy - &self.rough;
        self.disturbed = faults | &absent | &self.rough;
        self.united = united;
    }

    /// Groups the running nodes into sides. The nodes of one side can exchange messages, directly or through
    /// other nodes.
    fn snapshot(&self, at: Time) -> Moment {
        let (env, nodes) = (self.env, 0..self.runs.len());
        let is_peer = |node: usize| {
            self.record.nodes[node]
                .boot(at)
                .is_some_and(|it| !it.is_standalone)
        };
        let is_dialable = |node: usize| env.access(env.nodes[node].1, at).is_dialable();
        let talk = |a: usize, b: usize| {
            let can_dial = env.nodes[a].1 == env.nodes[b].1 || is_dialable(a) || is_dialable(b);
            can_dial && is_peer(a) && is_peer(b) && env.is_open(a, b, at) && env.is_open(b, a, at)
        };
        let mut sides = vec![None; nodes.len()];
        for first in nodes.clone() {
            let mut reached = vec![first];
            while let Some(node) = reached.pop() {
                if sides[node].is_none() && self.runs[node].contains(at) {
                    sides[node] = Some(first);
                    reached.extend(
                        nodes
                            .clone()
                            .filter(|&it| sides[it].is_none() && talk(node, it)),
                    );
                }
            }
        }
        Moment { from: at, sides }
    }

    pub(crate) fn moment(&self, at: Time) -> &Moment {
        &self.moments[self.moments.partition_point(|it| it.from <= at) - 1]
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = (usize, &'a NodeRecord)> + Clone + use<'a> {
        self.record.nodes.iter().enumerate()
    }

    /// The nodes that have started at least once by `at`.
    pub(super) fn members(&self, at: Time) -> impl Iterator<Item = usize> + Clone + use<'a> {
        let has_run = move |it: &NodeRecord| it.boots.first().is_some_and(|it| it.from <= at);
        self.nodes()
            .filter(move |(_, it)| has_run(it))
            .map(|(node, _)| node)
    }

    /// Every target with each of its editions.
    pub(super) fn editions(&self) -> impl Iterator<Item = (usize, &'a Target)> + use<'a> {
        let env = self.env;
        (0..env.targets.len()).flat_map(|target| env.editions(target).map(move |it| (target, it)))
    }

    pub(super) fn name(&self, target: usize) -> &'a str {
        &self.env.targets[target].name
    }

    pub(super) fn node_name(&self, node: usize) -> &'a str {
        &self.env.nodes[node].0.name
    }

    pub(super) fn sink_name(&self, sink: usize) -> &'a str {
        &self.env.scenario.sinks[sink].name
    }

    /// Whether a node runs a release without zones and fallback routes at `at`.
    pub(super) fn is_older(&self, node: usize, at: Time) -> bool {
        let boot = self.record.nodes[node].boot(at);
        boot.is_some_and(|it| it.is_older)
    }

    pub(super) fn zone(&self, node: usize) -> &'a str {
        &self.env.nodes[node].0.zone
    }

    /// When any step of the selected kinds is in effect.
    pub(super) fn during(&self, selects: impl Fn(Action) -> bool) -> Spans {
        let effects = self.env.effects.iter().filter(|it| selects(it.step.action));
        effects.map(extent).collect()
    }

    /// When a step of this kind is in effect for one subject.
    pub(super) fn spans(&self, action: Action, index: usize) -> Spans {
        spans(self.env, action, index)
    }

    /// The instants at which anything about the nodes or about `subject` changes.
    fn instants(&self, subject: Option<(Subject, usize)>) -> Vec<Time> {
        let effects = subject
            .into_iter()
            .flat_map(|(kind, index)| self.env.effects_on(kind, index));
        let job = subject
            .filter(|it| it.0 == Subject::Target)
            .and_then(|it| self.late.get(&it.1));
        let late = job.into_iter().flatten().flat_map(Spans::iter);
        let own = effects
            .map(|it| (it.from, it.until))
            .chain(late)
            .flat_map(<[Time; 2]>::from);
        let mut instants: Vec<Time> = self.changes.iter().copied().chain(own).collect();
        instants.sort_unstable();
        instants.dedup();
        instants
    }

    /// The times at which a condition about the nodes and `subject` holds.
    pub(crate) fn when(
        &self,
        subject: Option<(Subject, usize)>,
        holds: impl Fn(&Moment, Time) -> bool,
    ) -> Spans {
        let mut series = Series::default();
        for at in self.instants(subject) {
            series.set(at, holds(self.moment(at), at));
        }
        series.when(|holds| *holds)
    }

    /// When a target really fails for some node that may check it, whether or not that node runs.
    pub(super) fn failing(&self, target: usize) -> Spans {
        self.when(Some((Subject::Target, target)), |_, at| {
            let mut nodes = (0..self.runs.len()).filter(|&node| self.may_check(target, node, at));
            nodes.any(|node| self.sight(target, node, at).can_fail)
        })
    }

    pub(super) fn may_check(&self, target: usize, node: usize, at: Time) -> bool {
        let mut editions = self.env.editions(target);
        editions.any(|it| self.is_eligible(it, node, at))
    }

    /// When every running node sees a target pass.
    pub(super) fn healthy(&self, target: usize) -> Spans {
        self.when(Some((Subject::Target, target)), |moment, at| {
            let mut sights = moment.running().map(|node| self.sight(target, node, at));
            sights.all(|it| it.is_clear && !it.can_fail)
        })
    }

    /// When a node and its connected peers see a target pass, in all of the target's zones.
    pub(super) fn sees_pass(&self, node: usize, target: usize) -> Spans {
        let without_pass = self.env.editions(target).map(|edition| {
            let verdicts = self.verdicts(target, edition);
            verdicts[node].when(|it| *it != Some(Verdict::Up)) | &self.lacks_zone(node, edition)
        });
        without_pass.collect::<Spans>().complement() - &self.lacks_witness(node, target)
    }

    /// When a node may have no results from one of the zones of a target with `each`.
    pub(super) fn lacks_zone(&self, node: usize, edition: &Target) -> Spans {
        if edition.each.is_none() {
            return Spans::default();
        }
        let lacks = self.when(None, |moment, at| {
            let is_present = |zone| moment.side(node).any(|it| self.zone(it) == zone);
            let members = self.members(at).map(|it| self.zone(it));
            let mut zones = edition.from.iter().chain(members);
            zones.any(|it| (edition.from.is_empty() || edition.from.selects(it)) && !is_present(it))
        });
        lacks | &self.broken_links()
    }

    /// When two nodes run and can exchange messages, directly or through other nodes.
    pub(super) fn connected(&self, a: usize, b: usize) -> Spans {
        self.when(None, |moment, _| moment.connects(a, b))
    }

    /// When some node's wall clock is wrong.
    pub(super) fn wrong_clocks(&self) -> Spans {
        self.during(|it| matches!(it, Action::Ahead | Action::Behind))
    }

    /// When an operator ends a node's membership: by forgetting it, renaming it or making it standalone.
    pub(super) fn retirements(&self, node: usize) -> Spans {
        let steps = [Action::Forget, Action::Rename, Action::Standalone];
        Spans::from_iter(steps.map(|it| self.spans(it, node)))
    }

    /// When some nodes that count as connected may be unable to exchange messages.
    pub(super) fn broken_links(&self) -> Spans {
        self.during(|it| matches!(it, Action::Congest | Action::Cut))
    }

    /// When an operator added, removed or changed this target.
    pub(super) fn edits_of(&self, target: usize) -> Spans {
        self.edits_by(target, |edition| edition)
    }

    /// When an operator added or removed this target.
    pub(super) fn removals_of(&self, target: usize) -> Spans {
        self.edits_by(target, |_| 0)
    }

    /// When a step writes this target through the API, or writes a file after the target has differed between
    /// files. `version` maps an edition to the value that is compared.
    fn edits_by(&self, target: usize, version: fn(u32) -> u32) -> Spans {
        let env = self.env;
        let in_file = |(names, edition): (&Names, u32)| {
            let entry = env.edition(target, edition);
            let entry = entry.filter(|it| !it.api && names.selects(self.name(target)));
            entry.map(|it| version(it.edition))
        };
        let mut seen = BTreeSet::from_iter(env.nodes.iter().map(|it| in_file((&it.0.file, 0))));
        let is_edit = |it: &&Effect| match it.step.action {
            Action::Put | Action::Delete => it.on.binary_search(&target).is_ok(),
            Action::Reload | Action::Deploy => {
                seen.insert(in_file((&it.step.targets, it.step.edition)));
                seen.len() > 1
            }
            _ => false,
        };
        env.effects.iter().filter(is_edit).map(extent).collect()
    }

    pub(super) fn sight(&self, target: usize, node: usize, at: Time) -> Sight {
        let (env, site) = (self.env, self.env.targets[target].site);
        if let Some([may_be_late, is_late]) = self.late.get(&target) {
            let (can_fail, can_pass) = (may_be_late.contains(at), !is_late.contains(at));
            let has_path = env.path(site, env.nodes[node].1, at) == Path::CLEAR;
            let is_clear = can_fail != can_pass && has_path && self.united.contains(at);
            return Sight {
                can_pass,
                can_fail,
                is_clear,
            };
        }
        let is_broken = env.meets(&OUTAGES, target, node, at).is_some();
        let has_dns = !env.original(target).by_name || env.has_dns(node, at);
        // The resolver keeps the addresses that it has looked up since the process started.
        let boot = self.record.nodes[node].boot(at);
        let has_address = has_dns || boot.is_some_and(|it| env.has_dns(node, it.from));
        let path = env.path_to_target(node, target, at);
        let is_dark = env.is(Action::Blackout, site, at) || env.is(Action::Offline, site, at);
        let (can_pass, can_fail) = match path {
            Path::Open(_, loss) => (!is_broken && has_address, is_broken || loss > 0),
            Path::SourceOffline => (
                false,
                is_broken || is_dark || self.is_blip(target, node, at),
            ),
            Path::Unreachable => (false, true),
        };
        // A node with a bad uplink cannot know whether a timeout is caused by the uplink, even for a target
        // in its own site.
        let own_site = env.nodes[node].1;
        let is_ambiguous = !env.original(target).local
            && (env.is(Action::Offline, own_site, at) || env.is(Action::Congest, own_site, at))
            && (path == Path::Unreachable
                || env
                    .meets(&[Action::Drop, Action::Hang], target, node, at)
                    .is_some());
        let is_clear =
            has_dns && !is_ambiguous && (path == Path::CLEAR || path == Path::Unreachable);
        Sight {
            can_pass,
            can_fail,
            is_clear,
        }
    }

    /// Whether the uplink returns too early for a node to blame it for a lost check, so that a target with
    /// `fall: 1` may go down. The node tests its uplink one second into the check, or at the timeout if that
    /// is below 2 s. The test may start up to a second late.
    fn is_blip(&self, target: usize, node: usize, at: Time) -> bool {
        if self.env.editions(target).all(|it| it.fall > 1) {
            return false;
        }
        let offline = self.spans(Action::Offline, self.env.nodes[node].1);
        let (from, until) = offline.around(at).unwrap_or((Time::ZERO, NEVER));
        let is_lost = |it: &&Probe| {
            usize::from(it.node) == node
                && it.response == Response::Missing
                && (from..until).contains(&it.at)
        };
        let first = self.record.probes[target].iter().find(is_lost);
        let wait = |it: &Probe| {
            if it.took_ms >= 2_000 {
                1_000
            } else {
                it.took_ms
            }
        };
        first.is_some_and(|it| it.at + Duration::from_millis(wait(it).into()) + SECOND > until)
    }

    /// Whether the config lets a node check an edition of a target.
    pub(super) fn is_eligible(&self, edition: &Target, node: usize, at: Time) -> bool {
        let is_inside = edition.from.is_empty() || edition.from.selects(self.zone(node));
        !edition.is_restricted() || is_inside && !self.is_older(node, at)
    }

    /// The key of the group of nodes whose results count together: the node's zone for a target with `each`,
    /// and otherwise `""` for all nodes.
    pub(super) fn group(&self, edition: &Target, node: usize) -> &'a str {
        edition.each.map_or("", |_| self.zone(node))
    }

    fn verdict(
        &self,
        (target, edition): (usize, &Target),
        nodes: impl Iterator<Item = usize>,
        at: Time,
    ) -> Verdict {
        let mut fails = BTreeMap::new();
        for node in nodes.filter(|&node| self.is_eligible(edition, node, at)) {
            let sight = self.sight(target, node, at);
            let others = fails.insert(self.group(edition, node), sight.can_fail);
            if !sight.is_clear || others.is_some_and(|it| it != sight.can_fail) {
                return Verdict::Undefined;
            }
        }
        let (failing, zones) = (fails.values().filter(|it| **it).count(), fails.len());
        match edition.each {
            _ if zones == 0 => Verdict::Unchecked,
            _ if failing == 0 => Verdict::Up,
            Some(DownIf::Majority) if failing * 2 <= zones => Verdict::Partial,
            Some(DownIf::All) if failing < zones => Verdict::Partial,
            _ => Verdict::Down,
        }
    }

    /// For each node, the verdict of the node and its connected peers over time; `None` while the node does
    /// not run.
    pub(super) fn verdicts(&self, target: usize, edition: &Target) -> Vec<Series<Option<Verdict>>> {
        let mut all = vec![Series::default(); self.runs.len()];
        for at in self.instants(Some((Subject::Target, target))) {
            let (moment, mut by_side) = (self.moment(at), BTreeMap::new());
            for (series, side) in all.iter_mut().zip(&moment.sides) {
                let of = |&side: &usize| self.verdict((target, edition), moment.side(side), at);
                series.set(
                    at,
                    side.map(|side| *by_side.entry(side).or_insert_with_key(of)),
                );
            }
        }
        all
    }

    /// When a node lists this edition of a target, and no operator has paused it.
    pub(super) fn lists(&self, node: usize, target: usize, edition: &Target) -> Spans {
        let is_it = |shown| {
            self.env
                .edition(target, shown)
                .is_some_and(|it| it.edition == edition.edition)
        };
        let listed =
            self.record.nodes[node].shows(target, |it| !edition.paused && is_it(it.edition));
        listed - &self.spans(Action::Pause, target).recently(SECOND * 3)
    }

    /// The alert deadline (the time to a verdict plus 60 s) for the slowest edition of a target.
    pub(super) fn limit(&self, target: usize) -> Duration {
        let editions = self.env.editions(target);
        let slowest = editions
            .map(|it| verdict_time(it).max(recovery_time(it)))
            .max();
        slowest.unwrap_or_default() + SECOND * 60
    }

    /// How long the nodes may take to notice that one of them is gone: with good links, with bad
    /// ones, and without a majority that can confirm a suspicion.
    pub(crate) fn detection_times(&self) -> [Duration; 3] {
        let has_moves = self.env.effects_of(&[Action::Move]).next().is_some();
        let is_hard = self.runs.len() > 10 || has_moves;
        let seconds = if is_hard { [8, 14, 25] } else { [6, 10, 22] };
        seconds.map(|it| SECOND * it + self.distance() * 20 + self.transfer_time())
    }

    /// The longest one-way delay between two sites, with a relay if some site is behind NAT.
    pub(super) fn distance(&self) -> Duration {
        let sites = self.env.sites.iter();
        let hops = if sites.clone().all(|it| it.access.is_dialable()) {
            2
        } else {
            4
        };
        sites.map(|it| it.delay).max().unwrap_or_default() * hops
    }

    /// When packets between nodes can be lost or late, however rarely.
    pub(super) fn imperfect(&self) -> Spans {
        match self.env.sites.iter().any(|it| it.loss > 0) {
            true => Spans::since(Time::ZERO),
            false => self.lossy.clone(),
        }
    }

    /// When the nodes may still be adapting to the latest start, exit or fault.
    pub(crate) fn unsettled(&self) -> Spans {
        let [usual, lossy, lonely] = self.detection_times();
        let is_split = |moment: &Moment, at| {
            let members = self.members(at).count();
            moment
                .running()
                .any(|node| moment.side(node).count() * 2 <= members)
        };
        let (is_lonely, is_lossy) = (self.when(None, is_split), self.lossy.recently(SECOND * 30));
        let time = |at| match (is_lonely.contains(at), is_lossy.contains(at)) {
            (true, _) => lonely,
            (false, true) => lossy,
            (false, false) => usual,
        };
        let changes = self.changes.iter().map(|&at| (at, at + time(at)));
        changes.collect::<Spans>() | &self.rough.recently(lossy)
    }

    /// The time after the return of an uplink in which the nodes' connection tests may not have detected the
    /// return yet.
    pub(super) fn reconnecting(&self) -> Spans {
        let times = [
            (Action::Offline, SECOND * 12),
            (Action::Congest, SECOND * 22),
        ];
        let after = |(action, time)| {
            Spans::after(self.during(|it| it == action).iter().map(|it| it.1), time)
        };
        times.into_iter().map(after).collect()
    }

    /// The bytes of all definitions.
    pub(super) fn config_bytes(&self) -> u64 {
        let of = |it: &Target| u64::from(it.count.max(1)) * (TARGET_BYTES + u64::from(it.path));
        self.env.scenario.targets.iter().map(of).sum()
    }

    /// The time that the slowest link and the slowest node may need for all targets, in whole
    /// seconds. It is zero in all but large scenarios.
    pub(super) fn transfer_time(&self) -> Duration {
        // Each definition has a status of about the same size.
        let bits = self.config_bytes() * 2 * 8 * AMPLIFICATION * self.runs.len() as u64;
        let kbits = self
            .env
            .sites
            .iter()
            .map(|it| it.kbits)
            .filter(|it| *it > 0)
            .min();
        let slowness = self
            .env
            .scenario
            .nodes
            .iter()
            .map(|it| u64::from(it.slowness))
            .max();
        let work = self.env.targets.len() as u64 * slowness.unwrap_or(1) / 5_000;
        Duration::from_secs(kbits.map_or(0, |kbits| bits / kbits / 1_000) + work)
    }

    /// When a disk was replaced, or refused writes that a later exit may have lost.
    pub(super) fn data_losses(&self) -> Spans {
        let exits_after = |it: &Effect| {
            let mut boots = it.on.iter().flat_map(|&it| &self.record.nodes[it].boots);
            boots.any(|boot| (it.from..NEVER).contains(&boot.until))
        };
        let loses = |it: &&Effect| match it.step.action {
            Action::Wipe | Action::Restore => true,
            Action::FullDisk => exits_after(it),
            Action::SlowDisk => it.step.delay >= SECOND && exits_after(it),
            _ => false,
        };
        let losses = self.env.effects.iter().filter(loses);
        losses
            .map(|it| (it.from, extent(it).1 + it.step.delay))
            .collect()
    }

    /// Whether data written at `at` must still exist at the end of the run. It must if all members had time
    /// to copy it before each loss of a disk.
    pub(super) fn survives(&self, at: Time) -> bool {
        let losses = self.data_losses();
        let copied = (self.whole.clone() - &losses).held(SECOND * 10 + self.transfer_time());
        let mut since = at;
        let is_covered = |(from, until): (Time, Time)| {
            let earliest = std::mem::replace(&mut since, until) + SECOND * 10;
            let lost = self.env.effects_of(&DISK_FAULTS);
            let lost = lost.filter(|it| (from..until).contains(&it.from));
            let disks: usize = lost.map(|it| it.on.len()).sum();
            disks < self.members(from).count() && earliest < from && copied.meets(earliest, from)
        };
        losses.iter().filter(|it| it.1 > at).all(is_covered)
    }

    /// When no node has received a job's heartbeat for a whole period, and no process or fault began or ended
    /// in that period. The job then needs an alert even if a fault lasts, because it is either late or cannot
    /// be checked.
    pub(super) fn without_heartbeat(&self, job: usize, edition: &Target) -> Spans {
        if !edition.is_job() {
            return Spans::default();
        }
        let received = Spans::after(self.passes(job).chain(self.changes.clone()), SECOND);
        let resets = self.edits_of(job) | &self.spans(Action::Pause, job);
        (received | &resets)
            .complement()
            .held(edition.every + Target::GRACE)
    }

    /// When a job may be reported as down, and when it must be.
    fn lateness(&self, job: usize) -> [Spans; 2] {
        let (settings, runs) = (self.env.original(job), &self.record.runs[job]);
        let listings = self
            .nodes()
            .flat_map(|(_, it)| it.shows(job, |_| true).first());
        let created = listings.min().unwrap_or(NEVER);
        let first = if settings.cron {
            created - settings.every
        } else {
            created
        } - SECOND * 3;
        let next_success = |after| {
            runs.iter()
                .find(|it| it.1 && it.0 > after)
                .map_or(NEVER, |it| it.0)
        };
        let successes = runs.iter().filter(|it| it.1).map(|it| it.0);
        let failures = runs
            .iter()
            .filter(|it| !it.1)
            .map(|it| (it.0, next_success(it.0 - Duration::from_micros(1))));
        // A heartbeat within the grace period is punctual.
        let allowed = settings.every + Target::GRACE - SECOND * 3;
        let overdue = successes
            .clone()
            .map(|at| (at, at))
            .chain([(first, created)])
            .filter(|it| next_success(it.0).since(it.1) > allowed)
            .map(|it| (it.0 + settings.every, next_success(it.0)));
        let may_be_late = overdue
            .chain(failures.map(|it| (it.0, it.1 + Duration::from_millis(1))))
            .collect();
        // These steps start a new period, because a deadline is lost with its definition or its
        // disk.
        let resets = self.edits_of(job) | &self.spans(Action::Pause, job) | &self.data_losses();
        let offline = self.during(|it| it == Action::Offline);
        let unreachable = self.disturbed.recently(SECOND * 3) | &offline | &self.reconnecting();
        let late = |at: Time| {
            let (every, grace) = (settings.every, Target::GRACE);
            // The first heartbeat, and the first after a reset, may be sent at any time.
            let is_run = at != created;
            let lost_until = unreachable
                .around(at)
                .filter(|_| is_run)
                .map(|it| it.1.min(self.env.end()));
            let (mut from, mut has_rhythm) = (lost_until.unwrap_or(at), is_run);
            loop {
                let runs = from.since(at).as_micros() / every.as_micros() + 1;
                let due = at + every * runs as u32;
                let (sent, due) = if has_rhythm {
                    (due, due)
                } else {
                    (from, from + every)
                };
                // The heartbeat may have been sent while no node listened, so one more run is awaited.
                let missed = unreachable
                    .iter()
                    .filter(|it| it.0 <= due + grace && sent <= it.1);
                let reset = resets.iter().filter(|it| it.0 <= from + every + grace);
                let [missed, reset] = [missed.last(), reset.last()].map(|it| Some(it?.1));
                match missed.max(reset).filter(|until| *until > from) {
                    Some(until) if until < self.env.end() => {
                        has_rhythm &= reset.is_none_or(|it| it <= from);
                        from = until;
                    }
                    Some(_) => return (NEVER, NEVER),
                    None => return (from + every + grace, next_success(at)),
                }
            }
        };
        let is_late: Spans = successes.chain([created]).map(late).collect();
        // Nodes that have lost their data no longer know that a job was late, and wait for a whole period
        // again.
        let losses = self.data_losses();
        let losses = losses.iter().filter(|it| !self.survives(it.0 - SECOND));
        let forgotten = losses.map(|it| (it.0, it.1 + settings.every + Target::GRACE));
        [may_be_late, is_late - &forgotten.collect()]
    }
}

fn spans(env: &Environment, action: Action, index: usize) -> Spans {
    let effects = env
        .effects_on(action.subject(), index)
        .filter(|it| it.step.action == action);
    effects.map(extent).collect()
}

/// The start and the end of a step. An instant lasts a millisecond.
fn extent(effect: &Effect) -> (Time, Time) {
    (
        effect.from,
        effect.until.max(effect.from + Duration::from_millis(1)),
    )
}
