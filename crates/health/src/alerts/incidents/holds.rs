//! Holds a target's alert until it fails again, after a cover or a shared ring has ended or a dependency has
//! recovered.
//!
//! Every node finds the same ends, in `holds/covers.rs` or in the delivery records, and puts the affected
//! targets on hold here. The owner checks at once, or waits for a job's next run, and tells the other nodes
//! through [`Status::resumed`] (`holds/release.rs`). Holds are kept even without sinks, because the time on
//! hold after a maintenance window is not downtime. Start reading at [`Holds::advance`].
//!
//! [`Status::resumed`]: model::Status::resumed

mod covers;
mod release;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{ProbeKinds, Push, between, split_zone};

use crate::alerts::{Alerts, Condition, Kind, PENDING, Silence, Subject, after};
use crate::context::Context;
use crate::heartbeats::{Heartbeats, Runs};
use crate::targets::{OpenRow, Row};
use crate::timing::{BOOT_WAIT, NEWS_MAX};
use crate::verdicts::Verdicts;
use covers::{Covers, End, is_window};
use release::Hold;

/// Matching a target against this many covers counts as much as examining it.
const MATCHES_PER_TARGET: usize = 16;

/// An action that [`Holds`] requests from the rest of the node.
#[derive(Debug)]
pub(crate) enum Effect {
    /// The target's hold has begun or ended.
    Changed(Slot),
    /// Check the target ahead of its schedule.
    CheckSoon(Slot),
    /// Set `resumed` in the target's status.
    Resume(Slot, Option<Wall>),
    /// Make a job `unknown` until its first run after the maintenance window that ended at this time.
    Excuse(Slot, Wall),
}

/// The components that [`Holds`] reads.
pub(crate) struct Sources<'a> {
    pub(crate) verdicts: &'a Verdicts,
    pub(crate) jobs: &'a Heartbeats,
    pub(crate) alerts: &'a Alerts,
}

/// A target that an end can affect: a job, or a target with an outage or a gap.
#[derive(Debug, Default)]
struct Watched {
    dependencies: Box<[Arc<str>]>,
    /// When the outage began.
    outage: Option<Wall>,
    /// When the gap began.
    gap: Option<Wall>,
    /// The [`End::number`] up to which ends have been applied.
    seen: u64,
    /// A window has excused the job's run, but the job is still covered by another one.
    is_excused: bool,
    /// The last recheck after a shared ring that has been applied.
    rechecked_at: Option<Wall>,
    /// When the next one is due. A wrong wall clock cannot postpone it.
    recheck_due: Option<Time>,
}

/// The targets on hold, and the state that is needed to find them.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    covers: Covers,
    watched: BTreeMap<Slot, Watched>,
    /// The watched targets by the names of their dependencies.
    dependents: BTreeSet<(Arc<str>, Slot)>,
    /// By name: when a target or one of its dependencies has recovered, and whether only from a gap.
    recoveries: BTreeMap<Arc<str>, (End, bool)>,
    /// The start of each gap, as [`Self::apply`] has seen it.
    gaps: BTreeMap<Slot, Wall>,
    all: BTreeMap<Slot, Hold>,
    /// When to examine each target whose recheck lies ahead.
    rechecks: BTreeSet<(Time, Slot)>,
    /// The names of the targets whose delivery records have received the time of a recheck.
    announced: Vec<Arc<str>>,
    /// The targets to examine.
    queue: BTreeSet<Slot>,
    /// How many covers have been matched in this turn.
    matches: usize,
    effects: VecDeque<Effect>,
}

impl Holds {
    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    /// Whether some targets have yet to be examined. No alert may be sent meanwhile.
    pub(crate) fn is_busy(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(crate) fn row_changed(&mut self, row: &Row) {
        if row.is_outage() || row.probe_tag() == Push::TAG || self.watched.contains_key(&row.slot) {
            self.queue.insert(row.slot);
        }
    }

    pub(super) fn expect_recheck(&mut self, name: Arc<str>) {
        self.announced.push(name);
    }

    /// Forgets a deleted target. For its dependents, that is like a recovery.
    pub(super) fn remove(&mut self, slot: Slot, name: &str, wall: Wall) {
        self.gaps.remove(&slot);
        self.queue.remove(&slot);
        self.all.remove(&slot);
        let before = self.unwatch(slot);
        self.note_recovery(name, &before, (wall, false));
    }

    /// Notes whether the target has a gap, and puts its alerts on hold if they have to wait.
    pub(super) fn apply(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        mut subject: Subject,
    ) -> Subject {
        let gap = subject.incident(Kind::Outage).map(|it| it.began);
        let has_changed = match gap.filter(|_| subject.is_unchecked) {
            Some(began) => self.gaps.insert(slot, began).is_none(),
            None => self.gaps.remove(&slot).is_some(),
        };
        self.queue.extend(has_changed.then_some(slot));
        // The warning about a partial outage ends a moment after the last zone has recovered.
        let mut zones = verdicts.overalls().zone_checks(slot).iter();
        let real = |it: &Slot| cx.masked(*it).unwrap_or_else(|| cx.row(*it));
        if zones.clone().any(|it| self.is_held(*it)) || !zones.any(|it| real(it).is_outage()) {
            let is_partial = |kind| kind == Kind::Condition(Condition::Partial);
            let warnings = subject
                .incidents
                .iter_mut()
                .filter(|it| is_partial(it.kind));
            warnings.for_each(|it| it.level = PENDING);
        }
        let hold = self.all.get(&slot);
        // The owner releases an alert before it has written `resumed`.
        subject.resumed = subject.resumed.max(hold.map(|it| it.end));
        // A hold may end without that write, as for a gap.
        let rechecked_at = self.watched.get(&slot).and_then(|it| it.rechecked_at);
        subject.resumed = subject.resumed.max(rechecked_at);
        match hold.filter(|it| it.is_active) {
            Some(hold) => Subject {
                awaits_check: !hold.is_for_run(),
                ..subject.pending()
            },
            None => subject,
        }
    }

    fn is_held(&self, slot: Slot) -> bool {
        self.all.get(&slot).is_some_and(|it| it.is_active)
    }

    /// Whether the target is on hold after a maintenance window, so that its time is not downtime.
    pub(crate) fn is_excused(&self, slot: Slot) -> bool {
        (self.all.get(&slot)).is_some_and(|it| it.is_active && it.is_excused)
    }

    /// Finds the covers that have ended, and examines up to `slice` of the targets that may be affected.
    pub(super) fn advance(
        &mut self,
        cx: &Context<'_>,
        probes: ProbeKinds,
        sources: &Sources<'_>,
        slice: usize,
    ) {
        if self.covers.update(sources.alerts, cx.now, cx.wall()) {
            self.queue.extend(self.watched.keys());
        }
        for name in std::mem::take(&mut self.announced) {
            if let Some(target) = cx.known(&name) {
                self.queue.insert(target.slot);
                self.queue
                    .extend(sources.verdicts.overalls().zone_checks(target.slot));
            }
        }
        self.matches = 0;
        while self.matches / MATCHES_PER_TARGET < slice
            && let Some(slot) = self.queue.pop_first()
        {
            self.matches += MATCHES_PER_TARGET;
            if let Some(row) = cx.masked(slot).or_else(|| cx.targets.rows().get(slot)) {
                self.examine(cx, sources, &row.open(), probes);
            }
        }
    }

    /// Repeats checks and ends the holds that are over. Call it once a second.
    pub(super) fn review(&mut self, cx: &Context<'_>, sources: &Sources<'_>) {
        let wall = cx.wall();
        (self.recoveries).retain(|_, (end, _)| wall < after(end.at, NEWS_MAX));
        let due = self
            .rechecks
            .extract_if(..=(cx.now, Slot(u32::MAX)), |_| true);
        self.queue.extend(due.map(|(_, slot)| slot));
        // A dead job keeps its hold until it succeeds, which changes its row.
        let is_idle =
            |slot, it: &Hold| it.is_for_run() && !it.is_active && cx.row(slot).is_outage();
        let busy = self.all.iter().filter(|(slot, it)| !is_idle(**slot, it));
        for slot in Vec::from_iter(busy.map(|(slot, _)| *slot)) {
            self.step(cx, sources, slot);
        }
    }

    fn unwatch(&mut self, slot: Slot) -> Watched {
        let watched = self.watched.remove(&slot).unwrap_or_default();
        for name in &watched.dependencies {
            self.dependents.remove(&(Arc::clone(name), slot));
        }
        watched
    }

    /// Records that a target has recovered `at`, if it had an outage or a gap `before`.
    fn note_recovery(&mut self, name: &str, before: &Watched, (at, is_shared): (Wall, bool)) {
        if let Some(from) = before.outage.or(before.gap) {
            let end = End {
                number: 0,
                from,
                at,
                is_shared,
                is_window: false,
                is_recovery: true,
            };
            self.pass_on(name.into(), end, before.outage.is_none());
        }
    }

    /// Applies a recovery to the dependents of the target `name`.
    fn pass_on(&mut self, name: Arc<str>, end: End, is_gap: bool) {
        // This also stops a recovery from circling in a dependency cycle.
        if (self.recoveries.get(&name)).is_some_and(|(known, _)| known.at >= end.at) {
            return;
        }
        let range = (Arc::clone(&name), Slot(0))..=(Arc::clone(&name), Slot(u32::MAX));
        self.queue
            .extend(self.dependents.range(range).map(|it| it.1));
        let number = self.covers.next_number();
        self.recoveries
            .insert(name, (End { number, ..end }, is_gap));
    }

    fn examine(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        probes: ProbeKinds,
    ) {
        let slot = row.slot;
        let wall = cx.wall();
        let before = self.unwatch(row.slot);
        let outage = row.is_outage().then_some(row.status.since);
        let gap = self.gaps.get(&slot).copied();
        if outage.or(gap).is_none() {
            let at = before
                .outage
                .map_or((wall, false), |_| (row.status.since, true));
            self.note_recovery(row.name(), &before, at);
        }
        let is_job = sources.jobs.is_push(slot);
        if row.is_paused() || outage.or(gap).is_none() && !is_job {
            return self.end_hold(slot);
        }
        // A per-zone check has the covers and the dependencies of its target.
        let target = row.zone().and_then(|_| cx.known(split_zone(row.name()).0));
        let target = target.map(|it| cx.row(it.slot).open());
        let subject = target.as_ref().unwrap_or(row).subject(wall, probes);
        let mut watched = Watched {
            dependencies: subject.depends_on.clone(),
            outage,
            gap,
            ..before
        };
        match sources.jobs.runs(cx, slot) {
            Some(runs) if outage.is_some() || gap.is_none() => {
                self.examine_job(cx, sources, (row, &subject), &mut watched, runs);
            }
            _ => self.examine_probe(cx, sources, (row, &subject), &mut watched),
        }
        let names = watched.dependencies.iter();
        self.dependents
            .extend(names.map(|it| (Arc::clone(it), slot)));
        watched.seen = self.covers.last_number();
        self.watched.insert(slot, watched);
        self.read_status(cx, sources, row);
        self.step(cx, sources, slot);
    }

    fn examine_probe(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        (row, subject): (&OpenRow, &Subject),
        watched: &mut Watched,
    ) {
        let Some(began) = watched.outage.or(watched.gap) else {
            return;
        };
        let mut ends = self.new_ends(row, subject, watched, began);
        while let Some(at) = sources
            .alerts
            .next_recheck(&subject.name, watched.rechecked_at)
        {
            let wait = between(cx.wall(), at).min(BOOT_WAIT);
            let due = *watched.recheck_due.get_or_insert(cx.now + wait);
            if cx.now < due {
                self.rechecks.insert((due, row.slot));
                break;
            }

            watched.recheck_due = None;
            watched.rechecked_at = Some(at);
            ends.extend((at > began).then(|| End::of_sharing(at)));
        }

        if let Some(end) = ends.iter().max_by_key(|it| it.at) {
            let is_excused = ends.iter().any(|it| it.is_window) || self.is_excused(row.slot);
            // The owner's report about an earlier end must not be taken for one about this end.
            let ended = self.covers.ended_after(began).iter().map(|it| it.0.at);
            let earlier = ended.take_while(|at| *at < end.at).last();
            let floor = earlier.map(|at| after(at, Duration::from_secs(1)).min(end.at));
            let from = floor.map_or(end.from, |at| at.max(end.from));
            let hold = Hold::for_check(cx, row, &End { from, ..*end }, is_excused);
            self.begin_hold(row.slot, hold);
        }
    }

    fn examine_job(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        (row, subject): (&OpenRow, &Subject),
        watched: &mut Watched,
        runs: Runs,
    ) {
        let missed = if runs.has_failed { runs.last } else { runs.due };
        let began = watched.outage.unwrap_or(missed);
        watched.is_excused &= began <= cx.wall();
        let mut ends = self.new_ends(row, subject, watched, began.min(missed));
        // A run that was due before a cover, and whose grace ends after it, has not been missed during it.
        ends.retain(|it| {
            it.from <= missed || watched.outage.is_some_and(|at| at < it.at) || watched.is_excused
        });
        // A dependency does not explain a failure that the job reported before its outage.
        ends.retain(|it| !it.is_recovery || !runs.has_failed || it.from <= runs.last);
        let Some(end) = ends.iter().max_by_key(|it| it.at) else {
            return;
        };
        watched.is_excused |= ends.iter().any(|it| it.is_window && it.from <= began)
            && sources.alerts.outage_began(row.name()).is_none();
        // A job gets one wait until it succeeds, or recurring windows could hide it for ever. So the wait
        // begins only when the last cover has ended.
        let active = self.covers.active();
        let patterns = self.covers.quiet().patterns;
        self.matches += active.len();
        let is_covered = active.iter().any(|it| {
            (is_window(it) || !watched.is_excused)
                && it.covers(subject, Kind::Outage, it.from, patterns)
        });
        let spent = self.all.get(&row.slot).filter(|it| it.is_for_run());
        let grace = row.definition.probe.push().map(|it| it.grace);
        let is_renewal = spent
            .zip(grace)
            .is_some_and(|(it, grace)| it.was_spoiled_by(end, grace));
        if !is_covered
            && (spent.is_none() || is_renewal)
            && let Some(deadline) = sources.jobs.deadline_after(cx, row.slot, end.at)
        {
            let is_excused = std::mem::take(&mut watched.is_excused);
            let mut hold = Hold::for_run(cx, end.at, deadline, is_excused);
            hold.is_renewal = is_renewal;
            self.begin_hold(row.slot, hold);
        }
    }

    /// The ends later than `began` that affect a target and have not been applied to it yet.
    fn new_ends(
        &mut self,
        row: &Row,
        subject: &Subject,
        watched: &Watched,
        began: Wall,
    ) -> Vec<End> {
        let is_new = |end: &End| end.number > watched.seen && end.at > began;
        let mut ends = Vec::new();
        for name in &watched.dependencies {
            // A dependency that cannot be checked suppresses only the alerts about gaps.
            if let Some(&(end, is_gap)) = self.recoveries.get(name)
                && is_new(&end)
                && (!is_gap || watched.gap.is_some())
            {
                ends.push(end);
                if watched.outage.or(watched.gap).is_some() {
                    self.pass_on(row.shared_name(), end, is_gap);
                }
            }
        }
        let ended = self.covers.ended_after(began);
        let patterns = self.covers.quiet().patterns;
        let selects = |it: &Silence| it.covers(subject, Kind::Outage, it.from, patterns);
        self.matches += ended.len();
        let covers = ended
            .iter()
            .filter(|(end, cover)| is_new(end) && selects(cover));
        ends.extend(covers.map(|(end, _)| *end));
        ends
    }

    fn begin_hold(&mut self, slot: Slot, hold: Hold) {
        self.all.insert(slot, hold);
        self.effects.push_back(Effect::Changed(slot));
    }

    fn end_hold(&mut self, slot: Slot) {
        if self.all.remove(&slot).is_some_and(|it| it.is_active) {
            self.effects.push_back(Effect::Changed(slot));
        }
    }
}
