//! Decides whether a target has an incident, as a pure function of its [`Facts`]. Start reading at
//! [`decide_condition`].
//!
//! The stored status is not enough. A node that returns from a partition may find a target marked
//! as down since ten minutes ago. That outage may be over, so it waits for one more check.

use base::{Duration, Time, Wall};
use model::Reason;

use crate::timing::{CONFIRM_MAX, LOSSY_DELAY, RETRY_AFTER};

/// What this node knows about a target.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    /// How many passed checks in a row end an outage.
    pub(super) rise: u16,
    pub(super) outage: Option<OutageFacts>,
    pub(super) gap: Gap,
    /// The target is paused, or a recent check supports its status. For an outage, that check must
    /// have run since this node learned of it.
    pub(super) is_confirmed: bool,
    /// The start of the outage or gap that sinks may have been notified of.
    pub(super) notified_start: Option<Wall>,
    /// A result or a pause has changed the status since `notified_start`.
    pub(super) has_changed_since_notified: bool,
    /// The target is up, but a zone that saw the notified outage has not recovered.
    pub(super) ongoing_zone_failure: Option<Reason>,
    /// A link that still loses packets has caused the notified gap.
    pub(super) is_lossy: bool,
}

/// An outage in the target's stored status.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutageFacts {
    /// It began so long ago that it may be over, or a wrong clock has dated it.
    pub(super) may_be_outdated: bool,
    /// This node did not know of it, or must learn it anew because it owns the target and has just
    /// reconnected.
    pub(super) is_newly_learned: bool,
    /// The uplink has returned since the last check.
    pub(super) is_reconnected: bool,
    /// Whether the last check passed; `None` if this node does not check the target.
    pub(super) last_check_passed: Option<bool>,
}

/// Whether any node can check the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Gap {
    #[default]
    None,
    /// No node can, but not yet for as long as a verdict takes.
    Young,
    /// No node has been able to for long enough that the gap is an incident.
    Lasting {
        since: Wall,
        /// When the lost uplink or zone returned, if it has.
        returned_at: Option<Time>,
    },
    /// The cause is gone, but there is no result yet. Over a lossy link, the cause comes and goes.
    Ending,
}

/// The state of a wait for the evidence that decides a target's incident. The target is examined
/// again when it has a result or the wait ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ResultWait {
    /// When the wait ends without a result.
    pub(super) until: Option<Time>,
    /// The last check on this node has passed, although the outage continues.
    last_check_passed: bool,
    /// From when the results on a lossy link count as steady.
    steady_at: Option<Time>,
}

impl ResultWait {
    fn ending_at(until: Time) -> Self {
        Self {
            until: Some(until),
            ..Self::default()
        }
    }

    /// The time from which a check counts as evidence: [`CONFIRM_MAX`] before the wait ends.
    pub(super) fn needs_check_since(&self) -> Option<Time> {
        self.until.map(|until| until - CONFIRM_MAX)
    }
}

/// Whether a target has an outage or a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Clear,
    Outage,
    /// The status shows an outage, but a check must confirm it first.
    PendingOutage,
    /// No node has been able to check the target since this time.
    Gap(Wall),
    /// The same, but the next check may end the gap.
    PendingGap(Wall),
    /// The outage that began at this time continues, although the target is up.
    StillDown(Wall, Reason),
    /// Sinks know of an incident, and only a result may end it.
    AwaitingResult,
}

impl Condition {
    /// An incident is *pending* while it lacks evidence, so that sinks get neither an alert nor a
    /// recovery. `awaits_dependency` says that a dependency, which may be the cause, is being
    /// checked.
    pub(super) const fn is_pending(self, awaits_dependency: bool) -> bool {
        match self {
            Self::Clear | Self::StillDown(..) => false,
            Self::Outage | Self::Gap(_) => awaits_dependency,
            Self::PendingOutage | Self::PendingGap(_) | Self::AwaitingResult => true,
        }
    }
}

pub(super) fn decide_condition(
    facts: &Facts,
    wait: ResultWait,
    now: Time,
) -> (Condition, Option<ResultWait>) {
    if let Some(outage) = facts.outage {
        match wait_for_confirmation(facts, outage, wait, now) {
            Some(next_wait) => (Condition::PendingOutage, Some(next_wait)),
            None => (Condition::Outage, None),
        }
    } else if let Gap::Lasting { since, returned_at } = facts.gap {
        during_gap(facts, since, returned_at, now)
    } else {
        without_outage_or_lasting_gap(facts, wait, now)
    }
}

/// Begins or continues the wait for a check that confirms an old outage, which may be over. Returns
/// `None` if no wait is needed, or if it has run out.
fn wait_for_confirmation(
    facts: &Facts,
    outage: OutageFacts,
    wait: ResultWait,
    now: Time,
) -> Option<ResultWait> {
    let needs_confirmation = outage.may_be_outdated && !facts.is_confirmed;
    if !needs_confirmation {
        return None;
    }

    let time_to_recover = facts.interval * u32::from(facts.rise);
    let deadline = match wait.until {
        Some(running_deadline) => running_deadline,
        None if outage.is_newly_learned => now + confirmation_wait(outage, time_to_recover),
        None => return None,
    };

    // If this node no longer checks the target, use the result that the wait has kept.
    let last_check_passed = outage.last_check_passed.unwrap_or(wait.last_check_passed);

    // While checks pass, the target gets extra time to be marked as up.
    let extra_time = if last_check_passed {
        time_to_recover
    } else {
        Duration::ZERO
    };

    let is_waiting = now < deadline + extra_time;
    is_waiting.then_some(ResultWait {
        last_check_passed,
        ..ResultWait::ending_at(deadline)
    })
}

/// The wait is longer after a reconnection, because no check could pass while the uplink was lost.
fn confirmation_wait(outage: OutageFacts, rise_time: Duration) -> Duration {
    if outage.is_reconnected {
        CONFIRM_MAX + rise_time
    } else {
        CONFIRM_MAX
    }
}

/// A gap is pending just after the uplink or the zone has returned, because the next check may
/// end it.
fn during_gap(
    facts: &Facts,
    since: Wall,
    returned_at: Option<Time>,
    now: Time,
) -> (Condition, Option<ResultWait>) {
    let result_due = returned_at.map(|at| at + RETRY_AFTER + facts.timeout);
    match result_due {
        Some(until) if now < until => (
            Condition::PendingGap(since),
            Some(ResultWait::ending_at(until)),
        ),
        _ => (Condition::Gap(since), None),
    }
}

/// If sinks were notified of an incident, `Clear` sends them a recovery. That needs proof that the
/// incident is over, and a mere lack of bad news is not enough.
fn without_outage_or_lasting_gap(
    facts: &Facts,
    wait: ResultWait,
    now: Time,
) -> (Condition, Option<ResultWait>) {
    let Some(began) = facts.notified_start else {
        return (Condition::Clear, wait_that_closes_gap(facts));
    };
    if !facts.has_changed_since_notified {
        return clear_once_results_are_steady(facts, wait, now);
    }

    // A result or a pause has ended the incident, unless one of the zones still fails.
    let condition = match facts.ongoing_zone_failure {
        Some(reason) => Condition::StillDown(began, reason),
        None => Condition::Clear,
    };
    (condition, wait_that_closes_gap(facts))
}

/// Decides whether an incident that has left the status unchanged is over. A target stays `up`
/// during a gap, which only a new result or a pause ends. If the link loses packets, one result may
/// be luck, so more must follow.
fn clear_once_results_are_steady(
    facts: &Facts,
    wait: ResultWait,
    now: Time,
) -> (Condition, Option<ResultWait>) {
    let steady_at = wait.steady_at.unwrap_or(now + time_to_rule_out_luck(facts));
    let may_be_luck = facts.is_lossy && now < steady_at;
    if facts.is_confirmed && !may_be_luck {
        return (Condition::Clear, wait_that_closes_gap(facts));
    }

    // A gap that is not an incident yet has its own timer, so the target needs no wait.
    if facts.gap == Gap::Young {
        return (Condition::AwaitingResult, None);
    }

    let next_wait = ResultWait {
        // Without a recent result, the wait for steady results starts again.
        steady_at: facts.is_confirmed.then_some(steady_at),
        ..ResultWait::default()
    };
    (Condition::AwaitingResult, Some(next_wait))
}

/// A wait without a time limit, if the cause of the target's gap is gone. The target is then
/// examined again at its first result, which closes the gap.
fn wait_that_closes_gap(facts: &Facts) -> Option<ResultWait> {
    (facts.gap == Gap::Ending).then(ResultWait::default)
}

/// How long [`Facts::is_confirmed`] must stay true on a lossy link, where one result may be luck.
/// Results must keep coming for [`LOSSY_DELAY`], and the last one counts as recent for two more
/// intervals.
fn time_to_rule_out_luck(facts: &Facts) -> Duration {
    LOSSY_DELAY + facts.interval * 2
}

#[cfg(test)]
mod tests {
    use super::Condition::{AwaitingResult, Clear, PendingGap, PendingOutage, StillDown};
    use super::*;

    const BEGAN: Wall = Wall(1_000);
    const DOWN: Condition = Condition::Outage;
    const GAP: Condition = Condition::Gap(BEGAN);

    /// The facts of a target with the default settings, from words that name what differs from a healthy one.
    fn facts(words: &str) -> Facts {
        let has = |word: &str| words.split(' ').any(|it| it == word);
        let outage = OutageFacts {
            may_be_outdated: has("old"),
            is_newly_learned: has("news"),
            is_reconnected: has("reconnected"),
            last_check_passed: (!has("elsewhere")).then(|| has("passes")),
        };
        let gaps = [
            ("young", Gap::Young),
            ("ending", Gap::Ending),
            (
                "gap",
                Gap::Lasting {
                    since: BEGAN,
                    returned_at: has("returned").then_some(Time::ZERO),
                },
            ),
        ];
        Facts {
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(2),
            rise: 2,
            outage: has("down").then_some(outage),
            gap: gaps.into_iter().find(|it| has(it.0)).unwrap_or_default().1,
            is_confirmed: has("confirmed"),
            notified_start: has("notified").then_some(BEGAN),
            has_changed_since_notified: has("changed"),
            ongoing_zone_failure: has("zone").then_some(Reason::Refused),
            is_lossy: has("lossy"),
        }
    }

    /// Each row has steps of (second, facts, condition, whether the target still waits for a
    /// result).
    #[test]
    fn the_table_of_conditions() {
        let pending = (0, "down old news", PendingOutage, true);
        let reconnected = (0, "down old news reconnected", PendingOutage, true);
        let recovering = (15, "down old passes", PendingOutage, true);
        let lossy = (0, "notified lossy confirmed", AwaitingResult, true);
        let unlucky = (30, "notified lossy", AwaitingResult, true);
        #[rustfmt::skip]
        let rows: [&[(u64, &str, Condition, bool)]; 23] = [
            &[(0, "confirmed", Clear, false)],
            &[(0, "down news", DOWN, false)],
            &[(0, "down old", DOWN, false)],
            &[(0, "down gap", DOWN, false)],
            &[pending, (1, "down old confirmed", DOWN, false)],
            &[pending, (19, "down old", PendingOutage, true), (20, "down old", DOWN, false)],
            &[reconnected, (39, "down old", PendingOutage, true), (40, "down old", DOWN, false)],
            &[pending, recovering, (39, "down old elsewhere", PendingOutage, true)],
            &[pending, recovering, (40, "down old passes", DOWN, false)],
            &[pending, recovering, (25, "down old", DOWN, false)],
            &[(0, "young", Clear, false)],
            &[(0, "ending", Clear, true)],
            &[(0, "gap", GAP, false)],
            &[(11, "gap returned", PendingGap(BEGAN), true), (12, "gap returned", GAP, false)],
            &[(0, "notified", AwaitingResult, true), (9_999, "notified", AwaitingResult, true)],
            &[(0, "notified young", AwaitingResult, false)],
            &[(0, "notified confirmed", Clear, false)],
            &[(0, "notified changed", Clear, false)],
            &[(0, "notified changed zone", StillDown(BEGAN, Reason::Refused), false)],
            &[(0, "changed zone", Clear, false)],
            &[lossy, (64, lossy.1, AwaitingResult, true), (65, lossy.1, Clear, false)],
            &[lossy, unlucky, (65, lossy.1, AwaitingResult, true)],
            &[lossy, (1, "notified confirmed", Clear, false)],
        ];
        for row in rows {
            let mut wait = None;
            for &(second, words, expected, is_waiting) in row {
                let now = Time::ZERO + Duration::from_secs(second);
                let found = decide_condition(&facts(words), wait.unwrap_or_default(), now);
                wait = found.1;
                assert_eq!(
                    (found.0, wait.is_some()),
                    (expected, is_waiting),
                    "{second} s of {row:?}"
                );
            }
        }
    }
}
