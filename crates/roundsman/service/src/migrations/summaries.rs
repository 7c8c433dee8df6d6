//! Places the totals of each period within it, by the times of the incidents and the windows. Pure.

use std::collections::BTreeSet;

use base::Wall;
use history::ledger::{Caveat, Phase, Span, Spans, Summary};

use super::periods::{Evidence, Measured, SLACK, measure};
use super::plan::Plan;

/// What is known about a part of a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Outage,
    OutageInWindow,
    Window,
    Other,
    /// It borders on a period without checks, and the observed time fits elsewhere.
    Unchecked,
}

/// Where the time of each phase is put, in this order, as far as there is room.
const PLACES: [(Phase, [Kind; 5]); 4] = {
    use Kind::{Other, Outage, OutageInWindow, Unchecked, Window};
    [
        (
            Phase::Down,
            [Outage, OutageInWindow, Other, Window, Unchecked],
        ),
        (
            Phase::MaintenanceDown,
            [OutageInWindow, Outage, Window, Other, Unchecked],
        ),
        (
            Phase::MaintenanceUp,
            [Window, Other, Unchecked, OutageInWindow, Outage],
        ),
        (
            Phase::Up,
            [Other, Window, Unchecked, Outage, OutageInWindow],
        ),
    ]
};

type Part = (Span, Kind, Summary);

/// Returns a target's summaries for the plan's range. They follow each other from its first check on.
#[must_use]
pub fn summaries(plan: &Plan, evidence: &Evidence<'_>, now: Wall) -> Vec<(Span, Summary)> {
    let outages = Spans::from_iter(evidence.incidents.iter().copied());
    let mut all: Vec<(Span, Summary)> = Vec::new();
    for period in measure(plan, evidence, &outages, now) {
        for (span, _, summary) in place(&period, &outages, evidence.maintenance) {
            match all.last_mut() {
                Some((last, sum)) if is_uniform((*last, sum), (span, &summary)) => {
                    last.until = span.until;
                    (0..4).for_each(|at| sum.millis[at] += summary.millis[at]);
                }
                _ => all.push((span, summary)),
            }
        }
    }
    all
}

/// Whether two summaries have no time, or all their time in the same phase, and differ in nothing else.
fn is_uniform(a: (Span, &Summary), b: (Span, &Summary)) -> bool {
    let scaled = |(span, summary): (Span, &Summary)| {
        let is_whole = summary
            .millis
            .iter()
            .all(|it| [0, span.length()].contains(it));
        let millis = summary.millis.map(|it| it.min(1));
        is_whole.then_some(Summary { millis, ..*summary })
    };
    a.0.until == b.0.from && scaled(a).is_some() && scaled(a) == scaled(b)
}

fn place(period: &Measured, outages: &Spans, windows: &Spans) -> Vec<Part> {
    let mut parts = parts(period, outages, windows);
    for (phase, kinds) in PLACES {
        let mut rest = period.millis[phase as usize];
        for (rank, kind) in kinds.into_iter().enumerate() {
            // Stored downtime is rounded up, so a little more than the incidents explain belongs to them.
            let first = parts.iter_mut().find(|it| it.2.millis[phase as usize] > 0);
            if let Some(first) =
                first.filter(|_| phase == Phase::Down && rank == 2 && rest <= SLACK)
            {
                first.2.millis[phase as usize] += std::mem::take(&mut rest);
            }
            rest -= spread(&mut parts, kind, phase, rest);
        }
    }

    let is_outage = |kind| matches!(kind, Kind::Outage | Kind::OutageInWindow);
    let has_down = |it: &Summary| it.millis[Phase::Down as usize] > 0;
    let is_guess = parts.iter().any(|it| !is_outage(it.1) && has_down(&it.2));
    for (_, kind, summary) in &mut parts {
        let is_unplanned = has_down(summary) || *kind == Kind::Outage && !period.has_exclusion;
        (summary.begins_down, summary.ends_down) = (is_outage(*kind), is_outage(*kind));
        summary.outages = is_outage(*kind).into();
        summary.unplanned = (is_outage(*kind) && is_unplanned).into();
        summary.caveats.mark(Caveat::Estimated, is_guess);
    }
    parts
}

/// Cuts a period wherever an outage or a window begins or ends.
fn parts(period: &Measured, outages: &Spans, windows: &Spans) -> Vec<Part> {
    let span = period.span;
    let mut checked = period.span;
    let observed = period.millis.iter().sum::<i64>().min(span.length());
    match period.borders_unchecked {
        [true, false] => checked.from = span.until - observed,
        [false, true] => checked.until = span.from + observed,
        _ => {}
    }

    let spans = outages.within(span).chain(windows.within(span));
    let cuts = spans
        .chain([span, checked])
        .flat_map(|it| [it.from, it.until]);
    let cuts = Vec::from_iter(BTreeSet::from_iter(cuts));

    let summary = Summary {
        is_converted: true,
        caveats: period.caveats,
        ..Summary::default()
    };
    Vec::from_iter(cuts.windows(2).map(|cut| {
        let from = cut[0];
        let until = cut[1];
        let part = Span { from, until };
        let kind = match (outages.overlap(part) > 0, windows.overlap(part) > 0) {
            (true, false) => Kind::Outage,
            (true, true) => Kind::OutageInWindow,
            (false, true) => Kind::Window,
            (false, false) if part.within(checked).is_empty() => Kind::Unchecked,
            (false, false) => Kind::Other,
        };
        (part, kind, summary)
    }))
}

/// Spreads up to `millis` evenly over the room that is left in the parts of one kind. Returns how much fitted.
fn spread(parts: &mut [Part], kind: Kind, phase: Phase, millis: i64) -> i64 {
    let room_in = |it: &Part| (it.0.length() - it.2.millis.iter().sum::<i64>()).max(0);
    let mut room: i64 = parts.iter().filter(|it| it.1 == kind).map(room_in).sum();
    let fitting = millis.min(room);
    let mut rest = fitting;
    for part in parts.iter_mut().filter(|it| it.1 == kind) {
        // All three are at most a week, so the product fits.
        let share = (rest * room_in(part)).checked_div(room).unwrap_or(0);
        (room, rest) = (room - room_in(part), rest - share);
        part.2.millis[phase as usize] += share;
    }
    fitting
}
