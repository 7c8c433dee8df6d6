//! Keeps the access that has ended since a backup from returning when that backup is restored.

use std::collections::BTreeSet;

use agent::handle::access::{NAME, READ, SECTION};
use agent::handle::items::{ApiItems, StoredItem};
use agent::storage::disk::{Amendments, RestoredItems};
use base::Wall;
use config::Token;
use health::{ApiItem, ItemId};
use net::clock::Clock;
use serde_json::{Value, json};

use super::passwords::history;
use super::tokens::{decode, fingerprint, in_effect, stored};
use crate::items::records::{
    ENDED_SESSIONS, PASSWORD_HISTORY, PASSWORDS, PEOPLE, RESTORES, REVOKED, TOKENS,
};
use crate::random::fresh_id;

/// [`RestoredItems`], parsed.
struct Sides {
    backup: ApiItems,
    replaced: ApiItems,
    unknown: BTreeSet<ItemId>,
}

impl Sides {
    /// Whether the replaced store has the backup's version of an item, or has changed or deleted it since.
    fn is_replaced_current(&self, section: &str, name: &str) -> bool {
        !self.unknown.contains(&ItemId {
            section: section.into(),
            name: name.into(),
        })
    }
}

/// What to change in the backup: all sessions and links end, and the revocations, later passwords, lowered
/// roles and closed reads of the replaced store are kept.
pub fn amendments(items: RestoredItems) -> Amendments {
    let items = &Sides {
        backup: items.backup.into_iter().collect(),
        replaced: items.replaced.into_iter().collect(),
        unknown: items.unknown,
    };
    let mut changes = Changes(Amendments::new());
    changes.mark(RESTORES.key, &fresh_id());

    // A later restore may bring a token that this backup lacks.
    for (name, item) in REVOKED.items(&items.replaced) {
        changes.copy(REVOKED.key, name, item);
    }

    // These may void a password of either side.
    for (name, item) in ENDED_SESSIONS.items(&items.replaced) {
        changes.copy(ENDED_SESSIONS.key, name, item);
    }

    let tokens = TOKENS.items(&items.backup);
    for issued in tokens.filter_map(|(name, item)| decode(name, item)) {
        if is_revoked(items, &issued) {
            changes.revoke(&items.backup, &issued);
        } else {
            keep_later_password(&mut changes, items, &issued);
            keep_lowered_role(&mut changes, items, &issued);
        }
    }

    keep_closed_reads(&mut changes, items);
    changes.0
}

fn is_revoked(items: &Sides, issued: &Token) -> bool {
    let key = fingerprint(issued);
    // Only the latest revocations have a record.
    let is_gone = stored(&items.replaced, &issued.name).is_none_or(|it| fingerprint(&it) != key);
    let was_deleted = is_gone && items.is_replaced_current(TOKENS.key, &issued.name);
    was_deleted || REVOKED.has(&items.replaced, &key)
}

fn keep_later_password(changes: &mut Changes, items: &Sides, issued: &Token) {
    let Some(current) = history::current_entry(&items.replaced, issued) else {
        return;
    };
    // The backup may be from a node that was cut off, and have a password that has lost since.
    let known = history::entries(&items.replaced, issued);
    let is_outdated = |restored: history::Entry| {
        restored.basis.at < current.basis.at
            || restored.is_void(&items.replaced)
            || known.iter().any(|it| it.id == restored.id)
    };
    if !history::current_entry(&items.backup, issued).is_none_or(is_outdated) {
        return;
    }

    changes.delete_passwords(&items.backup, issued);
    let key = fingerprint(issued);
    for (name, item) in items.replaced.with_prefix(PASSWORD_HISTORY.key, &key) {
        changes.copy(PASSWORD_HISTORY.key, name, item);
    }
    if let Some(item) = PASSWORDS.item(&items.replaced, &issued.name) {
        changes.copy(PASSWORDS.key, &issued.name, item);
    }
}

fn keep_lowered_role(changes: &mut Changes, items: &Sides, issued: &Token) {
    let key = fingerprint(issued);
    let role = |items| in_effect(items, issued.clone()).role;
    if let Some(item) = PEOPLE.item(&items.replaced, &key)
        && is_later(items, PEOPLE.key, &key)
        && role(&items.replaced) < role(&items.backup)
    {
        changes.copy(PEOPLE.key, &key, item);
    }
}

fn keep_closed_reads(changes: &mut Changes, items: &Sides) {
    let settings = |items: &ApiItems| {
        let item = items.get(SECTION, NAME);
        item.map_or_else(|| json!({}), |it| it.settings.clone())
    };
    let mut restored = settings(&items.backup);
    let later = settings(&items.replaced)[READ].take();

    let is_stricter = match (restored[READ].as_str(), later.as_str()) {
        (Some("open"), later) => later != Some("open"),
        (None, Some("tokens")) => true,
        _ => false,
    };
    if is_stricter && restored.is_object() && is_later(items, SECTION, NAME) {
        restored[READ] = "tokens".into();
        // With the backup's time, it does not replace the later settings of a running cluster.
        let at = items.backup.get(SECTION, NAME).map_or(Wall(0), |it| it.at);
        changes.write(SECTION, NAME, &restored, at);
    }
}

/// Whether the replaced store's version of an item, or its deletion, is at least as recent as the backup's.
fn is_later(items: &Sides, section: &str, name: &str) -> bool {
    // A reset of the origins forgets what a store has received.
    let written = |items: &ApiItems| items.get(section, name).map(|it| it.at);
    items.is_replaced_current(section, name) || written(&items.replaced) >= written(&items.backup)
}

/// The writes of a restore.
struct Changes(Amendments);

impl Changes {
    fn set(&mut self, section: &str, name: &str, item: Option<ApiItem>) {
        let (section, name) = (section.into(), name.into());
        self.0.insert(ItemId { section, name }, item);
    }

    fn write(&mut self, section: &str, name: &str, settings: &Value, at: Wall) {
        let item = ApiItem {
            content: settings.to_string().into_bytes().into(),
            by: "restore".into(),
            at,
        };
        self.set(section, name, Some(item));
    }

    fn mark(&mut self, section: &str, name: &str) {
        self.write(section, name, &json!({}), Clock::start().wall());
    }

    /// Keeps the item's time, so that a still later write on a peer wins.
    fn copy(&mut self, section: &str, name: &str, item: &StoredItem) {
        let item = ApiItem {
            content: item.settings.to_string().into_bytes().into(),
            by: item.by.clone(),
            at: item.at,
        };
        self.set(section, name, Some(item));
    }

    fn revoke(&mut self, backup: &ApiItems, issued: &Token) {
        self.set(TOKENS.key, &issued.name, None);
        self.mark(REVOKED.key, &fingerprint(issued));
        self.delete_passwords(backup, issued);
    }

    fn delete_passwords(&mut self, backup: &ApiItems, issued: &Token) {
        for entry in history::entries(backup, issued) {
            self.set(PASSWORD_HISTORY.key, &entry.name(), None);
        }
        self.set(PASSWORDS.key, &issued.name, None);
    }
}
