//! Stores a person's latest passwords, and decides which of them is in effect.
//!
//! Both sides of a partition may set a password. If the later write won, a session that one side has ended could
//! void the new password from the other side. Each password therefore has its own record, and every node replays
//! them in the order of time: one counts only if its author would still have been allowed to set it.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use base::Wall;
use config::Token;

use crate::access::people::names::invited_as;
use crate::access::tokens::{fingerprint, sha256};
use crate::error::Error;
use crate::items::records::{LinkUse, PASSWORD_HISTORY, PASSWORDS, PasswordBasis, StoredPassword};
use crate::random::fresh_secret;

/// How long a replaced password is kept, to prevail over a concurrent one that has yet to arrive.
const KEPT_MS: i64 = 30 * 24 * 3_600_000;

/// One password of a token.
pub(in crate::access) struct Entry {
    /// The hash is salted, so this is unique.
    pub(in crate::access) id: String,
    pub(in crate::access) basis: PasswordBasis,
    pub(in crate::access) password: StoredPassword,
}

impl Entry {
    /// `written` is the time of the record.
    fn new(password: StoredPassword, written: Wall) -> Self {
        // A record without a basis replaces all before it.
        let basis = password.basis.clone().unwrap_or(PasswordBasis {
            at: written.0,
            seen: Vec::new(),
            link: Some(written.0),
            last_link: None,
        });
        Self {
            id: sha256(&password.hash)[..16].to_owned(),
            basis,
            password,
        }
    }

    /// The name of its record in the history.
    pub(in crate::access) fn name(&self) -> String {
        format!("{}/{}", self.password.token, self.id)
    }

    /// Whether this later password takes the place of `current`.
    fn replaces(&self, current: &Self) -> bool {
        let has_seen_it = self.basis.seen.contains(&current.id);
        let has_later_link = self.basis.link.is_some_and(|issued| {
            let has_replaced = |other: LinkUse| other.issued < issued && issued <= other.used;
            issued > current.basis.at || current.basis.last_link.is_some_and(has_replaced)
        });
        // Any session may set a first password, so one without a link proves nothing, and has ended nothing.
        let is_unproven = current.basis.seen.is_empty() && current.basis.link.is_none();
        has_seen_it || has_later_link || is_unproven
    }
}

/// The passwords of `issued`, which is a token as it was created, from the earliest to the latest.
pub(in crate::access) fn entries(items: &ApiItems, issued: &Token) -> Vec<Entry> {
    let token = fingerprint(issued);
    let earlier = items.with_prefix(PASSWORD_HISTORY.key, &token);
    let records = earlier.map(|(_, item)| item);
    let records = records.chain(PASSWORDS.item(items, &issued.name));

    let read = records.filter_map(|item| Some(Entry::new(PASSWORDS.read(item)?, item.at)));
    let mut entries = Vec::from_iter(read.filter(|it| it.password.token == token));
    entries.sort_by(|a, b| (a.basis.at, &a.id).cmp(&(b.basis.at, &b.id)));
    entries.dedup_by(|a, b| a.id == b.id);
    entries
}

/// The entry of the password in effect.
pub(in crate::access) fn current_entry(items: &ApiItems, issued: &Token) -> Option<Entry> {
    let next = |current: Entry, later: Entry| {
        if later.replaces(&current) {
            later
        } else {
            current
        }
    };
    entries(items, issued).into_iter().reduce(next)
}

/// The password in effect.
pub(in crate::access) fn current(items: &ApiItems, issued: &Token) -> Option<StoredPassword> {
    current_entry(items, issued).map(|it| it.password)
}

/// Stores a password in place of all that this node knows. `link` is when the link was issued that allows it.
pub(super) async fn add(
    handle: &Arc<NodeHandle>,
    issued: &Token,
    hash: String,
    link: Option<Wall>,
    by: &str,
) -> Result<(), Error> {
    let earlier = entries(&handle.items(), issued);
    let now = handle.clock().wall();
    let at = (earlier.last()).map_or(now.0, |it| now.0.max(it.basis.at + 1));
    let link = link.map(|issued| issued.0);
    let inherited = || current_entry(&handle.items(), issued)?.basis.last_link;
    let basis = PasswordBasis {
        at,
        seen: earlier.iter().map(|it| it.id.clone()).collect(),
        link,
        last_link: (link.map(|issued| LinkUse { issued, used: at })).or_else(inherited),
    };
    // Only one person has this token, so its other sessions come from an invitation that has ended.
    let is_accepted = link.is_some() && invited_as(&handle.items(), &issued.name).is_some();
    let ends_sessions = !earlier.is_empty() || is_accepted;
    let password = StoredPassword {
        hash,
        token: fingerprint(issued),
        generation: ends_sessions.then(|| fresh_secret().expose().to_owned()),
        basis: Some(basis),
    };

    let name = Entry::new(password.clone(), now).name();
    let (in_history, as_last) = tokio::join!(
        PASSWORD_HISTORY.put(handle, &name, password.clone(), by),
        PASSWORDS.put(handle, &issued.name, password, by),
    );
    // Either record puts the password into effect.
    in_history.or(as_last)?;

    let is_surplus = |(later, entry): &(usize, &Entry)| {
        *later >= PASSWORD_HISTORY.limit || *later > 1 && entry.basis.at < now.0 - KEPT_MS
    };
    let surplus = (1..).zip(earlier.iter().rev()).filter(is_surplus);
    let surplus = Vec::from_iter(surplus.map(|(_, it)| it.name().into()));
    PASSWORD_HISTORY.discard(handle, surplus).await;
    Ok(())
}

/// Deletes the passwords of a revoked token.
pub(in crate::access) async fn clear(handle: &Arc<NodeHandle>, issued: &Token) {
    let items = handle.items_owned();
    let names = Vec::from_iter(entries(&items, issued).iter().map(|it| it.name().into()));
    // A new token may have taken the name since the revocation.
    let last = PASSWORDS.get(&items, &issued.name);
    let last = last.filter(|it| it.token == fingerprint(issued));
    let last = Vec::from_iter(last.map(|_| Arc::clone(&issued.name)));

    tokio::join!(
        PASSWORD_HISTORY.discard(handle, names),
        PASSWORDS.discard(handle, last),
    );
}
