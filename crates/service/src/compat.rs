//! Refuses the features that a member with an older release would ignore.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use health::{MemberView, View};

use crate::error::Error;

/// The section of the replicated items that has the declarations, by node.
pub(crate) const SECTION: &str = "credentials";

/// A member's incarnation starts as its boot time in milliseconds, and then rises by one at a time. One
/// that is this far above the declared one belongs to a later process, as after a rollback.
pub(crate) const INCARNATIONS_MAX: u64 = 200;

/// Whether the declaration of `member` lags at most `limit` behind its incarnation.
pub(crate) fn is_current(items: &ApiItems, member: &MemberView, limit: u64) -> bool {
    let declared = items.get(SECTION, &member.name);
    let declared = declared.and_then(|it| it.settings["incarnation"].as_u64());
    declared.is_some_and(|it| member.incarnation.saturating_sub(it) <= limit)
}

/// The other members that are not known to apply the settings of the Access page.
pub fn ignoring_settings<'v>(
    handle: &NodeHandle,
    view: &'v View,
) -> impl Iterator<Item = &'v MemberView> + use<'v> {
    let (items, me) = (handle.items.load_full(), Arc::clone(&handle.identity.name));
    let members = view.members().iter();
    members.filter(move |it| {
        it.name != me && it.state != "left" && !is_current(&items, it, INCARNATIONS_MAX)
    })
}

/// An older release would ignore the item. For example, it would send notifications during a window.
pub(crate) fn reject_older_members(handle: &NodeHandle, noun: &str) -> Result<(), Error> {
    let view = handle.view.load();
    let mut members = view.members().iter();
    let is_older = |it: &&MemberView| {
        it.release.is_empty() && it.state != "left" && it.name != handle.identity.name
    };
    members.find(is_older).map_or(Ok(()), |member| {
        Err(Error::conflict(format!(
            "node '{}' is still starting, or runs a release that would ignore this {noun}; upgrade all nodes \
             and try again",
            member.name
        )))
    })
}
