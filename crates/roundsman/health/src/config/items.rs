//! Stores each [`ApiItem`] under its own key, so that concurrent writes of different items never conflict. It
//! does not know what an item means (docs/internals/items.md).

pub(crate) mod at_rest;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};
use store::Store;

use crate::cluster::{Answer, Reply};
use crate::context::Context;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ItemId {
    /// The kind of item, such as `alerts`. It contains no NUL character.
    pub section: Arc<str>,
    /// Unique within the section.
    pub name: Arc<str>,
}

/// A config item that was created through the API, such as a sink or a token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiItem {
    /// The item's settings, including its secrets.
    pub content: Arc<[u8]>,
    pub by: Arc<str>,
    pub at: Wall,
}

impl ApiItem {
    pub const COUNT_MAX: usize = 1_000;
    /// The largest `content`, in bytes. An item must fit one entry of the store.
    pub const CONTENT_MAX: usize = 60 << 10;

    fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field_bytes(1, &self.content);
        w.field_bytes(2, self.by.as_bytes());
        w.field(3, |w| w.signed(self.at.0));
        w.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut item = Self::default();
        while !r.is_empty() {
            let tag = r.number()?;
            let field = r.bytes()?;
            match tag {
                1 => item.content = field.into(),
                2 => item.by = Reader::new(field).rest_text()?.into(),
                3 => item.at = Wall(Reader::new(field).signed()?),
                _ => {}
            }
        }
        Ok(item)
    }
}

/// The names of the items in each section, including this node's writes that are not on disk yet.
#[derive(Debug, Default)]
pub(crate) struct Items(BTreeMap<Arc<str>, BTreeSet<Arc<str>>>);

impl Items {
    /// Stores an item, or deletes it if `item` is `None`. The change takes effect once it is on disk.
    pub(crate) fn write(
        &mut self,
        cx: &mut Context<'_>,
        id: &ItemId,
        item: Option<&ApiItem>,
    ) -> Reply {
        let key = item_key(id);
        let value = item.map(ApiItem::encode);
        let names = self.0.entry(Arc::clone(&id.section)).or_default();
        let answer = match (&value, names.contains(&id.name)) {
            (None, false) => return Reply::Now(Answer::NotFound),
            (None, true) => Answer::Deleted,
            (Some(value), _) if !store::fits(&key, Some(value)) => return Reply::Now(Answer::Full),
            (Some(_), true) => Answer::Replaced,
            (Some(_), false) if names.len() < ApiItem::COUNT_MAX => Answer::Created,
            (Some(_), false) => return Reply::Now(Answer::Full),
        };
        self.set_exists(id, value.is_some());
        let version = cx.cluster.write(cx.now, key, value);
        Reply::WhenDurable(version, answer(version))
    }

    pub(crate) fn item_stored(&mut self, cx: &Context<'_>, id: &ItemId) -> Option<Arc<ApiItem>> {
        let item = in_effect(&cx.cluster.store, id);
        self.set_exists(id, item.is_some());
        item.map(Arc::new)
    }

    fn set_exists(&mut self, id: &ItemId, exists: bool) {
        let names = self.0.entry(Arc::clone(&id.section)).or_default();
        if exists {
            names.insert(Arc::clone(&id.name));
        } else {
            names.remove(&id.name);
        }
    }
}

/// The latest of an item's concurrent writes.
fn in_effect(store: &Store, id: &ItemId) -> Option<ApiItem> {
    let held = store.entries(&item_key(id));
    let items = held.iter().filter_map(|it| ApiItem::decode(it.value?).ok());
    // The store's versions do not order concurrent writes in time, and change when an entry is copied.
    items.max_by(|a, b| (a.at, &a.content, &a.by).cmp(&(b.at, &b.content, &b.by)))
}

fn item_id(key: &[u8]) -> Option<ItemId> {
    let text = str::from_utf8(key.strip_prefix(b"e")?).ok()?;
    let (section, name) = text.split_once('\0')?;
    Some(ItemId {
        section: section.into(),
        name: name.into(),
    })
}

pub(crate) fn item_key(id: &ItemId) -> Vec<u8> {
    [b"e", id.section.as_bytes(), &[0], id.name.as_bytes()].concat()
}
