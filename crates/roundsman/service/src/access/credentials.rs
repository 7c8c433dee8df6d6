//! Decides whether generated tokens are valid: only while no member's config has an API token. Links in the
//! log, and the token `owner` as which they sign in, also end with any other credential.
//!
//! Each member declares in the replicated store what it has. The declaration outlasts the member's
//! downtime, and ends when the member is forgotten.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::{ApiItems, StoredItem};

use super::named::{OWNER, revoke};
use crate::items::records::{DECLARATIONS, Declaration, TOKENS};

fn read(item: &StoredItem) -> Declaration {
    DECLARATIONS.read(item).unwrap_or_default()
}

/// Whether the member's config allows generated tokens. A stored declaration that does not say so allows them only
/// if it rules out any credential.
fn allows_generated(declaration: Declaration) -> bool {
    let declared = declaration.allows_generated;
    declared.unwrap_or(declaration.configured == Some(false))
}

/// Whether the declaration of another member meets `condition`.
fn is_declared(handle: &NodeHandle, items: &ApiItems, condition: fn(Declaration) -> bool) -> bool {
    let mut others = DECLARATIONS
        .items(items)
        .filter(|(name, _)| **name != handle.identity().name);
    handle.view().cluster_view().is_some() && others.any(|(_, it)| condition(read(it)))
}

/// Whether the config of this node or of another member is known to have a credential.
pub(super) fn are_configured(handle: &NodeHandle, items: &ApiItems) -> bool {
    handle.settings().has_credentials()
        || is_declared(handle, items, |it| it.configured == Some(true))
}

/// Why this node refuses its generated token, or `None` if it accepts it.
pub(super) fn why_disabled(handle: &NodeHandle, items: &ApiItems) -> Option<&'static str> {
    if !handle.settings().allows_generated_token() {
        return Some("an API token in the config disables the generated token");
    }
    is_declared(handle, items, |it| !allows_generated(it))
        .then_some("the config of another member disables the generated token")
}

/// Whether a link or `owner` may be created. Both outlast the start of a member, so that must have declared too.
pub(super) fn allow_owner(handle: &NodeHandle) -> bool {
    let view = handle.view();
    let items = handle.items();
    let are_declared = view.cluster_view().is_none_or(|cluster| {
        let mut others = cluster.members.iter().filter(|it| it.name != cluster.me);
        others.all(|it| DECLARATIONS.has(&items, &it.name))
    });
    are_declared && !are_configured(handle, &items) && why_disabled(handle, &items).is_none()
}

/// Updates this node's declaration, and revokes `owner` if it must not be valid.
/// The next call repeats a write that fails.
pub(super) async fn reconcile(handle: &Arc<NodeHandle>) {
    let items = handle.items_owned();
    let name = &*handle.identity().name;
    let settings = handle.settings_owned();
    let configured = settings.has_credentials();
    let allows = settings.allows_generated_token();
    let declared = DECLARATIONS.get(&items, name);
    let is_accurate = declared
        .is_some_and(|it| it.configured == Some(configured) && allows_generated(it) == allows);
    let is_member = handle.view().members().iter().any(|it| *it.name == *name);

    if is_member && !is_accurate {
        let declaration = Declaration {
            configured: Some(configured),
            allows_generated: Some(allows),
        };
        declare(handle, &items, name, declaration).await;
    }

    if handle.is_ready() && are_configured(handle, &items) && TOKENS.has(&items, OWNER) {
        drop(revoke(handle, OWNER, name).await);
    }
}

async fn declare(handle: &NodeHandle, items: &ApiItems, node: &str, declaration: Declaration) {
    if let Some(former) = surplus(handle, items) {
        withdraw(handle, &former).await;
    }
    let by = &*handle.identity().name;
    drop(DECLARATIONS.put(handle, node, declaration, by).await);
}

/// The former member whose declaration makes room, in a cluster whose nodes keep changing their names.
fn surplus(handle: &NodeHandle, items: &ApiItems) -> Option<Arc<str>> {
    let view = handle.view();
    let members = &view.cluster_view()?.members;
    let former = DECLARATIONS
        .items(items)
        .filter(|(name, _)| members.iter().all(|it| it.name != **name));
    let (name, _) = former.min_by_key(|(_, it)| (read(it).configured != Some(false), it.at))?;
    (DECLARATIONS.items(items).count() >= DECLARATIONS.limit).then(|| Arc::clone(name))
}

/// Deletes the declaration of a former member. Returns whether it had one.
pub(crate) async fn withdraw(handle: &NodeHandle, node: &str) -> bool {
    let exists = DECLARATIONS.has(&handle.items(), node);
    exists && DECLARATIONS.delete(handle, node).await.is_ok()
}
