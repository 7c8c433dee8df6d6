//! Explains a target's state in a sentence, for the API and for its page.

use agent::handle::NodeHandle;
use base::{Duration, Wall};
use config_reader::duration_text;
use health::{CheckRecord, CheckResult, Reason, State as Condition};
use net::text::rfc3339;

use super::TargetDetails;
use crate::targets::failure::{failure, last_detail, shown_detail, zones_detail};

/// Describes a failure, given its reason and as much of its detail as the reader may see.
pub type DescribeFailure = fn(Reason, Option<&str>) -> Option<String>;

/// What differs between the explanation of a state in the API and on a page.
struct Wording {
    since: String,
    /// Formats the config keys that decided the state, such as "fall 3".
    cite: fn(&str) -> String,
    failure: DescribeFailure,
}

impl TargetDetails {
    pub(super) fn why(&self) -> String {
        let wording = Wording {
            since: moment(self.row.status.since, self.is_of_today()),
            cite: |keys| format!(" ({keys})"),
            failure,
        };
        self.explain(&wording)
    }

    /// Whether the target is shown as unknown only because no check has passed since its results were reset.
    ///
    /// A restart discards the results, and with them the time of the last pass. A target that
    /// is up is then treated as stale after a failure, although its checks are on time.
    pub fn awaits_first_pass(&self, handle: &NodeHandle) -> bool {
        let Some(last) = self.reading.last else {
            return false;
        };
        let age = Duration::from_millis(self.wall.0.abs_diff(last.at.0));
        let is_on_time = !handle.view().is_stale(&self.row, Some(age));
        let is_failure = |check: &CheckRecord| matches!(check.result, CheckResult::Failed(_));

        self.is_stale_up() && is_on_time && self.recent.iter().all(is_failure)
    }

    /// Whether the stored state is `up`, but is not shown because no recent check supports it.
    fn is_stale_up(&self) -> bool {
        self.row.status.state == Condition::Up && self.shown.state != Condition::Up
    }

    /// Like `why`, for a page: without config keys, and with each time in RFC 3339 after the word "since".
    /// `None` if it would add nothing to "up".
    pub fn remark(&self, handle: &NodeHandle, failure: DescribeFailure) -> Option<String> {
        let wording = Wording {
            since: rfc3339(self.shown.since),
            cite: |_| String::new(),
            failure,
        };

        if self.is_stale_up() {
            let pending = self.pending(&wording);
            return Some(if self.awaits_first_pass(handle) {
                format!("it was up before the last edit or restart{pending}")
            } else {
                let since = &wording.since;
                format!("no recent result since {since}; it was up before that{pending}")
            });
        }

        let is_well = self.shown.state == Condition::Up && !self.row.awaits_first_heartbeat();
        let has_more = if self.row.is_overall() {
            self.row.status.detail.is_some()
        } else {
            !self.row.definition.probe.is_push() && !self.pending(&wording).is_empty()
        };
        (!is_well || has_more).then(|| self.explain(&wording))
    }

    fn explain(&self, wording: &Wording) -> String {
        let Wording { since, cite, .. } = wording;
        let status = &self.row.status;
        let rule = self.row.definition.rule;
        let mut why = match status.state {
            Condition::Paused => {
                return format!("paused since {since} {}", self.paused_by);
            }
            Condition::Unknown if self.row.has_no_live_node() => {
                let cause = self.cause(wording);
                return format!("unknown since {since}{cause}; other zones never check it");
            }
            _ if let Some(cause) = status.permanent_gap_cause() => {
                let cause = cause.description();
                return format!("unknown since {since} because it cannot be checked: {cause}");
            }
            _ if status.is_container_gone() => {
                return format!("unknown since {since} because its container is gone");
            }
            _ if self.row.awaits_first_heartbeat() => {
                return format!("{} since {since}", health::FIRST_HEARTBEAT);
            }
            Condition::Up if self.shown.state != Condition::Up => {
                format!("unknown: no recent result; it was up from {since} until its last check")
            }
            Condition::Unknown if status.transition == 0 => {
                "unknown: not enough checks yet".to_owned()
            }
            state if self.row.is_overall() => {
                let zones = zones_detail(status.detail.as_ref(), self.audience);
                let zones = zones.unwrap_or("no zone with fresh data reports a failure");
                return format!("{} since {since}: {zones}", state.name());
            }
            Condition::Unknown => {
                format!(
                    "unknown since {since}: no conclusive result{}",
                    self.cause(wording)
                )
            }
            Condition::Up => {
                let mut transitions = self.changes.iter().map(|change| change.transition);
                let last = transitions.rfind(|transition| !transition.is_crash());
                let from = last.map(|transition| transition.from);
                let because = if from == Some(Condition::Down) {
                    checks(rule.rise, "passed") + &cite(&format!("rise {}", rule.rise))
                } else {
                    "a check passed".to_owned()
                };
                format!("up since {since} because {because}")
            }
            Condition::Down => {
                let (checks, demand) = if rule.of > rule.fall {
                    let failed = format!("{} of {} checks in a row failed", rule.fall, rule.of);
                    (failed, format!("fall {} of {}", rule.fall, rule.of))
                } else {
                    (checks(rule.fall, "failed"), format!("fall {}", rule.fall))
                };
                format!(
                    "down since {since} because {checks}{}{}",
                    cite(&demand),
                    self.cause(wording)
                )
            }
        };

        why.push_str(&self.pending(wording));
        if self.row.votes.as_ref().is_some_and(|votes| votes.contested) {
            why.push_str("; contested: most of the voting nodes can reach it");
        }
        why
    }

    fn cause(&self, wording: &Wording) -> String {
        let status = &self.row.status;
        let detail = shown_detail(status.reason, status.detail.as_ref(), self.audience);
        (wording.failure)(status.reason, detail)
            .map(|error| format!(": {error}"))
            .unwrap_or_default()
    }

    /// Describes the progress towards the next state change.
    fn pending(&self, wording: &Wording) -> String {
        let rule = self.row.definition.rule;
        let (failures, successes) = self
            .counters
            .as_ref()
            .map_or((0, 0), |c| (c.failures, c.successes));
        let mut pending = match self.row.status.state {
            Condition::Down if successes > 0 => {
                format!(
                    "; {} since, {} needed to recover",
                    checks(successes, "passed"),
                    rule.rise
                )
            }
            Condition::Up | Condition::Unknown if failures > 0 => {
                let reason = self
                    .last_failure(wording)
                    .map(|words| format!(" ({words})"));
                let reason = reason.unwrap_or_default();
                format!(
                    "; {} since{reason}, {} needed to mark it down",
                    checks(failures, "failed"),
                    rule.fall
                )
            }
            _ => String::new(),
        };

        if let Some(retry_interval) = self.pending_retry() {
            pending.push_str("; retrying every ");
            pending.push_str(&duration_text(retry_interval));
        }
        if let Some(CheckResult::Inconclusive(inconclusive)) =
            self.reading.last.map(|last| last.result)
        {
            pending.push_str("; the last check was inconclusive: ");
            pending.push_str(inconclusive.description());
        }
        pending
    }

    /// Why the last check failed, if it did.
    fn last_failure(&self, wording: &Wording) -> Option<String> {
        match self.reading.last?.result {
            CheckResult::Failed(reason) => {
                (wording.failure)(reason, last_detail(&self.reading, self.audience))
            }
            CheckResult::Passed | CheckResult::Inconclusive(_) => None,
        }
    }

    /// Whether the last change was today (UTC), so that the date can be omitted.
    fn is_of_today(&self) -> bool {
        rfc3339(self.row.status.since)[..10] == rfc3339(self.wall)[..10]
    }
}

/// "02:14:03 UTC", with the day before it unless it was today.
fn moment(at: Wall, is_today: bool) -> String {
    let text = rfc3339(at);
    let day = &text[..10];
    let time = &text[11..19];
    if is_today {
        format!("{time} UTC")
    } else {
        format!("{day} {time} UTC")
    }
}

fn checks(count: u16, result: &str) -> String {
    match count {
        1 => format!("1 check {result}"),
        n => format!("{n} checks in a row {result}"),
    }
}
