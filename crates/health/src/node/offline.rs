//! Withholds the failures of public targets while a site has lost its connection to the outside.
//!
//! The site's private targets still respond, so `uplink.rs` sees no cut. Its verdicts on public
//! targets would be notified, and win over those of the other zones, as soon as it returns.

use base::{Duration, Slot, Time};

use super::{Defect, Node};
use crate::outcome::{Finding, Probed};

/// The least time for which a response or a packet proves the connection.
const PROOF_MIN: Duration = Duration::from_secs(2);

/// The last evidence for and against this node's connection to the outside.
#[derive(Debug, Default)]
pub(super) struct Outside {
    responded: Option<Time>,
    withheld: Option<Time>,
}

impl Node {
    /// Whether an outcome must not count, because neither a public target nor a node of another
    /// zone has responded lately.
    pub(super) fn withhold_if_offline(&mut self, probed: &Probed, judged: Finding) -> bool {
        if !self.zoning.is_used() || probed.local || !self.is_public(probed.slot) {
            return false;
        }
        match judged {
            Finding::Inconclusive(_) => return false,
            Finding::Failed(reason) if reason.is_silent() => {}
            Finding::Passed | Finding::Failed(_) => {
                (self.outside.responded, self.outside.withheld) = (Some(self.now), None);
                return false;
            }
        }
        let (interval, timeout) = self.row(probed.slot).pace();
        let since = self.now - PROOF_MIN.max(interval + timeout);
        let is_offline = self.outside.responded.is_none_or(|at| at < since)
            && self.cluster.are_other_zones_silent(since)
            && !self.cluster.is_larger_of_two_zones()
            && !Defect::OfflineSiteDecides.is_in(self.config.defect);
        self.outside.withheld = is_offline.then_some(self.now);
        is_offline
    }

    /// Whether this node is withholding failures, and no other zone has responded since.
    pub(super) fn is_offline(&self) -> bool {
        let withheld = self.outside.withheld;
        withheld.is_some_and(|at| self.cluster.are_other_zones_silent(at))
    }

    /// Whether more than one zone may check a target, or it has `each`.
    fn is_public(&self, slot: Slot) -> bool {
        self.zones_of(slot).is_none_or(|zones| zones.len() > 1) || self.row(slot).zone().is_some()
    }
}
