//! Writes the overall status and the warnings of a target with `each`.
//!
//! Such a target has an owner and a schedule like any other. In place of a probe, the owner
//! evaluates the per-zone checks, and it does so again whenever one of them changes. The rules are
//! in `docs/internals/zones.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time};

use super::{Defect, Node};
use crate::alerts::{Kind, Warning};
use crate::definition::{Definition, DownIf, Locations, split_zone};
use crate::input::Output;
use crate::outcome::{Doubt, Finding, Reason};
use crate::overall::{Data, ZoneState, by_fresh, by_last, decide, describe};
use crate::status::{State, Status};

/// How long a zone without a live node is awaited: long enough for a restart.
const RESTART: Duration = Duration::from_secs(20);
/// The time allowed for a status to reach the other zones.
const SPREAD: Duration = Duration::from_secs(2);
/// The longest delay of a `down` for zones that may be about to agree.
const GATHER_MAX: Duration = Duration::from_secs(5);
/// After a zone returns, the time allowed for correcting what it wrote on its own.
const MERGE: Duration = Duration::from_secs(10);

/// All targets with `each`.
#[derive(Debug, Default)]
pub(super) struct Overalls {
    all: BTreeMap<Slot, Overall>,
    /// To be evaluated now, and to be evaluated in a second because a timer is running.
    touched: BTreeSet<Slot>,
    waiting: BTreeSet<Slot>,
    /// Since when a per-zone check has had no fresh data, a target has been down from too few
    /// zones, and a `down` has been delayed. Losing these only delays a change.
    stale: BTreeMap<Slot, Time>,
    partial: BTreeMap<Slot, Time>,
    falling: BTreeMap<Slot, Time>,
    /// Since when the zones have contradicted an overall status. Every node keeps this.
    contradicted: BTreeMap<Slot, Time>,
}

#[derive(Debug)]
struct Overall {
    checks: Box<[Slot]>,
    terms: Terms,
}

/// The parts of the definition that an evaluation needs.
#[derive(Clone, Copy, Debug)]
struct Terms {
    down_if: DownIf,
    rise: u16,
    /// The most checks that a verdict takes.
    checks: u16,
}

impl Overalls {
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.all.contains_key(&slot)
    }

    pub(super) fn zone_checks(&self, slot: Slot) -> &[Slot] {
        self.all.get(&slot).map_or(&[], |overall| &overall.checks)
    }

    /// Notes a slot's definition and per-zone checks, or that it has none any more.
    pub(super) fn define(&mut self, slot: Slot, overall: Option<(Arc<Definition>, Box<[Slot]>)>) {
        self.forget_timers(slot);
        self.all.remove(&slot);
        self.contradicted.remove(&slot);
        if let Some((definition, checks)) = overall
            && let Some(Locations::Each(_, down_if)) = definition.from
        {
            let rule = definition.rule;
            let terms = Terms {
                down_if,
                rise: rule.rise,
                checks: rule.of.max(rule.rise),
            };
            self.all.insert(slot, Overall { checks, terms });
            self.touched.insert(slot);
        }
    }

    fn forget_timers(&mut self, slot: Slot) {
        for check in self.all.get(&slot).iter().flat_map(|it| &it.checks) {
            self.stale.remove(check);
        }
        self.partial.remove(&slot);
        self.falling.remove(&slot);
    }

    pub(super) fn touch(&mut self, slot: Slot) {
        if self.contains(slot) {
            self.touched.insert(slot);
        }
    }

    /// Once a second.
    pub(super) fn retry(&mut self) {
        self.touched.append(&mut self.waiting);
    }

    pub(super) fn is_due(&self) -> bool {
        !self.touched.is_empty()
    }
}

/// Runs a timer while `condition` holds, and returns its time.
fn timer(all: &mut BTreeMap<Slot, Time>, slot: Slot, now: Time, condition: bool) -> Duration {
    if condition {
        return now.since(*all.entry(slot).or_insert(now));
    }
    all.remove(&slot);
    Duration::ZERO
}

impl Node {
    /// A row or its warnings have changed.
    pub(super) fn touch_overall_of(&mut self, slot: Slot) {
        if !self.overalls.all.is_empty()
            && let Some(entry) = self.known(split_zone(self.row(slot).name()).0)
        {
            self.overalls.touch(entry.slot);
        }
    }

    pub(super) fn evaluate_touched(&mut self) {
        while let Some(slot) = self.overalls.touched.pop_first() {
            self.evaluate_overall(slot);
        }
    }

    /// The scheduled evaluation.
    pub(super) fn check_overall(&mut self, slot: Slot) {
        if self.evaluate_overall(slot) {
            // The schedule runs last in a turn, and only another turn sends the writes on.
            self.overalls.touch(slot);
        }
    }

    /// Returns whether it wrote anything.
    fn evaluate_overall(&mut self, slot: Slot) -> bool {
        let overall = self.overalls.all.get(&slot);
        let is_mine = overall.is_some() && self.owns(slot) && !self.row(slot).is_paused();
        let Some(overall) = overall.filter(|_| is_mine && !self.is_booting) else {
            self.overalls.forget_timers(slot);
            if self.overalls.contains(slot) && self.owns(slot) && !self.is_booting {
                self.drop_partial_warning(slot);
            }
            return false;
        };
        let (terms, written) = (overall.terms, self.cluster.store.version());
        let checks = overall.checks.iter().map(|check| self.row(*check).clone());
        let checks: Vec<_> = checks.collect();
        let zones = checks.iter().map(|check| self.zone_state(check, terms));
        let zones: Vec<ZoneState<'_>> = zones.collect();
        let is_calm = zones.iter().all(|zone| zone.is_fresh(State::Up))
            && self.row(slot).state() == State::Up
            && self.row(slot).status().detail.is_none()
            && !self.verdicts.ahead.contains_key(&slot);
        let finding = match is_calm {
            true => Finding::Passed,
            false => self.update_status(slot, terms, &zones),
        };
        self.update_overall_warnings(slot, terms, &zones);
        if is_calm {
            self.overalls.falling.remove(&slot);
        }
        self.outputs.push_back(Output::Overall(slot, finding));
        // The evaluation counts for the watermark even without data. The zones' freshness depends
        // on watermarks, so holding this one back could block them for ever.
        let active = &mut self.active[slot.index()];
        (active.last_start, active.was_checked) = (self.now, true);
        active.counters = crate::verdict::Counters::new(active.counters.state);
        self.rest(slot);
        self.cluster.store.version() != written
    }

    fn zone_state<'a>(&mut self, check: &'a crate::Row, terms: Terms) -> ZoneState<'a> {
        let (now, wall) = (self.now, self.clock.wall(self.now));
        let masked = self.zoning.masked(check.slot);
        let real = masked.unwrap_or(check);
        let (state, is_masked) = (real.state(), masked.is_some());
        let status = (state != State::Up).then(|| real.status());
        let reason = status.as_ref().map_or(Reason::None, |it| it.reason);
        let detail = status.as_ref().and_then(|it| it.detail.as_deref());
        let trace_id = detail.and_then(crate::overall::trace_id);
        let (interval, timeout) = check.pace();
        // A site that was cut off timed out on every public target, and needs time to recover.
        let is_from_partition = self.zoning.merged.is_some_and(|(at, merged)| {
            reason.is_silent()
                && status.is_some_and(|status| status.since <= merged)
                && now.since(at) < rises_in(terms, interval, timeout)
        });
        let has_verdict = matches!(state, State::Up | State::Down) || reason == Reason::Unconfirmed;
        let is_recent = self.is_alone() || !self.view().is_stale_remotely(check, now, || wall);
        let is_fresh = has_verdict && is_recent && !is_masked && !is_from_partition;
        let stale_for = timer(&mut self.overalls.stale, check.slot, now, !is_fresh);
        let limit = match is_masked {
            true => RESTART,
            false => RESTART.max(interval * (u32::from(terms.checks) + 1) + timeout),
        };
        let data = match () {
            () if is_fresh || Defect::StaleZonesCount.is_in(self.config.defect) => Data::Fresh,
            () if stale_for < limit || is_from_partition && !is_masked => Data::Awaited,
            () => Data::Missing,
        };
        ZoneState {
            zone: check.zone().unwrap_or_default(),
            state,
            reason,
            trace_id,
            data,
        }
    }

    /// Writes a new overall status if the zones call for one, and returns what counts for uptime.
    fn update_status(&mut self, slot: Slot, terms: Terms, zones: &[ZoneState<'_>]) -> Finding {
        let status = self.newest(slot);
        let wanted = self.wanted_status(slot, terms, zones, &status);
        let detail = describe(zones);
        // Zones fail within moments of each other, and one notification should name them all.
        let is_split = zones
            .iter()
            .any(|zone| zone.state == State::Up && zone.data != Data::Missing);
        let is_falling =
            wanted.is_some_and(|(state, _)| state == State::Down) && !status.is_outage();
        let waited = timer(&mut self.overalls.falling, slot, self.now, is_falling);
        let is_early = !Defect::FirstZoneDecides.is_in(self.config.defect)
            && is_falling
            && is_split
            && waited < GATHER_MAX.min(self.row(slot).pace().1 + SPREAD);
        if is_early || wanted.is_none() && zones.iter().any(|zone| zone.data == Data::Awaited) {
            self.overalls.waiting.insert(slot);
        }
        let Some((state, reason)) = wanted else {
            return Finding::Inconclusive(Doubt::Waiting);
        };
        if is_early {
            return Finding::Failed(reason);
        }
        if state != status.state || state == State::Unknown && reason != status.reason {
            self.declare(slot, state, reason, detail);
        } else if (reason, &detail) != (status.reason, &status.detail) {
            // The same transition number: no event, and any concurrent transition wins.
            self.write_entry(
                slot,
                Status {
                    reason,
                    detail,
                    ..status
                },
                None,
            );
        }
        match state {
            State::Up => Finding::Passed,
            State::Down if !self.cluster.is_minority() => Finding::Failed(reason),
            // The other zones may be recording the opposite for the same time.
            _ => Finding::Inconclusive(Doubt::NothingAnswers),
        }
    }

    /// The state and reason that the target should have; `None` to keep the present ones.
    fn wanted_status(
        &self,
        slot: Slot,
        terms: Terms,
        zones: &[ZoneState<'_>],
        status: &Status,
    ) -> Option<(State, Reason)> {
        let is_blunt = Defect::DownIfIgnored.is_in(self.config.defect);
        let down_if = if is_blunt { DownIf::Any } else { terms.down_if };
        let is_minority = self.cluster.is_minority();
        let warnings = self.alerting.warnings.get(self.row(slot).name());
        let is_partial = status.state == State::Up
            && warnings.is_some_and(|all| all.iter().any(|it| matches!(it, Warning::Partial(_))));
        let unconfirmed = (State::Unknown, Reason::Unconfirmed);
        let down = zones.iter().filter(|zone| zone.is_fresh(State::Down));
        let reason = down.map(|zone| zone.reason).min_by_key(|it| it.is_silent());
        match (decide(down_if, zones), reason) {
            // Losing contact with the zones that saw it up does not make a partial outage a full one.
            (Some(State::Down), _) if is_minority && is_partial => Some((State::Up, Reason::None)),
            // A minority cannot tell a silent target from its own broken uplink.
            (Some(State::Down), Some(reason))
                if is_minority && reason.is_silent() && status.state != State::Down =>
            {
                Some(unconfirmed)
            }
            (Some(State::Down), Some(reason)) => Some((State::Down, reason)),
            // Losing contact with the zones that saw an outage does not end it.
            (Some(_), _) if is_minority && status.is_outage() && !self.has_risen(slot, status) => {
                None
            }
            (Some(_), _) => Some((State::Up, Reason::None)),
            (None, _) => {
                let is_up =
                    |zone: &ZoneState<'_>| zone.state == State::Up && zone.data != Data::Missing;
                if !zones.iter().any(is_up) {
                    let is_failing = zones.iter().any(ZoneState::is_unconfirmed);
                    return (is_failing && !status.is_outage()).then_some(unconfirmed);
                }
                let is_refuted = status.is_unconfirmed()
                    && !is_minority
                    && by_fresh(down_if, zones) != Some(State::Down)
                    && !zones.iter().any(ZoneState::is_unconfirmed);
                is_refuted.then_some((State::Up, Reason::None))
            }
        }
    }

    /// Whether the target has come up in some zone since its outage began.
    fn has_risen(&self, slot: Slot, outage: &Status) -> bool {
        let mut checks = self
            .overalls
            .zone_checks(slot)
            .iter()
            .map(|it| self.row(*it));
        checks.any(|check| check.state() == State::Up && check.since() >= outage.since)
    }

    /// Keeps the warning about a partial outage, and passes on the zones' own warnings.
    fn update_overall_warnings(&mut self, slot: Slot, terms: Terms, zones: &[ZoneState<'_>]) {
        let is_failing = |zone: &ZoneState<'_>| zone.is_fresh(State::Down) || zone.is_unconfirmed();
        let state = self.active[slot.index()].counters.state;
        // While the verdict waits for a zone, the failure may still turn out to be an outage.
        let may_fall = by_fresh(terms.down_if, zones) == Some(State::Down);
        let is_partial = state == State::Up && !may_fall && zones.iter().any(is_failing);
        let lasted = timer(&mut self.overalls.partial, slot, self.now, is_partial);
        if !is_partial && self.alerting.warnings.is_empty() {
            return;
        }
        let of = |slot: Slot| self.alerting.warnings.get(self.row(slot).name());
        let stored = of(slot).cloned().unwrap_or_default();
        let find = |kind| stored.iter().find(|it| it.trouble().kind == kind).cloned();
        let checks = self.overalls.zone_checks(slot).iter().zip(zones);
        let checks = checks.filter(|(_, zone)| zone.data != Data::Missing);
        let found = checks
            .filter_map(|(check, _)| of(*check))
            .flat_map(|all| all.iter());
        let first = |kind| {
            let of_kind = found.clone().filter(|it| it.trouble().kind == kind);
            of_kind
                .min_by_key(|it| (it.trouble().began, u8::MAX - it.trouble().level))
                .cloned()
        };
        let slow = first(Kind::Slow).map(|slow| find(Kind::Slow).unwrap_or(slow));
        let may_fail = |zone: &ZoneState<'_>| zone.state != State::Up && zone.data != Data::Missing;
        // An outage does not end the warning: that would read like a recovery.
        let lasts = |_: &Warning| state != State::Up || zones.iter().any(may_fail);
        let wall = self.clock.wall(self.now);
        let begins = is_partial && self.is_settled(slot, terms, lasted);
        let partial = find(Kind::Partial).filter(lasts);
        let partial = partial.or(begins.then_some(Warning::Partial(wall)));
        let is_waiting =
            is_partial && partial.is_none() || partial.is_some() && !zones.iter().any(is_failing);
        let warnings = [first(Kind::Certificate), slow, partial];
        let warnings: Vec<Warning> = warnings.into_iter().flatten().collect();
        if is_waiting {
            self.overalls.waiting.insert(slot);
        }
        if warnings != *stored {
            self.store_warnings(slot, &warnings, Duration::ZERO);
        }
    }

    /// The warning of a paused target would otherwise be sent again when it is resumed.
    fn drop_partial_warning(&mut self, slot: Slot) {
        let stored = self.alerting.warnings.get(self.row(slot).name());
        let mut warnings = stored.map_or_else(Vec::new, |all| all.to_vec());
        if warnings
            .pop_if(|last| matches!(last, Warning::Partial(_)))
            .is_some()
        {
            self.store_warnings(slot, &warnings, Duration::ZERO);
        }
    }

    /// Whether a partial outage is more than the start or the end of a full one.
    fn is_settled(&self, slot: Slot, terms: Terms, lasted: Duration) -> bool {
        let ((interval, timeout), status) = (self.row(slot).pace(), self.newest(slot));
        let up_for = Duration::from_millis(self.clock.wall(self.now).0.abs_diff(status.since.0));
        lasted >= interval + timeout + SPREAD
            && (status.transition <= 1 || up_for.max(lasted) >= rises_in(terms, interval, timeout))
            && !Defect::PartialIsSilent.is_in(self.config.defect)
    }

    /// Whether a restricted target's status may be what the other side of a partition wrote. Alerts then wait
    /// a bounded time for the owner to correct it.
    pub(super) fn may_be_outdated(&mut self, slot: Slot, is_notified: bool) -> bool {
        let (row, zoning) = (self.row(slot), &self.zoning);
        let merged = |within| zoning.merged.filter(|(at, _)| self.now.since(*at) < within);
        let is_older = merged(MERGE).is_some_and(|(_, wall)| row.since() <= wall);
        let is_unverified = row.is_outage() && is_older && !is_notified;
        let Some(overall) = self.overalls.all.get(&slot) else {
            // The site may have notified it already, and its delivery records are still arriving.
            return is_unverified && merged(GATHER_MAX).is_some();
        };
        let limit = MERGE + row.pace().0 * 2;
        // A returning zone's writes may arrive before its nodes are known to be alive.
        let is_masked = |check: &Slot| zoning.masked(*check).is_some();
        let is_merging = merged(limit).is_some() || overall.checks.iter().any(is_masked);
        let last = |check: &Slot| ZoneState {
            zone: "",
            state: self.row(*check).state(),
            reason: self.row(*check).status().reason,
            trace_id: None,
            data: if is_masked(check) {
                Data::Missing
            } else {
                Data::Fresh
            },
        };
        let is_contradicted = is_merging && {
            let zones: Vec<ZoneState<'_>> = overall.checks.iter().map(last).collect();
            match by_last(overall.terms.down_if, &zones) {
                Some(State::Up) => row.is_outage(),
                Some(_) => row.state() == State::Up,
                None => false,
            }
        };
        let lasted = timer(
            &mut self.overalls.contradicted,
            slot,
            self.now,
            is_contradicted,
        );
        is_unverified || is_contradicted && lasted < limit
    }
}

/// How long a zone needs to report a target as up again.
fn rises_in(terms: Terms, interval: Duration, timeout: Duration) -> Duration {
    interval * u32::from(terms.rise) + timeout + SPREAD
}
