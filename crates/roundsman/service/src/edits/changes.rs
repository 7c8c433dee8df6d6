//! Reads the change log. `change_log.rs` adds the entries, and `restore.rs` undoes them.

use std::sync::Arc;

use agent::handle::changes::Entry;
use agent::handle::items::ApiItems;
use api::{ChangeLog, LoggedChange};
use config::Role;
use health::section::MAINTENANCE;

use crate::access::Principal;
use crate::change_log::TOKENS;
use crate::error::{Error, ErrorKind};
use crate::format::time;
use crate::parameters::Parameters;
use crate::state::Service;

/// The role that may see an entry. A file's own settings and the tokens are for administrators.
pub(super) fn reader(entry: &LoggedChange) -> Role {
    if entry.source != "api" || entry.changes.iter().any(|it| it.section == TOKENS) {
        Role::Admin
    } else {
        Role::Operate
    }
}

/// The role that may restore an entry, which is the one that may write its item.
pub fn writer(entry: &LoggedChange) -> Role {
    match entry.changes.first() {
        Some(change) if change.section == MAINTENANCE => Role::Operate,
        _ => Role::Admin,
    }
}

pub(super) fn read(items: &ApiItems, entry: Entry<'_>) -> LoggedChange {
    let read = entry.read();
    LoggedChange {
        at: time(entry.item.at),
        restorable: read.source == "api" && items.version(entry.id).is_some(),
        ..read
    }
}

/// One page of the entries that `caller` may see, for the parameters `search` and `after`.
pub async fn find(
    service: &Service,
    caller: &Principal,
    query: &Parameters,
    limit: usize,
) -> Result<ChangeLog, Error> {
    let handle = Arc::clone(&service.handle);
    let caller = caller.clone();
    let search = query
        .get("search")
        .unwrap_or_default()
        .trim()
        .to_lowercase();
    let after = query.get("after").map(String::from);

    let permit = Arc::clone(&service.searches).acquire_owned().await;
    let found = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let items = handle.items_owned();
        let view = handle.view_owned();
        let is_wanted = |entry: &LoggedChange| {
            let names = entry.changes.iter().filter_map(|it| it.name.as_deref());
            let names = names.flat_map(|name| [name, view.title_of(name)]);
            let mut texts = names.chain(entry.title.as_deref()).chain([&*entry.by]);
            caller.may(reader(entry)) && texts.any(|it| it.to_lowercase().contains(&search))
        };
        let older = items.changes(|it| after.as_deref().is_none_or(|after| &**it.id < after));
        let mut found = older
            .into_iter()
            .map(|it| read(&items, it))
            .filter(is_wanted);
        let page = Vec::from_iter(found.by_ref().take(limit));
        ChangeLog {
            next: found.next().and(page.last()).map(|it| it.id.clone()),
            items: page,
        }
    });

    let failed = |_| Error::new(ErrorKind::Internal, "cannot read the change log");
    found.await.map_err(failed)
}
