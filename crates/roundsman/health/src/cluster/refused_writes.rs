//! Remembers the writes that were too large for the store, which are a fault of this node.
//!
//! Inputs are bounded so that every entry fits. A refusal is therefore a bug, and may hide an outage.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time};
use model::text::shortened;

use super::LogEvent;

/// How long the fault lasts if its key is never written again.
const REMEMBERED_FOR: Duration = Duration::from_hours(24);
const KEYS_MAX: usize = 100;
/// The bytes of a key that the log and the warning show.
const KEY_SHOWN: usize = 300;

#[derive(Debug, Default)]
pub(crate) struct RefusedWrites(BTreeMap<Vec<u8>, Time>);

impl RefusedWrites {
    /// Records a refusal, and returns the event to log if it is the first for this key.
    pub(super) fn add(
        &mut self,
        now: Time,
        key: Vec<u8>,
        value: Option<&[u8]>,
    ) -> Option<LogEvent> {
        if self.0.len() >= KEYS_MAX && !self.0.contains_key(&key) {
            return None;
        }

        let event = LogEvent::WriteRefused {
            key: readable(&key),
            bytes: key.len() + value.map_or(0, <[u8]>::len),
        };
        self.0.insert(key, now).is_none().then_some(event)
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    /// Drops the old refusals, and describes the fault if any remain.
    pub(crate) fn review(&mut self, now: Time) -> Option<String> {
        self.0.retain(|_, at| now.since(*at) < REMEMBERED_FOR);

        let key = readable(self.0.keys().next()?);
        Some(format!(
            "the entry '{key}' is too large for the store, so a state or an alert may be missing"
        ))
    }
}

/// A key as text. It consists of a letter or two for its kind, and usually the name of a target.
fn readable(key: &[u8]) -> Arc<str> {
    let text = String::from_utf8_lossy(key).replace(char::is_control, " ");
    shortened(&text, KEY_SHOWN).into()
}
