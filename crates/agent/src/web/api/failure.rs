//! Formats a target's error for the API, events and the UI.

use health::{CheckResult, FIRST_HEARTBEAT, Reason, Row, State};

use crate::telemetry::statistics::Reading;

/// Joins a reason and its detail, as in "refused: 127.0.0.1:9". Returns `None` without a reason.
pub(crate) fn failure(reason: Reason, detail: Option<&str>) -> Option<String> {
    if reason == Reason::None {
        return None;
    }
    let words = reason.description();
    // Further lines are a job's output, which does not fit a table.
    let detail = detail.and_then(|detail| detail.lines().next());
    Some(match detail.filter(|detail| !detail.is_empty()) {
        None => words,
        Some(detail) if reason == Reason::NoLiveNode => detail.to_owned(),
        Some(detail) => format!("{words}: {detail}"),
    })
}

/// Marks an error that only one node observed because no other could vote.
pub(crate) fn with_sole_voter(error: Option<String>, sole_voter: Option<&str>) -> Option<String> {
    match (error, sole_voter) {
        (Some(error), Some(node)) => Some(format!("{error} (seen by {node} alone)")),
        (error, _) => error,
    }
}

/// The reason's stable code; `None` without a reason.
pub(crate) fn code(reason: Reason) -> Option<String> {
    (reason != Reason::None).then(|| reason.code())
}

/// The error of `row`: from its last check if that failed, otherwise from its current outage.
/// A job that has never reported says so.
pub(crate) fn error_of(row: &Row, reading: &Reading) -> Option<String> {
    if row.is_overall() || row.has_no_live_node() {
        // The detail names the zones, and those that fail with their reasons.
        return row.status().detail.as_deref().map(str::to_owned);
    }
    let votes = (row.state() == State::Down).then(|| row.votes()).flatten();
    let sole_voter = votes
        .as_ref()
        .and_then(|votes| votes.sole_voter(State::Down));
    let error = if let Some(CheckResult::Failed(reason)) = reading.last.map(|last| last.result) {
        failure(reason, reading.detail.as_deref())
    } else if row.is_outage() {
        let status = row.status();
        failure(status.reason, status.detail.as_deref())
    } else {
        row.awaits_first_heartbeat()
            .then(|| FIRST_HEARTBEAT.to_owned())
    };
    with_sole_voter(error, sole_voter.map(|node| &**node))
}
