//! Checks the states, check times and uptime shown by the API and the public page (invariants B and D).

use std::collections::BTreeSet;

use base::{Duration, Time};

use super::alerts::JOB_HOLD;
use super::truth::{SECOND, Truth, Verdict, recovery_time, stale_age, streak_time, verdict_time};
use super::{Invariant, Violations, seconds};
use crate::record::{Event, NodeRecord, Probe, Response, State, Status};
use crate::scenario::{Action, Target};
use crate::spans::{NEVER, Spans};

/// The tolerance for the error of wall clocks plus the delay on a local network.
const CLOCK_ERROR: Duration = Duration::from_millis(60);

type Predicate = fn(&Status) -> bool;

impl Truth<'_> {
    /// The nodes whose concurrency limit is high enough to start all checks on time.
    fn nodes_with_capacity(&self) -> impl Iterator<Item = (usize, &NodeRecord)> {
        let nodes = self.nodes();
        nodes.filter(|it| self.env.nodes[it.0].0.concurrency >= 100)
    }

    pub(super) fn passes(&self, target: usize) -> impl Iterator<Item = Time> {
        let passed = self.record.probes[target]
            .iter()
            .filter(|it| it.response == Response::Good);
        passed.map(|it| it.at)
    }

    /// Returns the times when the nodes have the evidence to show a healthy target as up. A job needs a
    /// recent heartbeat that a node has received. For any other target, returns all times.
    pub(super) fn has_reported(&self, target: usize, edition: &Target) -> Spans {
        if !edition.is_job() {
            return Spans::since(Time::ZERO);
        }

        // If the receiving process exits within a second, it may never have acknowledged the heartbeat.
        // Ignore such a heartbeat.
        let is_received = |it: &&Probe| {
            let node = usize::from(it.node);
            let boot = self.record.nodes[node].boot(it.at);
            it.response == Response::Good
                && boot.is_some_and(|boot| self.runs[node].length(it.at, boot.until) >= SECOND)
        };
        let received = self.record.probes[target].iter().filter(is_received);

        // A job that is removed and defined again loses its heartbeats.
        let edits = self.removals_of(target);
        let losses = self.data_losses();
        let valid = |it: &Probe| {
            let lost = losses
                .iter()
                .find(|loss| loss.1 > it.at && !self.survives(it.at));
            let until = it.at + edition.every + Target::GRACE;
            let edit = edits.iter().find(|edit| edit.0 >= it.at);
            let ends = [lost, edit].into_iter().flatten().map(|it| it.0);
            (it.at, ends.chain(self.misdated(it)).fold(until, Time::min))
        };
        received.map(valid).collect()
    }

    /// Returns the starts of the processes that can date `heartbeat` only by a timestamp which looks too old.
    /// A node learns the true age by seeing the heartbeat arrive, and needs 2 s to store it by its own clock.
    fn misdated(&self, heartbeat: &Probe) -> Vec<Time> {
        let at = heartbeat.at;
        let receiver = usize::from(heartbeat.node);
        let mut starts = Vec::new();
        for (node, record) in self.nodes() {
            let ahead = self.spans(Action::Ahead, node);
            let behind = self.spans(Action::Behind, receiver).around(at);
            // For up to 15 s, a new process cannot distinguish new heartbeats from replicated old ones.
            for boot in record.boots.iter().filter(|it| at < it.from + SECOND * 15) {
                let changed = match (ahead.around(boot.from), behind) {
                    _ if node == receiver && boot.from <= at => continue,
                    (Some((from, _)), _) => from,
                    (None, Some((_, until))) if node == receiver && until <= boot.from => until,
                    (None, Some(_)) if node != receiver => at,
                    (None, _) => continue,
                };
                if self.runs[node].length(changed.max(at), boot.from) < SECOND * 2 {
                    starts.push(boot.from.max(at));
                }
            }
        }
        starts
    }

    /// Returns the times when a node that saw the target fail from only some zones no longer gets results
    /// from all zones. The node then lacks the evidence to tell whether the target is down everywhere.
    pub(super) fn lost_support(&self, node: usize, target: usize, edition: &Target) -> Spans {
        let verdicts = self.verdicts(target, edition);
        let partial = verdicts[node].when(|it| *it == Some(Verdict::Partial));
        let apart = self.lacks_results(node, target, edition);
        partial.recently(SECOND).extended_by(&apart) & &apart
    }

    /// Returns the times when a node may lack results for a target, because a zone is unreachable or a peer
    /// has no network path to the target.
    fn lacks_results(&self, node: usize, target: usize, edition: &Target) -> Spans {
        self.verdicts(target, edition)[node].when(|it| *it == Some(Verdict::Undefined))
            | &self.lacks_zone(node, edition)
    }

    /// Returns the times that may count as downtime: from a failure until the nodes can have seen the
    /// recovery.
    fn downtime(&self, target: usize) -> Spans {
        let sees = |(node, _)| self.sees_pass(node, target);
        let sees: Vec<Spans> = self.nodes().map(sees).collect();
        let without_pass = self.runs.iter().zip(&sees).map(|it| it.0.clone() - it.1);
        let blind = Spans::from_iter(sees.clone()).complement() | &without_pass.collect();
        let recovery = self.longest(target, recovery_time) + self.detection_times()[2];
        let failing = self.failing(target).recently(recovery);
        failing.extended_by(&(blind | &self.unsettled()).recently(recovery))
    }

    /// How long after a passed check the target may still be shown as up.
    fn validity(&self, target: usize) -> Duration {
        let of = |it: &Target| {
            let failing = streak_time(it, it.of.max(it.fall)) + it.timeout;
            let period = (it.every + Target::GRACE) * u32::from(it.is_job());
            stale_age(it) + failing + period
        };
        self.longest(target, of) + self.env.poll_period() + self.distance()
    }

    /// Returns when a `wipe` or `restore` step last left no node with its data, or zero if that never
    /// happened.
    fn last_total_loss(&self) -> Time {
        let wipes = |node| self.spans(Action::Wipe, node) | &self.spans(Action::Restore, node);
        let is_total = |at: &Time| {
            let is_lost =
                |node: usize| !self.runs[node].meets(Time::ZERO, *at) || wipes(node).contains(*at);
            (0..self.runs.len()).all(is_lost)
        };
        let losses = self.env.effects_of(&[Action::Wipe, Action::Restore]);
        let total = losses.map(|it| it.from).filter(is_total);
        total.max().unwrap_or_default()
    }

    /// Returns each state transition once, with the node that made it, which is the first node to show it.
    pub(crate) fn transitions(&self) -> Vec<(usize, Event)> {
        let events = self
            .nodes()
            .flat_map(|(node, it)| it.events.iter().map(move |event| (node, *event)));
        let mut events = Vec::from_iter(events);
        let mut seen = BTreeSet::new();
        events.sort_by_key(|it| it.1.at);
        events.retain(|(_, it)| seen.insert((it.target, it.number, it.stamp)));
        events
    }
}

pub(super) fn no_false_up(truth: &Truth<'_>, violations: &mut Violations) {
    for target in 0..truth.env.targets.len() {
        let validity = truth.validity(target);
        // A stalled node cannot know how long a heartbeat has waited in its socket.
        let is_job = truth.env.original(target).is_job();
        let heartbeats = truth.record.probes[target].iter();
        let heartbeats = heartbeats.filter(|it| is_job && it.response == Response::Good);
        let stall = |it: &Probe| truth.spans(Action::Stall, it.node.into()).around(it.at);
        let read = heartbeats.filter_map(stall).map(|it| it.1);
        let passed = Spans::after(truth.passes(target).chain(read), validity);

        // After a restart or a takeover, a failing target stays up until `fall` checks have failed. So add a
        // limited time after the first failure to `passed`, the times when the target may be shown as up.
        let failures = truth.record.probes[target].iter();
        let failures = failures.filter(|it| it.response != Response::Good);
        let stale = truth.longest(target, stale_age);
        let failing = Spans::after(failures.map(|it| it.at), stale) & &truth.any_runs();
        let passed =
            passed | &(failing.clone() - &failing.held(truth.limit(target).min(validity * 2)));

        let wrong = truth.nodes().filter_map(|(node, record)| {
            let shown = record.shows(target, |it| it.state == State::Up && !it.is_stale);
            // Ignore the first 100 ms after a stall, because a process that is short of CPU responds late.
            let responds = truth.runs[node].held(SECOND / 10);
            // A node that starts while its clock is slow cannot know the age of a stored heartbeat, and may
            // show the job as up for too long. Exclude those times (`undated`).
            let behind = truth.spans(Action::Behind, node);
            let boots = record.boots.iter().map(|it| it.from);
            let boots = boots.filter(|at| is_job && behind.contains(*at));
            let undated = Spans::after(boots, validity) & &behind.recently(SECOND * 2);
            Some((((shown & &responds) - &passed - &undated).first()?, node))
        });

        if let Some((at, node)) = wrong.min() {
            let message = format!(
                "{} is shown as up on {}, but no check has passed for {validity:?}",
                truth.name(target),
                truth.node_name(node)
            );
            let about = (Some(node), Some(target));
            violations.add(Invariant::NoFalseUp, at, about, message);
        }
    }
}

pub(super) fn uptime(truth: &Truth<'_>, violations: &mut Violations) {
    let end = truth.env.end();
    // Each clock fault makes the wall clock jump by `delay` twice: when the fault begins and when it ends.
    let jumps = |during: &Spans| -> Duration {
        let clocks = truth.env.effects_of(&[Action::Ahead, Action::Behind]);
        let jumps = clocks.flat_map(|it| [(it.from, it.step.delay), (it.until, it.step.delay)]);
        jumps
            .filter(|it| during.contains(it.0))
            .map(|it| it.1)
            .sum()
    };
    let clock_error = jumps(&Spans::since(Time::ZERO));

    for target in 0..truth.env.targets.len() {
        let Some((node, uptime)) = truth
            .nodes()
            .find_map(|(node, it)| Some((node, *it.uptime.get(&target)?)))
        else {
            continue;
        };

        let name = truth.name(target);
        let about = (Some(node), Some(target));
        let down = truth.downtime(target);
        let down = down.length(Time::ZERO, end) + jumps(&down);
        if uptime.down > down {
            let message = format!(
                "{name} has {:?} of downtime, but failed for at most {down:?}",
                uptime.down
            );
            violations.add(Invariant::NoFalseDowntime, end, about, message);
        }

        // A node has no history of the checks from before it lost its data, or of those made by a peer that
        // it has never reached. Judge the uptime from the first check that the node can know of.
        let wiped = truth.spans(Action::Wipe, node).iter().last().map(|it| it.1);
        let has_met = |it: &Probe| {
            let met = truth.connected(node, it.node.into());
            met.meets(it.at.max(wiped.unwrap_or_default()), end)
                && (usize::from(it.node) != node || Some(it.at) >= wiped)
        };
        // The manual expects no results before a target's first one.
        let known = truth.any_shows(target, |it| it.state != State::New);
        let since = truth.last_total_loss().max(known.first().unwrap_or(NEVER));
        let Some(first) = truth.record.probes[target]
            .iter()
            .find(|it| it.at >= since && has_met(it))
            .filter(|_| !truth.env.original(target).is_job())
        else {
            continue;
        };

        // Compute `unchecked`: the time since the first check that counts as neither up, down nor paused.
        let shown = truth.any_shows(target, |it| it.state == State::Paused);
        let is_removed = truth.removals_of(target).first().is_some();
        // If a pause expires while no node runs, the target counts as paused until a node starts.
        let stopped = truth.any_runs().complement();
        let excluded = shown.extended_by(&stopped) | &truth.spans(Action::Pause, target);
        let unchecked = end
            .since(first.at)
            .saturating_sub(uptime.up + uptime.down + excluded.length(first.at, end));

        // A crash loses the last minute of uptime history, although the target was checked then. That loss is
        // allowed, so limit `unchecked` to the time in which the target really had no results.
        let stale = truth.longest(target, stale_age);
        let outages = truth.nodes().map(|(node, it)| {
            it.shows(target, |it| it.state.is_outage() && !it.is_stale) & &truth.runs[node]
        });
        let outages: Spans = outages.collect();
        let verdict = verdict_time(truth.env.original(target));
        let outages = outages.iter().map(|it| (it.0 - verdict, it.1));
        let probes = truth.record.probes[target].iter();
        let results = probes.filter(|it| it.response != Response::Missing);
        let checked = Spans::after(results.map(|it| it.at), stale) | &outages.collect();
        let unchecked = unchecked.min((checked | &excluded).complement().length(first.at, end));

        if unchecked > stale + SECOND * 10 + clock_error && !uptime.is_partial && !is_removed {
            let message =
                format!("the uptime of {name} omits {unchecked:?}, but is not marked as partial");
            violations.add(Invariant::HonestUptime, end, about, message);
        }
    }
}

pub(super) fn no_false_stale(truth: &Truth<'_>, violations: &mut Violations) {
    let edits = Spans::after(edits(truth), SECOND * 3 + truth.transfer_time());
    let settled = truth.unsettled().complement() - &edits;
    for (target, edition) in truth.editions() {
        let verdicts = truth.verdicts(target, edition);
        let limit = recovery_time(edition)
            + stale_age(edition) * (1 + u32::from(edition.each.is_some()))
            + truth.distance() * 4
            + truth.transfer_time();

        let wrong = truth.nodes_with_capacity().filter_map(|(node, record)| {
            let passes = verdicts[node].when(|it| *it == Some(Verdict::Up))
                & &truth.has_reported(target, edition);
            let lossy = truth.on_way_of_results(node, target, |it| truth.lossy_link(it));
            let passes = passes - &truth.lacks_observer(node, target) - &lossy;
            let due = (passes & &truth.lists(node, target, edition) & &settled).held(limit);
            Some((
                (due & &record.shows(target, |it| it.is_stale)).first()?,
                node,
            ))
        });

        if let Some((at, node)) = wrong.min() {
            let name = truth.name(target);
            let on = truth.node_name(node);
            let message = format!("{name} passes, but is stale on {on}");
            let about = (Some(node), Some(target));
            violations.add(Invariant::NoFalseStale, at, about, message);
        }
    }
}

pub(super) fn timely_state(truth: &Truth<'_>, violations: &mut Violations) {
    let settled = (truth.unsettled() | &truth.reconnecting()).complement();
    let looks_lost = truth.looks_reset();
    let nodes = 0..truth.env.nodes.len();
    let looks_lost = Vec::from_iter(nodes.map(|it| truth.looks_isolated(it) | &looks_lost));
    let edits = Spans::after(edits(truth), SECOND * 3 + truth.transfer_time());

    for (target, edition) in truth.editions() {
        let verdicts = truth.verdicts(target, edition);
        let looks_offline = truth.looks_offline(target);
        let excused = edition.is_job().then(|| truth.windows(target));
        let excused = truth.until_next_run(target, &excused.unwrap_or_default());

        // If each zone checks the target, allow extra time: the overall state changes only once every zone
        // has a result or has become stale.
        let extra = if edition.each.is_some() {
            stale_age(edition)
        } else {
            Duration::ZERO
        } + truth.distance() * 4
            + truth.transfer_time();
        let [down, up] = [verdict_time(edition), recovery_time(edition)].map(|it| it + extra);
        // A late heartbeat may be on a node that comes and goes, so a job's outage is then due only by B.
        let bound = truth.bound(target).max(down);
        let eventful = edition.is_job().then(|| truth.eventful(bound));
        let eventful = eventful.unwrap_or_default();
        let overdue = |fails: &Spans| (fails.held(down) - &eventful) | &fails.held(bound);

        // A job that reports a failure is held down. According to the manual, a restart renews the hold.
        let failures = truth.record.probes[target].iter();
        let failures = failures.filter(|it| edition.is_job() && it.response == Response::Bad);
        let boots = truth.nodes().flat_map(|(_, it)| it.boots.windows(2));
        let restarts =
            Spans::from_iter(boots.map(|it| (it[0].until - down, it[1].from + JOB_HOLD)));
        let held = Spans::after(failures.map(|it| it.at), JOB_HOLD).extended_by(&restarts);

        let wrong = truth.nodes_with_capacity().flat_map(|(node, record)| {
            let steady = (truth.lists(node, target, edition) & &settled) - &edits - &excused;
            let sees = |verdict| verdicts[node].when(|it| *it == Some(verdict)) & &steady;
            // `lasts` holds the times at which an outage may still be shown although the target passes. For
            // example, an outage does not end merely because the zone that saw it is unreachable.
            let lasts = match edition.each {
                Some(_) => {
                    let apart = truth.lacks_results(node, target, edition);
                    truth.failing(target).recently(up).extended_by(&apart) & &apart
                }
                None => held.clone(),
            } | &truth.lacks_observer(node, target);
            let can_confirm = has_quorum(truth, node, edition) - &truth.lossy.recently(SECOND * 15);
            // If a target fails from only some zones and the other zones become unreachable, all remaining
            // nodes see it fail. Do not require it to be shown as down then.
            let fails = sees(Verdict::Down)
                - &truth.lost_support(node, target, edition)
                - &looks_lost[node]
                - &looks_offline;

            let rules: [(Spans, &str, Predicate); 5] = [
                (overdue(&fails), "fails", |it| it.state.is_outage()),
                (
                    overdue(&(fails & &can_confirm)),
                    "fails for a quorum",
                    |it| it.state == State::Down,
                ),
                (
                    ((sees(Verdict::Up) - &lasts) & &truth.has_reported(target, edition)).held(up),
                    "passes",
                    |it| it.state == State::Up,
                ),
                (
                    (sees(Verdict::Partial) - &lasts).held(up.max(down)),
                    "fails from too few zones",
                    |it| it.state == State::Up,
                ),
                (
                    sees(Verdict::Unchecked).held(down),
                    "has no node in its zones",
                    // Users see a target that is up but stale as unchecked, so accept that too.
                    |it| it.state == State::Unchecked || it.state == State::Up && it.is_stale,
                ),
            ];

            rules.into_iter().filter_map(move |(due, fact, holds)| {
                Some(((due - &record.shows(target, holds)).first()?, node, fact))
            })
        });

        if let Some((at, node, fact)) = wrong.min() {
            let name = truth.name(target);
            let shown = truth.record.nodes[node].status(target, at);
            let shown = shown.map_or("missing".to_owned(), |it| {
                let stale = if it.is_stale { " and stale" } else { "" };
                format!("{:?}{stale}", it.state).to_lowercase()
            });
            let message = format!(
                "{name} {fact}, but is still {shown} on {}",
                truth.node_name(node)
            );
            let about = (Some(node), Some(target));
            violations.add(Invariant::TimelyState, at, about, message);
        }
    }
}

/// The times at which an operator changed the targets.
pub(super) fn edits(truth: &Truth<'_>) -> Vec<Time> {
    let edits = truth
        .env
        .effects_of(&[Action::Reload, Action::Put, Action::Delete]);
    edits.map(|it| it.from).collect()
}

/// Returns the times when a node is connected with most of a target's voters, in each of the target's zones.
fn has_quorum(truth: &Truth<'_>, node: usize, edition: &Target) -> Spans {
    truth.when(None, |moment, _| {
        let voters = (0..truth.runs.len()).filter(|&it| truth.is_eligible(edition, it));
        let groups: BTreeSet<&str> = moment
            .side(node)
            .map(|it| truth.group(edition, it))
            .collect();
        groups.into_iter().all(|group| {
            let voters = voters
                .clone()
                .filter(|&it| truth.group(edition, it) == group);
            let connected = voters
                .clone()
                .filter(|&it| moment.connects(node, it))
                .count();
            connected * 2 > voters.clone().count() || voters.count() == 0
        })
    })
}

pub(super) fn no_false_down(truth: &Truth<'_>, violations: &mut Violations) {
    let stops = truth.during(|it| it == Action::Stop).recently(SECOND * 15);
    let replaced = truth.during(|it| matches!(it, Action::Wipe | Action::Restore));
    let departures = replaced.extended_by(&truth.whole.held(SECOND * 30).complement());
    let waits = truth.during(|it| it == Action::Stall) | &truth.rough;

    for (node, event) in truth.transitions() {
        let Event { at, target, .. } = event;
        let shown = truth.record.nodes[node].status(target, at);
        let edition = shown.and_then(|it| truth.env.edition(target, it.edition));
        let is_alarm = event.to == Some(State::Down) && !event.was_down;
        let Some(edition) = edition.filter(|it| is_alarm && !it.is_job() && it.each.is_none())
        else {
            continue;
        };

        let probes = &truth.record.probes[target];
        let probes = &probes[..probes.partition_point(|it| it.at <= at)];
        // Find `from`, the earliest time at which a failed probe can count towards this verdict. Go back at
        // least to the node's last passed check, and further if a stall or severe fault delayed the verdict.
        let last_pass = probes
            .iter()
            .rfind(|it| usize::from(it.node) == node && it.response == Response::Good);
        let from = at
            - edition.interval * u32::from(edition.of.max(edition.fall) + 1)
            - edition.timeout
            - SECOND * 2;
        let from = last_pass
            .map_or(Time::ZERO, |it| it.at)
            .min(from - waits.length(at - SECOND * 60, at));

        let failed = probes
            .iter()
            .rev()
            .take_while(|it| it.at >= from)
            .filter(|it| it.response != Response::Good);
        let failed = failed
            .map(|it: &Probe| it.node)
            .collect::<BTreeSet<_>>()
            .len();

        // Find the members that could have voted. Leave the list empty, and so require no votes, if a member
        // has just stopped, if a node has lost its disk and may not know all members, or if this node has left.
        let has_left = |node| truth.retirements(node).meets(Time::ZERO, at);
        let members = truth
            .members(from - SECOND * 10)
            .filter(|&it| truth.is_eligible(edition, it) && !has_left(it));
        let members: Vec<usize> = members
            .filter(|_| !departures.meets(from, at) && !stops.meets(from, at) && !has_left(node))
            .collect();

        let is_connected = |it: &&usize| truth.connected(node, **it).meets(from, at);
        let connected = members.iter().filter(is_connected).count();
        let confirm = truth.env.editions(target).map(|it| it.confirm).min();
        let confirm = confirm.unwrap_or(0);
        // A node that has just joined is not in `members`, but may still have counted towards the majority.
        let joined = truth.members(at).filter(|it| !members.contains(it));
        let joined = joined
            .filter(|&it| truth.moment(at).connects(node, it))
            .count();
        let is_pair = members.len() == 2 && truth.disturbed.meets(from, at);
        let voters = if is_pair {
            1
        } else {
            members.len().clamp(1, usize::from(confirm) + 1)
        };

        let name = truth.name(target);
        let about = (Some(node), Some(target));
        if failed * 2 <= voters {
            let message = format!(
                "{name} was marked down by {}, but only {failed} of {voters} voters saw it fail",
                truth.node_name(node)
            );
            violations.add(Invariant::NoFalseDown, at, about, message);
        } else if voters > 1
            && connected * 2 + joined <= members.len()
            && !truth.rough.meets(from, at)
        {
            let message = format!(
                "{name} was marked down by {}, which could reach only {connected} of {} members",
                truth.node_name(node),
                members.len()
            );
            violations.add(Invariant::NoFalseDown, at, about, message);
        }
    }
}

pub(super) fn honest_age(truth: &Truth<'_>, violations: &mut Violations) {
    // The API may report a check as more recent than it is, by the time that the owner's watermark spent on
    // the network or in a socket buffer. The manual allows this, so compute that delay as `slack`.
    let stalls = truth.during(|it| matches!(it, Action::Stall | Action::Starve));
    let mut arrivals: Vec<(Time, Duration)> = truth
        .nodes()
        .flat_map(|(_, it)| it.late_arrivals.clone())
        .collect();
    arrivals.sort_unstable();

    let losses = truth.data_losses();
    let passes: Vec<Vec<Time>> = (0..truth.env.targets.len())
        .map(|it| truth.passes(it).collect())
        .collect();
    let mut made = vec![Vec::new(); passes.len()];
    truth
        .transitions()
        .into_iter()
        .for_each(|it| made[it.1.target].push(it));

    let mut reported = BTreeSet::new();
    for (node, age) in truth
        .nodes()
        .flat_map(|(node, it)| it.ages.iter().map(move |age| (node, age)))
    {
        let since = arrivals[arrivals.partition_point(|it| it.0 < age.checked)..].iter();
        let hop = since
            .take_while(|it| it.0 <= age.at)
            .map(|it| it.1)
            .max()
            .unwrap_or_default();
        // With three or more nodes, a message may pass through a relay, which doubles its delay.
        let transit = (CLOCK_ERROR + hop) * if truth.runs.len() > 2 { 2 } else { 1 };
        let slack =
            transit + truth.transfer_time() + stalls.length(age.checked - SECOND * 5, age.at);
        let claimed = age.checked - slack;

        let passes = &passes[age.target];
        let next_pass = passes
            .get(passes.partition_point(|at| *at < claimed))
            .copied()
            .unwrap_or(NEVER);
        let is_probed = !truth.env.original(age.target).is_job()
            && truth.env.editions(age.target).all(|it| it.each.is_none());

        let is_missed = |(by, it): &&(usize, Event)| {
            Some(*by) == age.owner && it.number > age.status.number && it.at < claimed
        };
        let missed = made[age.target]
            .iter()
            .find(is_missed)
            .filter(|_| !(truth.removals_of(age.target) | &losses).meets(Time::ZERO, age.at));
        let problem = match missed {
            Some((_, it)) => format!(
                "its transition {} of {} is missing",
                it.number,
                seconds(it.at)
            ),
            None if is_probed && age.status.state == State::Up && next_pass > age.at => {
                "no check has passed since".to_owned()
            }
            None => continue,
        };

        if reported.insert(age.target) {
            let name = truth.name(age.target);
            let checked = seconds(age.checked);
            let message = format!(
                "{name} is reported by {} as current as of {checked}, but {problem}",
                truth.node_name(node)
            );
            let about = (Some(node), Some(age.target));
            violations.add(Invariant::HonestAge, age.at, about, message);
        }
    }
}
