//! Decides whether generated tokens are valid: only while no member's config has a credential.
//!
//! Each member declares in the replicated store whether it has one. The declaration outlasts the member's
//! downtime, and ends when the member is forgotten.

use std::sync::Arc;

use health::{ApiItem, ClusterView};
use serde_json::json;

use super::named::{OWNER, revoke};
use super::tokens;
use crate::handle::NodeHandle;
use crate::handle::items::{ApiItems, StoredItem};
use crate::web::api::items::store;

/// The section of the replicated items that has the declarations, by node.
const SECTION: &str = "credentials";
/// The key that marks a token `owner` of a release that has declarations.
pub(super) const DECLARED: &str = "declared";

fn is_configured(declaration: &StoredItem) -> bool {
    declaration.settings["configured"] == true
}

/// Whether the config of this node or of another member is known to have a credential.
fn are_configured(handle: &NodeHandle, items: &ApiItems) -> bool {
    let mut others = (items.section(SECTION)).filter(|it| *it.0 != handle.identity.name);
    handle.settings.load().has_credentials()
        || handle.view.load().cluster_view().is_some() && others.any(|it| is_configured(it.1))
}

/// Whether a member runs an older release, which may have credentials without declaring them.
fn has_undeclared(cluster: &ClusterView, items: &ApiItems) -> bool {
    cluster.members.iter().any(|it| {
        let is_starting = it.state == "alive" && it.is_draining;
        it.name != cluster.me && !is_starting && items.get(SECTION, &it.name).is_none()
    })
}

/// Whether this node accepts its generated token and the token `owner`.
pub(super) fn allow_generated(handle: &NodeHandle, items: &ApiItems) -> bool {
    // Older members that have created `owner` rely on it, and must not lose it during their upgrade.
    let owner = items.get(tokens::SECTION, OWNER);
    let is_inherited = owner.is_some_and(|it| it.settings[DECLARED] != true);
    let view = handle.view.load();
    !are_configured(handle, items)
        && (is_inherited
            || !view
                .cluster_view()
                .is_some_and(|it| has_undeclared(it, items)))
}

/// Updates this member's declaration, and revokes `owner` if it must not be valid, because older members would
/// accept it. The next call repeats a write that fails.
pub(crate) async fn reconcile(handle: &NodeHandle) {
    let (items, name) = (handle.items.load_full(), &*handle.identity.name);
    let configured = handle.settings.load().has_credentials();
    let is_member = handle.view.load().cluster_view().is_some();
    if is_member && items.get(SECTION, name).map(|it| is_configured(it)) != Some(configured) {
        if let Some(former) = surplus(handle, &items) {
            withdraw(handle, &former).await;
        }
        let declaration = json!({ "configured": configured });
        drop(store(handle, SECTION, name, Some((&declaration, name))).await);
    }
    let has_owner = items.get(tokens::SECTION, OWNER).is_some();
    if has_owner && handle.is_ready() && are_configured(handle, &items) {
        drop(revoke(handle, OWNER, name).await);
    }
}

/// The former member whose declaration makes room, in a cluster whose nodes keep changing their names.
fn surplus(handle: &NodeHandle, items: &ApiItems) -> Option<Arc<str>> {
    let view = handle.view.load();
    let members = &view.cluster_view()?.members;
    let former =
        (items.section(SECTION)).filter(|(name, _)| members.iter().all(|it| it.name != **name));
    let (name, _) = former.min_by_key(|(_, it)| (is_configured(it), it.at))?;
    (items.section(SECTION).count() >= ApiItem::COUNT_MAX / 2).then(|| Arc::clone(name))
}

/// Deletes the declaration of a former member. Returns whether it had one.
pub(crate) async fn withdraw(handle: &NodeHandle, node: &str) -> bool {
    let exists = handle.items.load().get(SECTION, node).is_some();
    exists && store(handle, SECTION, node, None).await.is_ok()
}
