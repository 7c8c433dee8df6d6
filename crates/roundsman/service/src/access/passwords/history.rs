//! Stores a person's latest passwords, and decides which of them is in effect.
//!
//! Both sides of a partition may set a password. If the later write won, a session that one side has ended could
//! void the new password from the other side. Each password therefore has its own record, and every node replays
//! them in the order of time: one counts only if its author would still have been allowed to set it.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use base::Wall;
use config::Token;

use crate::access::people::names::invited_as;
use crate::access::sessions::{self, link_id};
use crate::access::tokens::{fingerprint, in_effect, sha256};
use crate::error::Error;
use crate::items::records::{
    ENDED_SESSIONS, INVITATIONS, PASSWORD_HISTORY, PASSWORDS, PasswordBasis, PasswordStep,
    StoredPassword,
};
use crate::random::fresh_secret;

/// How long a replaced password is kept, to prevail over a concurrent one that has yet to arrive.
const KEPT_MS: i64 = 30 * 24 * 3_600_000;

/// What has allowed a new password.
#[derive(Clone, Copy, Debug)]
pub(super) enum Authority {
    /// The password in effect was entered.
    OldPassword,
    /// There was none.
    FirstPassword,
    /// A link that was issued at this time.
    Link(Wall),
}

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
            origin: None,
            changes: Vec::new(),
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

    /// Whether `items` shows that ended access has set this password, or one that has led to it.
    pub(in crate::access) fn is_void(&self, items: &ApiItems) -> bool {
        (self.basis.steps()).any(|step| has_ended(items, step))
    }

    /// Whether this later password takes the place of `current`.
    fn replaces(&self, current: &Self) -> bool {
        let has_seen_it = self.basis.seen.contains(&current.id);
        let has_later_link = self.basis.link.is_some_and(|it| it > current.basis.at);
        // Any session may set a first password, so one without a link proves nothing, and has ended nothing.
        let is_unproven = current.basis.seen.is_empty() && current.basis.link.is_none();
        has_seen_it || has_later_link || is_unproven
    }
}

/// Whether a source of `step` had ended by then.
pub(in crate::access) fn has_ended(items: &ApiItems, step: &PasswordStep) -> bool {
    !endings(items, step).is_empty()
}

/// The records which show that a source of `step` had ended by then.
fn endings(items: &ApiItems, step: &PasswordStep) -> Vec<Arc<str>> {
    let of_source = |source: &String| {
        let prefix = format!("{source}/");
        let endings = ENDED_SESSIONS.with_prefix(items, &prefix);
        let earlier = endings.filter(|(_, it)| it.at <= step.at);
        Vec::from_iter(earlier.map(|(name, _)| Arc::clone(name)))
    };
    step.sources.iter().flat_map(of_source).collect()
}

/// The steps of all people's passwords and invitations.
fn steps(items: &ApiItems) -> impl Iterator<Item = PasswordStep> {
    let passwords = PASSWORD_HISTORY.with_prefix(items, "");
    let passwords = passwords.chain(PASSWORDS.with_prefix(items, ""));
    let bases = passwords.filter_map(|(_, it)| it.basis);
    let invitations = INVITATIONS
        .with_prefix(items, "")
        .filter_map(|(_, it)| it.issued_in);
    bases
        .flat_map(|it| it.origin.into_iter().chain(it.changes))
        .chain(invitations)
}

/// The records of ended sessions without which a void password would take effect.
pub(in crate::access) fn needed_endings(items: &ApiItems) -> BTreeSet<Arc<str>> {
    steps(items).flat_map(|it| endings(items, &it)).collect()
}

/// When the session `id` has last set a password or issued an invitation.
pub(in crate::access) fn last_use(items: &ApiItems, id: &str) -> Option<Wall> {
    let uses = steps(items).filter(|step| step.sources.iter().any(|it| it == id));
    uses.map(|it| Wall(it.at)).max()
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

pub(in crate::access) fn current_entry(items: &ApiItems, issued: &Token) -> Option<Entry> {
    let next = |current: Entry, later: Entry| {
        if later.replaces(&current) {
            later
        } else {
            current
        }
    };
    let all = entries(items, issued).into_iter();
    let valid = all.filter(|it| !it.is_void(items));
    valid.reduce(next)
}

/// The password in effect.
pub(in crate::access) fn current(items: &ApiItems, issued: &Token) -> Option<StoredPassword> {
    current_entry(items, issued).map(|it| it.password)
}

/// Stores a password in place of all that this node knows. `sources` are those of its [`PasswordStep`].
pub(super) async fn add(
    handle: &Arc<NodeHandle>,
    issued: &Token,
    hash: String,
    authority: Authority,
    sources: Vec<String>,
    by: &str,
) -> Result<(), Error> {
    let items = handle.items_owned();
    let earlier = entries(&items, issued);
    let now = handle.clock().wall();
    let at = (earlier.last()).map_or(now.0, |it| now.0.max(it.basis.at + 1));
    let invitation = INVITATIONS.get(&items, &fingerprint(issued));
    let invitation = invitation.filter(|it| sources.contains(&link_id(&it.nonce)));
    let invited = Vec::from_iter(invitation.and_then(|it| it.issued_in));
    let step = PasswordStep { at, sources };
    let (link, origin, changes) = match (authority, current_entry(&items, issued)) {
        (Authority::OldPassword, Some(Entry { mut basis, .. })) => {
            basis.changes.push(step);
            if basis.changes.len() > PASSWORD_HISTORY.limit {
                // The first may be the invitation.
                basis.changes.remove(1);
            }
            (None, basis.origin, basis.changes)
        }
        (Authority::Link(issued), _) => (Some(issued), Some(step), invited),
        _ => (None, Some(step), invited),
    };
    let surplus = surplus(&earlier, origin.as_ref(), now);

    // Only one person has this token, so its other sessions come from an invitation that has ended.
    let is_accepted = link.is_some() && invited_as(&items, &issued.name).is_some();
    let ends_sessions = !earlier.is_empty() || is_accepted;
    if ends_sessions {
        sessions::end_generation(handle, &in_effect(&items, issued.clone())).await?;
    }
    let password = StoredPassword {
        hash,
        token: fingerprint(issued),
        generation: ends_sessions.then(|| fresh_secret().expose().to_owned()),
        basis: Some(PasswordBasis {
            at,
            seen: earlier.iter().map(|it| it.id.clone()).collect(),
            link: link.map(|issued| issued.0),
            origin,
            changes,
        }),
    };

    // The last write is about to be replaced, and must be in effect again if the new password is void.
    for entry in earlier {
        let name = entry.name();
        if !PASSWORD_HISTORY.has(&items, &name) {
            let password = StoredPassword {
                basis: Some(entry.basis),
                ..entry.password
            };
            PASSWORD_HISTORY.put(handle, &name, password, by).await?;
        }
    }

    let name = Entry::new(password.clone(), now).name();
    let (in_history, as_last) = tokio::join!(
        PASSWORD_HISTORY.put(handle, &name, password.clone(), by),
        PASSWORDS.put(handle, &issued.name, password, by),
    );
    // Either record puts the password into effect.
    in_history.or(as_last)?;

    PASSWORD_HISTORY.discard(handle, surplus).await;
    Ok(())
}

/// The names of the `earlier` passwords that one with this origin makes unnecessary.
fn surplus(earlier: &[Entry], origin: Option<&PasswordStep>, now: Wall) -> Vec<Arc<str>> {
    let is_old = |at: i64| at < now.0 - KEPT_MS;
    // The password to which the person returns if the origin turns out to have ended.
    let fallback = origin.filter(|it| !is_old(it.at)).and_then(|origin| {
        let is_independent = |entry: &&Entry| {
            let mut sources = entry.basis.origin.iter().flat_map(|it| &it.sources);
            !sources.any(|it| origin.sources.contains(it))
        };
        earlier.iter().rfind(is_independent).map(|it| &it.id)
    });

    let is_surplus = |(later, entry): &(usize, &Entry)| {
        let is_outdated = *later >= PASSWORD_HISTORY.limit || *later > 1 && is_old(entry.basis.at);
        is_outdated && Some(&entry.id) != fallback
    };
    let surplus = (1..).zip(earlier.iter().rev()).filter(is_surplus);
    surplus.map(|(_, it)| it.name().into()).collect()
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
