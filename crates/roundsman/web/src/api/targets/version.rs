//! Version tokens, with which a client reads its own write on any node.
//!
//! A token is `ORIGIN-NUMBER`. If the cluster has a label, `-HASH` follows, which distinguishes a
//! token of another cluster from a write that has not arrived yet. A token that no node can have
//! issued is rejected without waiting.

use agent::handle::NodeHandle;
use agent::handle::events::parse_id;
use api::Missing;
use axum::http::StatusCode;
use base::{Duration, Version};
use health::{Reach, View};
use service::targets::version::{fingerprint, token};

use crate::problem::Problem;

/// The longest token: 16 digits, a number of 20, a fingerprint of 4.
const LENGTH_MAX: usize = 42;
/// The largest plausible distance between a write and the last one received from its origin.
const AHEAD_MAX: u64 = 1 << 32;

/// Parses a token, and rejects one that no node of this cluster can have issued.
pub(super) fn parse(handle: &NodeHandle, text: &str) -> Result<Version, Problem> {
    let refuse = |why: &str| {
        let shown: String = text.chars().take(LENGTH_MAX).collect();
        Err(Problem::bad_request(format!(
            "'min_version' must be an unchanged version from an earlier response \
                 (ORIGIN-NUMBER), not '{shown}'{why}"
        )))
    };

    if text.len() > LENGTH_MAX {
        return refuse("…: it is too long");
    }
    let mut parts = text.split('-');
    let id = Vec::from_iter(parts.by_ref().take(2)).join("-");
    let Some(version) = parse_id(&id) else {
        return refuse("");
    };

    let mine = fingerprint(handle);
    match parts.next() {
        Some(theirs) if mine.as_deref() != Some(theirs) => {
            return refuse(
                ": it belongs to a cluster with another label (cluster.label); query that cluster",
            );
        }
        _ if parts.next().is_some() => return refuse(""),
        _ => {}
    }
    if !is_plausible(version.seq, handle.view().reach(version)) {
        return refuse(": the number is too far ahead of any known write");
    }
    Ok(version)
}

/// Whether any node can have issued `seq`. A write below the last received one exists even if it
/// has not arrived yet.
fn is_plausible(seq: u64, reach: Reach) -> bool {
    let last = match reach {
        Reach::Shown => return true,
        Reach::Behind { last, .. } => last,
        Reach::Unknown => 0,
    };
    seq.saturating_sub(last) <= AHEAD_MAX
}

/// The error for a version that did not arrive within the timeout.
pub(super) fn late(handle: &NodeHandle, version: Version, within: Duration) -> Problem {
    let view = handle.view_owned();
    let seen = match view.reach(version) {
        Reach::Behind { last, .. } => Some(last),
        Reach::Shown | Reach::Unknown => None,
    };

    let (members_seen, members_known) = members(&view);
    let token = token(handle, version);
    let progress = match seen {
        Some(last) => format!("the last write received from that origin is number {last}"),
        None => {
            "the node has received no write from that origin, which may belong to another cluster"
                .to_owned()
        }
    };

    let detail = format!(
        "this node has not seen {token} within {} ms: {progress}; {members_seen} of \
             {members_known} members are reachable; retry or query another node",
        within.as_millis()
    );
    Problem::new(StatusCode::GATEWAY_TIMEOUT, detail).missing(Missing {
        version: token,
        seen,
        members_seen,
        members_known,
    })
}

/// The number of reachable members and the total. A standalone node is one of one.
pub(super) fn members(view: &View) -> (usize, usize) {
    view.cluster_view().map_or((1, 1), |f| f.seen_of_known())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overtaken_writes_are_plausible_and_distant_ones_are_not() {
        let behind = Reach::Behind { upto: 4, last: 7 };
        for seq in [5, 6, 8, 7 + AHEAD_MAX] {
            assert!(is_plausible(seq, behind), "{seq}");
        }
        assert!(!is_plausible(8 + AHEAD_MAX, behind));
        assert!(
            is_plausible(AHEAD_MAX, Reach::Unknown) && !is_plausible(AHEAD_MAX + 1, Reach::Unknown)
        );
        assert!(is_plausible(u64::MAX, Reach::Shown));
    }
}
