//! A person's one invitation.
//!
//! Its link works only while the stored record names it, so a new invitation ends the earlier one. Using the link,
//! choosing a password, revoking or demoting its issuer and restoring a backup end it too, without a write to that record.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use base::Wall;
use config::Token;
use serde_json::json;

use super::passwords::history;
use super::sessions::{self, SESSION_MS, SessionId, generation_id, link_id, until_restore};
use super::tokens::{Tokens, fingerprint, stored};
use super::{people, sign};
use crate::change_log;
use crate::error::Error;
use crate::items::records::{
    INVITATIONS, Issuer, PEOPLE, PasswordStep, StoredInvitation, USED_LINKS,
};

/// Changes whenever the holder of `issued` chooses a password, and with each restore.
fn state(items: &ApiItems, issued: &Token) -> String {
    let password = history::current_entry(items, issued).map(|it| it.id);
    let purpose = until_restore(items, "invitation state");
    sign(issued, &purpose, &password.unwrap_or_default())
}

/// The invitation of the holder of `issued`, unless something other than its use or its expiry has ended it.
pub(super) fn latest(items: &ApiItems, issued: &Token) -> Option<StoredInvitation> {
    let invitation = INVITATIONS.get(items, &fingerprint(issued))?;
    // An administrator who is revoked or demoted may have kept the link.
    let is_unchanged = |it: &Issuer| issuer(items, &it.name).as_ref() == Some(it);
    let has_issuer = invitation.issuer.as_ref().is_none_or(is_unchanged);
    // A cut-off node may have issued it for a session that had ended.
    let is_void = invitation
        .issued_in
        .as_ref()
        .is_some_and(|it| history::has_ended(items, it));
    (has_issuer && !is_void && invitation.state == state(items, issued)).then_some(invitation)
}

/// The token `name` from the API, as it is now.
fn issuer(items: &ApiItems, name: &str) -> Option<Issuer> {
    let fingerprint = fingerprint(&stored(items, name)?);
    Some(Issuer {
        name: name.to_owned(),
        role_at: PEOPLE.item(items, &fingerprint).map(|it| it.at.0),
        fingerprint,
    })
}

/// The invitation of the holder of `issued`, if it can still be accepted.
fn acceptable(handle: &NodeHandle, issued: &Token) -> Option<StoredInvitation> {
    let items = handle.items();
    let now = handle.clock().wall();
    latest(&items, issued).filter(|it| !USED_LINKS.has(&items, &it.nonce) && now.0 < it.expiry)
}

/// When the invitation of the holder of `issued` expires, if it can still be accepted.
pub(super) fn pending(handle: &NodeHandle, issued: &Token) -> Option<Wall> {
    acceptable(handle, issued).map(|it| Wall(it.expiry))
}

/// Ends what a cut-off node grants for the pending invitation. Returns whether there is one.
async fn withdraw(handle: &Arc<NodeHandle>, issued: &Token) -> Result<bool, Error> {
    let Some(invitation) = acceptable(handle, issued) else {
        return Ok(false);
    };
    let sessions = SessionId {
        id: &link_id(&invitation.nonce),
        holder: &issued.name,
        began: handle.clock().wall(),
        link: None,
        is_indirect: false,
    };
    // The administrator takes it for unused, so even an earlier use must not count.
    let expiry = Wall(invitation.expiry + SESSION_MS);
    sessions::end_since(handle, sessions, Wall(0), expiry).await?;
    Ok(true)
}

/// Withdraws the pending invitations that the token `name` has issued, before it is revoked or gets another role.
pub(crate) async fn withdraw_issued_by(handle: &Arc<NodeHandle>, name: &str) -> Result<(), Error> {
    let is_from_it = |issued: &Token| {
        let issuer = acceptable(handle, issued).and_then(|it| it.issuer);
        issuer.is_some_and(|it| it.name == name)
    };
    let invited = Vec::from_iter(Tokens::of(handle).issued().filter(is_from_it));
    for issued in &invited {
        withdraw(handle, issued).await?;
    }
    Ok(())
}

/// Makes the link with this nonce and expiry the only invitation of the holder of `issued`.
pub(super) async fn replace(
    handle: &Arc<NodeHandle>,
    issued: &Token,
    (nonce, expiry): (&str, Wall),
    (by, session): (&Token, Option<SessionId<'_>>),
) -> Result<(), Error> {
    withdraw(handle, issued).await?;

    let tokens = Tokens::of(handle);
    let stored_issuer = tokens.as_issued(by);
    let issued_in = session.map(|session| {
        let at = handle.clock().wall().0;
        let sources = vec![generation_id(by)];
        let mut step = PasswordStep { at, sources };
        // The password is in effect again if its change was void or has failed.
        if history::has_ended(&tokens.items, &step) {
            step.sources.clear();
        }
        step.sources.extend(session.sources().map(str::to_owned));
        step
    });
    let by = &people::name_of(handle, by);
    let invitation = StoredInvitation {
        issuer: stored_issuer.and_then(|it| issuer(&tokens.items, &it.name)),
        issued_in,
        nonce: nonce.to_owned(),
        expiry: expiry.0,
        state: state(&tokens.items, issued),
    };
    let key = fingerprint(issued);
    INVITATIONS.put(handle, &key, invitation, by).await?;
    log(handle, issued, "created", by).await;
    Ok(())
}

/// Ends the invitation of the person `name`. It is no error if there is none.
pub async fn cancel(handle: &Arc<NodeHandle>, name: &str, by: &str) -> Result<(), Error> {
    let issued = people::find(&Tokens::of(handle), name)?;
    let was_pending = withdraw(handle, &issued).await?;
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
