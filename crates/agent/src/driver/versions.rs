//! Reports the targets, sinks and pauses that a member with an older release cannot handle.

use std::sync::Arc;

use base::Duration;
use config::replicated::ALERTS;
use health::Definition;

use super::Driver;
use crate::compat::{self, Feature};

const LOG_EVERY: Duration = Duration::from_mins(1);

impl Driver {
    /// The first of `definitions` that a member cannot decode, as an error message.
    pub(super) fn targets_too_new<'d>(
        &self,
        definitions: impl IntoIterator<Item = &'d Arc<Definition>>,
    ) -> Option<String> {
        compat::require_targets(self.node.view(), definitions).err()
    }

    /// An error message if a member would ignore pauses and keep checking.
    pub(super) fn pauses_too_new(&self) -> Option<String> {
        compat::require(self.node.view(), Feature::Pauses, "pausing").err()
    }

    fn sinks_too_new(&self) -> Option<String> {
        let running = self.handle.applied().running();
        let sinks = &running.sections.get(ALERTS)?.items;
        compat::require_sinks(self.node.view(), sinks).err()
    }

    /// Reports such features if they exist anyway: after a downgrade, or from the file at startup.
    pub(super) fn report_too_new(&mut self) {
        let older = || compat::lacking(self.node.view(), Feature::Target(health::WIRE)).next();
        if self.handle.clock().now() < self.next_too_new_log_at || older().is_none() {
            return;
        }

        // No node checks a target whose zones have only older members.
        let restricted = self
            .node
            .view()
            .rows(None)
            .find(|row| row.locations().is_some());
        let restricted = restricted.map(health::Row::definition);
        let newest = self
            .defined
            .values()
            .max_by_key(|target| target.wire_version);
        let checked = newest.map(|target| Arc::new(target.definition()));
        let pause = self.node.view().pauses().iter().next();

        let error = self
            .targets_too_new(restricted.iter().chain(&checked))
            .or_else(|| self.sinks_too_new())
            .or_else(|| pause.and(self.pauses_too_new()));
        if let Some(error) = error {
            self.log_too_new(&format!(
                "{error}; until then, alerts may be missing or false"
            ));
        }
    }

    pub(super) fn log_too_new(&mut self, error: &str) {
        let now = self.handle.clock().now();
        if now >= self.next_too_new_log_at {
            self.next_too_new_log_at = now + LOG_EVERY;
            tracing::error!(event = "member_too_old", "{error}");
        }
    }
}
