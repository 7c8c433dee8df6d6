//! The browser sessions that have ended.
//!
//! A session is a signed cookie, so only its end is stored: a sign-out for one session, and a restore for all.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use base::Wall;

use crate::error::Error;
use crate::items::records::{ENDED_SESSIONS, EndedSession, RESTORES};

/// The start of the name of a merged record. No session's ID begins with it.
const MERGED: &str = "~";

/// Identifies a session, with all its renewals.
#[derive(Clone, Copy, Debug)]
pub struct SessionId<'a> {
    /// Unique among all sessions.
    pub id: &'a str,
    /// The name of its token or user.
    pub holder: &'a str,
    /// When the holder signed in.
    pub began: Wall,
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
    ENDED_SESSIONS.has(items, session.id) || merged.any(|(_, it)| covers(it))
}

/// Ends a session on all nodes. No copy of its cookie may be valid after `expiry`.
pub async fn end(
    handle: &Arc<NodeHandle>,
    session: SessionId<'_>,
    expiry: Wall,
) -> Result<(), Error> {
    let record = EndedSession {
        holder: Some(session.holder.to_owned()),
        began: session.began.0,
        expiry: expiry.0,
    };
    let write = ENDED_SESSIONS.put(handle, session.id, record, session.holder);
    let (written, ()) = tokio::join!(write, make_room(handle));
    written
}

/// Deletes the expired records, and merges others if too many remain.
async fn make_room(handle: &Arc<NodeHandle>) {
    let items = handle.items_owned();
    let now = handle.clock().wall();
    let all = ENDED_SESSIONS.with_prefix(&items, "");
    let (expired, mut valid): (Vec<_>, Vec<_>) = all.partition(|(_, it)| it.expiry < now.0);
    let mut obsolete = Vec::from_iter(expired.into_iter().map(|(name, _)| Arc::clone(name)));

    if valid.len() >= ENDED_SESSIONS.limit {
        // Forgetting a record would revive its session. Ending a holder's older sessions too is safe.
        let holder = busiest_holder(valid.iter().map(|(_, it)| it));
        // A time from a clock that was ahead would also end the sessions to come.
        valid.retain(|(_, it)| it.began <= now.0 && (holder.is_none() || it.holder == holder));
        if let Some(merged) = merge(holder, valid.iter().map(|(_, it)| it)) {
            let name = format!("{MERGED}{}", crate::random::fresh_id());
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
        began: records.clone().map(|it| it.began).max()?,
        expiry: records.map(|it| it.expiry).max()?,
    })
}
