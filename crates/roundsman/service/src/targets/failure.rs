//! Formats a target's error for the API, events and the UI.

use agent::telemetry::statistics::Reading;
use health::journal::Incident;
use health::{
    Audience, CheckResult, Detail, FIRST_HEARTBEAT, InconclusiveReason, Phase, Private, Reason,
    Row, State,
};

/// The detail of a check or status with this reason, if `audience` may read it.
///
/// A visitor reads only the details that quote no output, file or response.
/// The reason decides, because stored statuses, events and incidents do not record their kind of probe.
pub(crate) fn shown_detail(
    reason: Reason,
    detail: Option<&Private>,
    audience: Audience,
) -> Option<&str> {
    detail?.show_if(audience, |text| match reason {
        Reason::None => [FIRST_HEARTBEAT, Incident::NO_CAUSE].contains(&text),
        // Any other detail may be the error of a token endpoint.
        Reason::Status(_) => matches!(Detail::parse(text), Detail::Expected(_)),
        Reason::Refused
        | Reason::Unreachable
        | Reason::Timeout(Phase::Resolve | Phase::Connect)
        | Reason::NameNotFound
        | Reason::NameServer
        | Reason::Denied
        | Reason::BodyMismatch
        | Reason::HeaderMismatch
        | Reason::CertExpired
        | Reason::CertNotYetValid
        | Reason::CertExpiresSoon
        | Reason::CertWrongHost
        | Reason::CertUntrusted
        | Reason::CertIncompleteChain
        | Reason::CertInvalid
        | Reason::TlsHandshake
        | Reason::Unconfirmed
        | Reason::Missed
        | Reason::Unfinished
        | Reason::NoLiveNode
        | Reason::DomainExpired
        | Reason::DomainNotRegistered
        | Reason::DomainSuspended => true,
        _ => false,
    })
}

/// The detail of the last check, if `audience` may read it.
pub fn last_detail(reading: &Reading, audience: Audience) -> Option<&str> {
    let reason = match reading.last?.result {
        CheckResult::Failed(reason) => reason,
        CheckResult::Inconclusive(why)
            if InconclusiveReason::PERMANENT_GAP_CAUSES.contains(&why) =>
        {
            return reading.detail.as_ref()?.show_if(audience, |_| true);
        }
        // The date is never shown without its domain. It may be left from before an edit of the kind.
        CheckResult::Passed if reading.domain_expiry.is_some() => {
            let names_domain =
                |text: &str| matches!(Detail::parse(text), Detail::Registered { .. });
            return reading.detail.as_ref()?.show_if(audience, names_domain);
        }
        CheckResult::Passed | CheckResult::Inconclusive(_) => Reason::None,
    };
    shown_detail(reason, reading.detail.as_ref(), audience)
}

/// The detail of an overall status, which names the zones, and those that fail with their reasons.
pub(super) fn zones_detail(detail: Option<&Private>, audience: Audience) -> Option<&str> {
    // A target that has just been given `each` still has the detail of its last check.
    detail?.show_if(audience, |text| match Detail::parse(text) {
        Detail::ByZone(zones) => zones.has_failure(),
        Detail::NoLiveNode(_) => true,
        _ => false,
    })
}

/// Like [`failure`], with as much of a stored detail as `audience` may read.
pub(super) fn shown_failure(
    reason: Reason,
    detail: Option<&Private>,
    audience: Audience,
) -> Option<String> {
    failure(reason, shown_detail(reason, detail, audience))
}

/// Joins a reason and its detail, as in "refused: 127.0.0.1:9". Returns `None` without a reason.
pub fn failure(reason: Reason, detail: Option<&str>) -> Option<String> {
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
pub fn with_sole_voter(error: Option<String>, sole_voter: Option<&str>) -> Option<String> {
    match (error, sole_voter) {
        (Some(error), Some(node)) => Some(format!("{error} (seen by {node} alone)")),
        (error, _) => error,
    }
}

/// The reason's stable code; `None` without a reason.
pub(super) fn code(reason: Reason) -> Option<String> {
    (reason != Reason::None).then(|| reason.code())
}

/// Why `row` cannot be checked until the config changes. Only a last check has the remedy.
fn permanent_gap_text(row: &Row, reading: &Reading, audience: Audience) -> Option<String> {
    let stored = row.permanent_gap_cause()?;
    match reading
        .last
        .filter(|_| !row.is_overall())
        .map(|it| it.result)
    {
        Some(CheckResult::Inconclusive(why)) => Some(match last_detail(reading, audience) {
            Some(detail) => format!("{}: {detail}", why.description()),
            None => why.description().to_owned(),
        }),
        Some(CheckResult::Passed | CheckResult::Failed(_)) => None,
        None => Some(stored.description().to_owned()),
    }
}

/// The error of `row`: from its last check if that failed, otherwise from its current outage.
/// A job that has never reported says so.
pub fn error_of(row: &Row, reading: &Reading, audience: Audience) -> Option<String> {
    if let Some(cause) = permanent_gap_text(row, reading, audience) {
        return Some(cause);
    }
    if row.is_overall() || row.has_no_live_node() {
        return zones_detail(row.status().detail.as_ref(), audience).map(str::to_owned);
    }
    let votes = (row.state() == State::Down).then(|| row.votes()).flatten();
    let sole_voter = votes
        .as_ref()
        .and_then(|votes| votes.sole_voter(State::Down));
    let error = if let Some(CheckResult::Failed(reason)) = reading.last.map(|last| last.result) {
        shown_failure(reason, reading.detail.as_ref(), audience)
    } else if row.is_outage() {
        let status = row.status();
        shown_failure(status.reason, status.detail.as_ref(), audience)
    } else {
        row.awaits_first_heartbeat()
            .then(|| FIRST_HEARTBEAT.to_owned())
    };
    with_sole_voter(error, sole_voter.map(|node| &**node))
}
