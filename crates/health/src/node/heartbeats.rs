//! Heartbeats of `push` targets.
//!
//! Any node may receive one and writes it to the store, where the target's owner finds it. Does not
//! know when a heartbeat is due.

use std::sync::Arc;

use super::Node;
use crate::alerts::Key;
use crate::heartbeat::Heartbeat;
use crate::input::{Answer, Output, Request};

/// The least time between two stored heartbeats with the same result, in milliseconds.
const WRITTEN_EVERY: i64 = 1_000;

impl Node {
    /// Stores a heartbeat and answers once it is on two disks.
    pub(super) fn take_heartbeat(
        &mut self,
        request: Request,
        target: Arc<str>,
        heartbeat: Heartbeat,
    ) {
        let is_news = self
            .alerting
            .heartbeats
            .get(&target)
            .is_none_or(|(at, is_well)| {
                // The difference is negative if the clock was set back.
                *is_well != heartbeat.is_well || (heartbeat.at.0 - at.0).abs() >= WRITTEN_EVERY
            });
        if !is_news {
            return self.answer(request, Answer::Accepted);
        }
        let version = self.keep_entry(Key::Heartbeat(target), Some(heartbeat.encode()));
        self.answer_when_safe(version, request, Answer::Accepted);
    }

    /// Applies a target's stored heartbeat. Among siblings the latest wins.
    pub(super) fn hear_heartbeat(&mut self, target: &Arc<str>, live: &[Vec<u8>]) {
        let read = live
            .iter()
            .filter_map(|bytes| Heartbeat::decode(bytes).ok());
        let last = read.max_by_key(|heartbeat| heartbeat.at);
        match &last {
            Some(last) => {
                let known = (last.at, last.is_well);
                self.alerting.heartbeats.insert(Arc::clone(target), known);
            }
            None => drop(self.alerting.heartbeats.remove(target)),
        }
        self.outputs
            .push_back(Output::Heartbeat(Arc::clone(target), last));
    }
}
