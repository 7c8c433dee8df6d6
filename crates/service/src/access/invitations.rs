//! A person's one invitation.
//!
//! Its link works only while the stored record names it, so a new invitation ends the earlier one. Using the link,
//! choosing a password, revoking its issuer and restoring a backup end it too, without a write to that record.

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use base::Wall;
use config::{Role, Token};
use serde_json::json;

use super::passwords::history;
use super::sessions::until_restore;
use super::tokens::{Tokens, decode, fingerprint, in_effect};
use super::{people, sign};
use crate::change_log;
use crate::error::Error;
use crate::items::records::{INVITATIONS, StoredInvitation, TOKENS, USED_LINKS};

/// Changes whenever the holder of `issued` chooses a password, and with each restore.
fn state(items: &ApiItems, issued: &Token) -> String {
    let password = history::current_entry(items, issued).map(|it| it.id);
    let purpose = until_restore(items, "invitation state");
    sign(issued, &purpose, &password.unwrap_or_default())
}

/// The invitation of the holder of `issued`, unless something other than its use or its expiry has ended it.
pub(super) fn latest(items: &ApiItems, issued: &Token) -> Option<StoredInvitation> {
    let invitation = INVITATIONS.get(items, &fingerprint(issued))?;
    let has_issuer = (invitation.issuer.as_ref()).is_none_or(|it| is_administrator(items, it));
    (has_issuer && invitation.state == state(items, issued)).then_some(invitation)
}

/// Whether the token with this fingerprint still has the role admin. Its holder may have kept the link.
fn is_administrator(items: &ApiItems, issuer: &str) -> bool {
    let mut tokens = TOKENS
        .items(items)
        .filter_map(|(name, it)| decode(name, it));
    let found = tokens.find(|it| fingerprint(it) == issuer);
    found.is_some_and(|it| in_effect(items, it).role == Role::Admin)
}

/// When the invitation of the holder of `issued` expires, if it can still be accepted.
pub(super) fn pending(handle: &NodeHandle, issued: &Token) -> Option<Wall> {
    let items = handle.items();
    let invitation = latest(&items, issued)?;
    let expiry = Wall(invitation.expiry);
    let is_used = USED_LINKS.has(&items, &invitation.nonce);
    (!is_used && handle.clock().wall() < expiry).then_some(expiry)
}

/// Makes the link with this nonce and expiry the only invitation of the holder of `issued`.
pub(super) async fn replace(
    handle: &NodeHandle,
    issued: &Token,
    (nonce, expiry): (&str, Wall),
    issuer: &Token,
) -> Result<(), Error> {
    let by = &people::name_of(handle, issuer);
    let invitation = StoredInvitation {
        issuer: Tokens::of(handle)
            .as_issued(issuer)
            .as_ref()
            .map(fingerprint),
        nonce: nonce.to_owned(),
        expiry: expiry.0,
        state: state(&handle.items(), issued),
    };
    let key = fingerprint(issued);
    INVITATIONS.put(handle, &key, invitation, by).await?;
    log(handle, issued, "created", by).await;
    Ok(())
}

/// Ends the invitation of the person `name`. It is no error if there is none.
pub async fn cancel(handle: &NodeHandle, name: &str, by: &str) -> Result<(), Error> {
    let issued = people::find(&Tokens::of(handle), name)?;
    let was_pending = pending(handle, &issued).is_some();
    INVITATIONS.delete(handle, &fingerprint(&issued)).await?;
    if was_pending {
        log(handle, &issued, "cancelled", by).await;
    }
    Ok(())
}

/// An invitation can replace a password, so the change log says who has issued it.
async fn log(handle: &NodeHandle, issued: &Token, what: &str, by: &str) {
    let person = people::of_token(&handle.items(), &issued.name).map(|it| it.name);
    let subject = (change_log::TOKENS, &*issued.name, person.as_deref());
    let values = [Some(json!({})), Some(json!({ "invitation": what }))];
    change_log::event(handle, subject, values, by).await;
}
