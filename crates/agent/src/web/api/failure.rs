//! The words in which a target's trouble is told: one place for API, events and page.

use health::{Finding, Reason, Row, State};

use crate::telemetry::statistics::Reading;

/// "refused: 127.0.0.1:9": the reason's words and what was special this time; `None` without a
/// reason.
pub(crate) fn failure(reason: Reason, detail: Option<&str>) -> Option<String> {
    if reason == Reason::None {
        return None;
    }
    let words = reason.words();
    // Further lines are a job's output, which does not fit a table.
    let detail = detail.and_then(|detail| detail.lines().next());
    Some(match detail.filter(|detail| !detail.is_empty()) {
        None => words,
        Some(detail) => format!("{words}: {detail}"),
    })
}

/// The same for a `down` that rests on one node's word, because no other was left to ask.
pub(crate) fn told_by(error: Option<String>, sole_voter: Option<&str>) -> Option<String> {
    match (error, sole_voter) {
        (Some(error), Some(node)) => Some(format!("{error} (seen by {node} alone)")),
        (error, _) => error,
    }
}

/// The reason's stable code; `None` without a reason.
pub(crate) fn code(reason: Reason) -> Option<String> {
    (reason != Reason::None).then(|| reason.code())
}

/// Why `row` is in trouble: its last outcome if that failed, else its status if it is an outage.
pub(crate) fn error_of(row: &Row, reading: &Reading) -> Option<String> {
    let votes = (row.state() == State::Down).then(|| row.votes()).flatten();
    let sole_voter = votes
        .as_ref()
        .and_then(|votes| votes.sole_voter(State::Down));
    let error = if let Some(Finding::Failed(reason)) = reading.last.map(|last| last.finding) {
        failure(reason, reading.detail.as_deref())
    } else if row.is_outage() {
        let status = row.status();
        failure(status.reason, status.detail.as_deref())
    } else {
        None
    };
    told_by(error, sole_voter.map(|node| &**node))
}
