//! Classifies a check's result by how this node or its network could have caused it.

use std::sync::Arc;

use model::outcome::Probed;
use model::{CheckResult, Connection, InconclusiveReason, PROMPT, Reason};

use super::judge::InconclusiveCause;
use crate::cluster::uplink::{self, Path, PathId, Symptom};
use crate::context::Context;
use crate::verdicts::Verdicts;
use crate::verdicts::recovery::outage_elsewhere;

const NO_ROUTE: &str = "only other nodes have a route to this network";
const STALE_ADDRESS: &str = "the last known address responds, but the name does not resolve";

/// Returns `None` if this node's network cannot be to blame: the check has not failed, has not left
/// this machine, or has failed because of the target's own response.
pub(super) fn symptom_of(
    probed: &Probed,
    result: CheckResult,
    path: Option<PathId>,
) -> Option<Symptom> {
    let CheckResult::Failed(reason) = result else {
        return None;
    };
    let transit = &probed.transit;

    // The system's name servers forward a query, so it could have been lost anywhere on the way.
    if transit.is_forwarded {
        return Some(Symptom::Unknown);
    }
    // The check never left this machine. One whose address is unknown has no path either.
    if path.is_none() && (probed.local || probed.address.is_some()) {
        return None;
    }
    // The proxy is unreachable or refuses this node, so no host behind it can respond.
    if failed_at_proxy(probed) {
        return Some(Symptom::Silence);
    }
    // This reason means that the name servers did answer for another name, so the network can at
    // most have lost some packets.
    if reason == Reason::NameServer {
        return Some(Symptom::Stall);
    }
    // The address is unknown, as with a plugin, so the path is too.
    let Some(path) = path else {
        return Some(Symptom::Unknown);
    };

    // A quick TCP handshake shows that the target was reachable when the check began. Behind a
    // proxy, the handshake is the proxy's and shows nothing about the target.
    let is_proxied = transit.proxy.is_some();
    let had_quick_handshake = transit.handshake.is_some_and(|took| took <= PROMPT);
    let has_reached_target = !is_proxied && had_quick_handshake;
    match reason {
        // The target has responded at first, and then stopped.
        Reason::Timeout(_) if has_reached_target => Some(Symptom::Stall),
        // Any other timeout, and also `Unreachable`, which `is_timeout` includes.
        _ if reason.is_timeout() => Some(Symptom::Silence),
        // The proxy has responded, but the error page may be its own and not the target's.
        Reason::Status(500 | 502..=504) if is_proxied => Some(Symptom::Unknown),
        // A router that is offline may refuse connections to the internet.
        Reason::Refused if uplink::is_outward(path) => Some(Symptom::Refusal),
        _ => None,
    }
}

/// Whether the check did not get past its proxy, which says nothing about the target.
pub(super) fn failed_at_proxy(probed: &Probed) -> bool {
    match probed.result {
        CheckResult::Failed(Reason::Status(407)) => probed.transit.proxy.is_some(),
        CheckResult::Failed(reason) => {
            probed.transit.is_proxy_unreachable && reason != Reason::Denied
        }
        CheckResult::Passed | CheckResult::Inconclusive(_) => false,
    }
}

/// Describes a check that has [failed at its proxy](failed_at_proxy). Such a check always names its
/// proxy, and has a detail if that was unreachable, so `None` is not expected.
fn describe_proxy_failure(probed: &Probed, reason: Reason) -> Option<Arc<str>> {
    match reason {
        // A proxy that sends a status is reachable, so the status must be 407, Proxy Authentication
        // Required.
        Reason::Status(_) => {
            let (proxy, _host) = probed.transit.proxy.as_ref()?;
            Some(format!("the proxy {} rejects the credentials", proxy.name).into())
        }
        // The proxy is unreachable, and the probe has described why.
        _ => probed.detail.clone(),
    }
}

/// What a probe with this symptom shows about the connection to a target that serves as a witness.
pub(super) fn witness_connection(probed: &Probed, symptom: Option<Symptom>) -> Connection {
    match symptom {
        Some(Symptom::Silence) => Connection::Failed("".into()),
        Some(Symptom::Refusal) => Connection::Refused,
        Some(Symptom::Stall | Symptom::Unknown) => Connection::Untestable,
        None if probed.transit.handshake.is_none_or(|took| took <= PROMPT) => Connection::Prompt,
        None => Connection::Slow,
    }
}

pub(super) fn is_timeout(result: CheckResult) -> bool {
    matches!(result, CheckResult::Failed(reason) if reason.is_timeout())
}

impl Verdicts {
    pub(super) fn inconclusive_cause(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> Option<InconclusiveCause> {
        let slot = probed.slot;
        let detail = match result {
            // The probe fell back to the last known address. That must not end an outage, because
            // users still cannot reach the target by its name.
            CheckResult::Passed if probed.transit.is_address_stale && cx.row(slot).is_outage() => {
                return Some(InconclusiveCause {
                    reason: InconclusiveReason::NameServer,
                    detail: STALE_ADDRESS.into(),
                });
            }
            CheckResult::Passed => outage_elsewhere(cx, &self.yields, slot)?,
            CheckResult::Failed(reason) if failed_at_proxy(probed) => {
                describe_proxy_failure(probed, reason)?
            }
            CheckResult::Failed(reason) => {
                let path = self.uplink.get(cx.active[slot.index()].path);
                let has_no_route = reason.is_timeout() && path.is_some_and(Path::is_foreign);
                has_no_route.then(|| NO_ROUTE.into())?
            }
            CheckResult::Inconclusive(_) => return None,
        };

        // This node cannot judge the target, but another node may be able to.
        let reason = InconclusiveReason::Unable;
        Some(InconclusiveCause { reason, detail })
    }
}
