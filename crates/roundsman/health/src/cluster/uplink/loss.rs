//! Describes why a target's timeouts are inconclusive.
//!
//! Gaps with equal descriptions share an alert, so a description names the widest loss that is known, and
//! does not depend on which other targets this node checks.

use std::sync::Arc;

use base::Slot;
use model::alerting::LostPath;

use super::{PUBLIC, Path, PathId, Uplink, Witness, is_link, is_private};

/// The reason and the detail of a gap.
#[derive(Debug)]
pub(crate) struct Loss {
    pub(crate) reason: LostPath,
    pub(crate) detail: Option<Arc<str>>,
}

impl Uplink {
    /// Describes the loss for a target whose last check took the path `id`.
    pub(crate) fn describe_loss(&self, slot: Slot, id: Option<PathId>) -> Loss {
        let own = self.get(id);
        if let Some(path) = own.filter(|it| !is_link(it.id) && it.id != PUBLIC)
            && !self.is_offline()
        {
            let detail = match self.networks.get(&slot) {
                Some(network) => format!("no response from {network}"),
                None => self.describe_silence(path),
            };
            return Loss {
                reason: LostPath::Network,
                detail: Some(detail.into()),
            };
        }

        let uplink = self.outermost().find(|it| it.is_cut());
        let path = if self.is_lost { uplink } else { own.or(uplink) };
        Loss {
            reason: LostPath::Uplink,
            detail: path.map(|it| self.describe_silence(it).into()),
        }
    }

    /// Whether more is lost than a private network that happens to be the farthest one in use.
    pub(crate) fn is_offline(&self) -> bool {
        let shows_uplink =
            |it: &Path| !is_private(it.id) || it.witnesses.iter().any(Witness::is_configured);
        self.is_lost
            && self
                .paths
                .values()
                .any(|it| it.is_cut() && shows_uplink(it))
    }

    fn describe_silence(&self, path: &Path) -> String {
        let name = &path.name;
        if self.is_contradicted() {
            "only other nodes reach the targets".to_owned()
        } else if path.is_overridden() {
            format!("no server of 'node.uplink' responds on the path '{name}'")
        } else {
            format!("no host responds on the path '{name}'")
        }
    }
}
