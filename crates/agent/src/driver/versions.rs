//! Reports the targets, sinks and pauses that a member with an older release cannot handle.

use std::sync::Arc;

use base::Duration;
use config::replicated::ALERTS;
use config_reader::Message;
use health::Definition;

use super::Driver;
use crate::compat::{self, Feature};

const LOG_EVERY: Duration = Duration::from_mins(1);

impl Driver {
    /// The first of `definitions` that a member cannot decode, as an error message.
    pub(super) fn targets_too_new<'d>(
        &self,
        definitions: impl IntoIterator<Item = &'d Arc<Definition>>,
    ) -> Option<Message> {
        compat::require_targets(self.node.view(), definitions).err()
    }

    /// An error message if a member would ignore pauses and keep checking.
    pub(super) fn pauses_too_new(&self) -> Option<Message> {
        compat::require(self.node.view(), Feature::Pauses, "pausing").err()
    }

    /// An error message if a pause exists, and a member ignores it.
    fn existing_pauses_too_new(&self) -> Option<Message> {
        let has_pauses = self.node.view().pauses().iter().next().is_some();
        self.pauses_too_new().filter(|_| has_pauses)
    }

    fn sinks_too_new(&self) -> Option<Message> {
        let running = self.handle.applied().running();
        let sinks = &running.sections.get(ALERTS)?.items;
        compat::require_sinks(self.node.view(), sinks).err()
    }

    /// Logs an error, at most once per [`LOG_EVERY`], if the cluster uses a feature that a member
    /// with an older release lacks. This can happen after a downgrade, for example.
    pub(super) fn report_too_new(&mut self) {
        let may_log = self.handle.clock().now() >= self.next_too_new_log_at;
        if !may_log || !self.has_older_member() {
            return;
        }

        let error = self
            .targets_too_new(&self.sample_targets())
            .or_else(|| self.sinks_too_new())
            .or_else(|| self.existing_pauses_too_new());
        if let Some(error) = error {
            // `error` ends with the advice to upgrade, so "until then" means until the upgrade.
            self.log_too_new(&format!(
                "{error}; until then, alerts may be missing or false"
            ));
        }
    }

    /// Whether some member has an older wire version than this node.
    pub(super) fn has_older_member(&self) -> bool {
        let mut older = compat::lacking(self.node.view(), Feature::Target(health::WIRE));
        older.next().is_some()
    }

    /// Picks at most two targets that an older member may be unable to decode. Decoding all targets
    /// would cost too much, so this sample can miss one.
    fn sample_targets(&self) -> Vec<Arc<Definition>> {
        // Of the targets that this node checks, take the one that needs the newest message format.
        let most_demanding_local = self
            .defined
            .values()
            .max_by_key(|target| target.wire_version)
            .map(|target| Arc::new(target.definition()));

        // Also take the first target that is restricted to certain locations. If only older members
        // run there, no up-to-date node has that target among its own.
        let start_after = None;
        let mut all_targets = self.node.view().rows(start_after);
        let first_restricted = all_targets
            .find(|row| row.locations().is_some())
            .map(health::Row::definition);

        first_restricted
            .into_iter()
            .chain(most_demanding_local)
            .collect()
    }

    /// Logs `error`, unless one was logged within the last [`LOG_EVERY`].
    pub(super) fn log_too_new(&mut self, error: &str) {
        let now = self.handle.clock().now();
        if now >= self.next_too_new_log_at {
            self.next_too_new_log_at = now + LOG_EVERY;
            tracing::error!(event = "member_too_old", "{error}");
        }
    }
}
