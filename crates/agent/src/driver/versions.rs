//! Keeps targets that need wire version 4 or later out of a cluster with older members.
//!
//! An older node cannot decode such a target. It would not notify about it or vote on it, and it
//! would reject the watermarks of the target's owner and report that owner as down.

use std::sync::Arc;

use base::Duration;
use health::Definition;

use super::Driver;
use crate::handle::running::{COMPATIBLE, oldest_member, too_new, unsupported};

const LOG_EVERY: Duration = Duration::from_mins(1);

impl Driver {
    /// The first of `definitions` that a member cannot decode, as an error message.
    pub(super) fn too_new<'d>(
        &self,
        definitions: impl IntoIterator<Item = &'d Arc<Definition>>,
    ) -> Option<String> {
        too_new(self.node.view(), definitions)
    }

    /// An error message if a member would ignore pauses and keep checking.
    pub(super) fn pauses_too_new(&self) -> Option<String> {
        let oldest = oldest_member(self.node.view()).filter(|it| it.wire <= COMPATIBLE)?;
        Some(unsupported("pausing", oldest))
    }

    /// Reports such targets if they exist anyway: after a downgrade, or from the file at startup.
    pub(super) fn report_too_new(&mut self) {
        if self.handle.clock.now() < self.too_new_at || oldest_member(self.node.view()).is_none() {
            return;
        }
        // No node checks a target whose zones have only older members.
        let restricted = self
            .node
            .view()
            .rows(None)
            .find(|row| row.locations().is_some());
        let restricted = restricted.map(health::Row::definition);
        let newest = self.defined.values().max_by_key(|it| it.wire);
        let checked = newest.map(|it| Arc::new(it.definition()));
        let pause = self.node.view().pauses().iter().next();
        let error = self.too_new(restricted.iter().chain(&checked));
        if let Some(error) = error.or_else(|| pause.and(self.pauses_too_new())) {
            self.log_too_new(&format!(
                "{error}; until then, alerts may be missing or false"
            ));
        }
    }

    pub(super) fn log_too_new(&mut self, error: &str) {
        let now = self.handle.clock.now();
        if now >= self.too_new_at {
            self.too_new_at = now + LOG_EVERY;
            tracing::error!(event = "member_too_old", "{error}");
        }
    }
}
