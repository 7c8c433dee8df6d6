//! Decides whether generated tokens are valid: only while no member's config has an API token. Links in the
//! log, and the token `owner` as which they sign in, also end with any other credential.
//!
//! Each member declares in the replicated store what it has. The declaration outlasts the member's
//! downtime, and ends when the member is forgotten. It also identifies the member's process, from which
//! members of 0.3.0 learn that its release applies the settings of the Access page.

use std::sync::Arc;

use agent::compat::{Feature, lacking};
use agent::handle::NodeHandle;
use agent::handle::items::{ApiItems, StoredItem};
use health::MemberState;
use health::MemberView;

use super::named::{OWNER, revoke};
use crate::items::records::{DECLARATIONS, Declaration, TOKENS};

/// A member's incarnation starts as its boot time in milliseconds, and then rises by one at a time. One
/// that is this far above the declared one belongs to a later process, as after a rollback.
const INCARNATIONS_MAX: u64 = 200;

/// Whether the declaration of `member` lags at most `limit` behind its incarnation.
fn is_current(items: &ApiItems, member: &MemberView, limit: u64) -> bool {
    let declared = DECLARATIONS
        .get(items, &member.name)
        .and_then(|it| it.incarnation);
    declared.is_some_and(|it| member.incarnation.saturating_sub(it) <= limit)
}

fn read(item: &StoredItem) -> Declaration {
    DECLARATIONS.read(item).unwrap_or_default()
}

/// Whether the member's config allows generated tokens. On 0.3.0, which lacks the key, no credential does.
fn allows_generated(declaration: Declaration) -> bool {
    let declared = declaration.allows_generated;
    declared.unwrap_or(declaration.configured != Some(true))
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

/// A member that runs an older release, and so may have credentials without declaring them. The declaration
/// of a newer member may merely be late, which must not end any session.
fn undeclared(handle: &NodeHandle, items: &ApiItems) -> Option<Arc<str>> {
    let view = handle.view();
    let cluster = view.cluster_view()?;
    let member = lacking(&view, Feature::Declarations).find(|it| {
        let is_starting = it.state == MemberState::Alive && it.is_draining;
        it.name != cluster.me && !is_starting && !DECLARATIONS.has(items, &it.name)
    });
    member.map(|it| Arc::clone(&it.name))
}

/// Whether an older release has created `owner`. Its users must not lose it during their upgrade.
fn is_inherited(items: &ApiItems) -> bool {
    TOKENS.get(items, OWNER).is_some_and(|it| !it.declared)
}

/// Why this node refuses its generated token, or `None` if it accepts it.
pub(super) fn why_disabled(handle: &NodeHandle, items: &ApiItems) -> Option<&'static str> {
    if !handle.settings().allows_generated_token() {
        return Some("an API token in the config disables the generated token");
    }
    if is_declared(handle, items, |it| !allows_generated(it)) {
        return Some("the config of another member disables the generated token");
    }
    let has_older = undeclared(handle, items).is_some()
        || is_declared(handle, items, |it| it.configured.is_none());
    (has_older && !is_inherited(items))
        .then_some("a member with a release before 0.3.0 disables the generated token")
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

/// Updates the declarations, and revokes `owner` if it must not be valid, because older members would accept
/// it. The next call repeats a write that fails.
pub(super) async fn reconcile(handle: &Arc<NodeHandle>) {
    let items = handle.items_owned();
    let name = &*handle.identity().name;
    let settings = handle.settings_owned();
    let configured = settings.has_credentials();
    let allows = settings.allows_generated_token();
    let declared = DECLARATIONS.get(&items, name);
    let is_accurate = declared
        .is_some_and(|it| it.configured == Some(configured) && allows_generated(it) == allows);
    let me = (handle.view().members().iter())
        .find(|it| *it.name == *name)
        .cloned();

    if let Some(me) = me
        && (!is_accurate || !is_current(&items, &me, INCARNATIONS_MAX / 2))
    {
        let declaration = Declaration {
            configured: Some(configured),
            allows_generated: Some(allows),
            incarnation: Some(me.incarnation),
        };
        declare(handle, &items, name, declaration).await;
    }

    if !handle.is_ready() {
        return;
    }
    if are_configured(handle, &items) {
        if TOKENS.has(&items, OWNER) {
            drop(revoke(handle, OWNER, name).await);
        }
    } else if let Some(older) = undeclared(handle, &items).filter(|_| !is_inherited(&items)) {
        // A restarted node does not remember a member that has stopped.
        declare(handle, &items, &older, Declaration::default()).await;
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
