//! The browser sessions that have ended.
//!
//! A session is a signed cookie, so only its end is stored: a sign-out for one session, a cancelled invitation for
//! any that a cut-off node begins with it, a new password for those of the old one, and a restore for all.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use base::Wall;
use config::Token;

use super::passwords::history;
use super::tokens::{fingerprint, sha256};
use crate::error::Error;
use crate::items::records::{ENDED_SESSIONS, EndedSession, RESTORES};
use crate::random::fresh_id;

/// The start of the name of a merged record. No session's ID begins with it.
const MERGED: &str = "~";
/// For how long a session may be valid, unless it is renewed.
pub(super) const SESSION_MS: i64 = 60 * 24 * 3_600_000;

/// Identifies a session, with all its renewals.
#[derive(Clone, Copy, Debug)]
pub struct SessionId<'a> {
    /// Unique among all sessions.
    pub id: &'a str,
    /// The name of its token or user.
    pub holder: &'a str,
    /// When the holder signed in.
    pub began: Wall,
    /// The ID of the link with which it began, if that allows a new password.
    pub link: Option<&'a str>,
    /// It began with a password, or with a link from another session.
    pub is_indirect: bool,
}

impl<'a> SessionId<'a> {
    /// The IDs whose end is also the end of the session.
    pub(super) fn sources(self) -> impl Iterator<Item = &'a str> {
        [self.id].into_iter().chain(self.link)
    }
}

/// The ID of the link with this nonce. It has only hex digits.
pub(super) fn link_id(nonce: &str) -> String {
    sha256(nonce)[..24].to_owned()
}

/// The ID that stands for all sessions of `token` under its current password.
pub(super) fn generation_id(token: &Token) -> String {
    link_id(&fingerprint(token))
}

/// The purpose for which to [sign](super::sign) something that a restore must end.
pub fn until_restore(items: &ApiItems, purpose: &str) -> String {
    let restores = RESTORES.items(items).map(|(name, _)| &**name);
    Vec::from_iter([purpose].into_iter().chain(restores)).join(" ")
}

/// Whether the session was signed out on any node.
pub fn has_ended(items: &ApiItems, session: SessionId<'_>) -> bool {
    let covers = |merged: EndedSession| {
        session.began.0 <= merged.began && merged.holder.is_none_or(|it| it == session.holder)
    };
    let mut merged = ENDED_SESSIONS.with_prefix(items, MERGED);
    let has_record = |id: &str| {
        let prefix = format!("{id}/");
        ENDED_SESSIONS.with_prefix(items, &prefix).next().is_some()
    };
    session.sources().any(has_record) || merged.any(|(_, it)| covers(it))
}

/// Ends a session on all nodes. No copy of its cookie may be valid after `expiry`.
pub async fn end(
    handle: &Arc<NodeHandle>,
    session: SessionId<'_>,
    expiry: Wall,
) -> Result<(), Error> {
    // The passwords that this node knows of were set earlier, whatever the clocks say.
    let now = handle.clock().wall();
    let last_use = history::last_use(&handle.items(), session.id);
    let at = last_use.map_or(now, |it| now.max(Wall(it.0 + 1)));
    end_since(handle, session, at, expiry).await
}

/// Voids the invitations that sessions of `token` issue from now on, because its password is about to change.
pub(super) async fn end_generation(handle: &Arc<NodeHandle>, token: &Token) -> Result<(), Error> {
    let sessions = SessionId {
        id: &generation_id(token),
        holder: &token.name,
        began: Wall(0),
        link: None,
        is_indirect: false,
    };
    end(handle, sessions, Wall(handle.clock().wall().0 + SESSION_MS)).await
}

/// Like [`end`], and voids the passwords that the session has set since `at`.
pub(super) async fn end_since(
    handle: &Arc<NodeHandle>,
    session: SessionId<'_>,
    at: Wall,
    expiry: Wall,
) -> Result<(), Error> {
    let record = EndedSession {
        at: at.0,
        holder: Some(session.holder.to_owned()),
        began: session.began.0,
        expiry: expiry.0,
    };
    // A second sign-out on a cut-off node must not replace the time of the first.
    let name = format!("{}/{}", session.id, fresh_id());
    let write = ENDED_SESSIONS.put(handle, &name, record, session.holder);
    let (written, ()) = tokio::join!(write, make_room(handle));
    written
}

/// Deletes the expired records, and merges others if too many remain.
async fn make_room(handle: &Arc<NodeHandle>) {
    let items = handle.items_owned();
    let now = handle.clock().wall();
    let needed = history::needed_endings(&items);
    let all = ENDED_SESSIONS.with_prefix(&items, "");
    let all = all.filter(|(name, _)| !needed.contains(*name));
    let (expired, mut valid): (Vec<_>, Vec<_>) = all.partition(|(_, it)| it.expiry < now.0);
    let mut obsolete = Vec::from_iter(expired.into_iter().map(|(name, _)| Arc::clone(name)));

    if valid.len() >= ENDED_SESSIONS.limit {
        // Forgetting a record would revive its session. Ending a holder's older sessions too is safe.
        let holder = busiest_holder(valid.iter().map(|(_, it)| it));
        // A time from a clock that was ahead would also end the sessions to come.
        valid.retain(|(_, it)| it.began <= now.0 && (holder.is_none() || it.holder == holder));
        if let Some(merged) = merge(holder, valid.iter().map(|(_, it)| it)) {
            let name = format!("{MERGED}{}", fresh_id());
            let by = &*handle.identity().name;
            if ENDED_SESSIONS.put(handle, &name, merged, by).await.is_ok() {
                obsolete.extend(valid.into_iter().map(|(name, _)| Arc::clone(name)));
            }
        }
    }
    ENDED_SESSIONS.discard(handle, obsolete).await;
}

/// The holder with the most records. `None` if merging those of one holder would gain nothing.
fn busiest_holder<'a>(records: impl Iterator<Item = &'a EndedSession>) -> Option<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for holder in records.filter_map(|it| it.holder.as_deref()) {
        *counts.entry(holder).or_default() += 1;
    }
    let (holder, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    (count > 1).then(|| holder.to_owned())
}

/// A record that covers the sessions of `records`, and all earlier ones of `holder`.
fn merge<'a>(
    holder: Option<String>,
    records: impl Iterator<Item = &'a EndedSession> + Clone,
) -> Option<EndedSession> {
    Some(EndedSession {
        holder,
        at: records.clone().map(|it| it.at).max()?,
        began: records.clone().map(|it| it.began).max()?,
        expiry: records.map(|it| it.expiry).max()?,
    })
}
