//! Keeps probes that need wire version 4 or later out of a cluster with older members.
//!
//! An older node cannot decode such a target. It would not notify about it or vote on it, and it
//! would reject the watermarks of the target's owner and report that owner as down.

use std::sync::Arc;

use base::Duration;
use health::{Definition, WIRE};

use super::Driver;

/// Up to this version, it is enough not to assign a target to older nodes.
const COMPATIBLE: u8 = 3;
const LOG_EVERY: Duration = Duration::from_mins(1);

impl Driver {
    /// The first of `definitions` that a running member cannot decode, as an error message.
    pub(super) fn too_new<'d>(
        &self,
        definitions: impl IntoIterator<Item = &'d Arc<Definition>>,
    ) -> Option<String> {
        let view = self.node.view();
        let members = view.fleet()?.members.iter();
        let running = members.filter(|it| matches!(it.state, "alive" | "suspect"));
        let oldest = running
            .min_by_key(|it| it.wire)
            .filter(|it| it.wire < WIRE)?;
        let supported = oldest.wire.max(COMPATIBLE);
        let mut definitions = definitions.into_iter();
        let target = definitions.find(|it| it.wire_version() > supported)?;
        Some(format!(
            "the probe of target '{}' is not supported by node '{}' (wire version {}); upgrade all \
             nodes before you use it",
            target.name, oldest.name, oldest.wire
        ))
    }

    /// Reports such targets if they exist anyway: after a downgrade, or from the file at startup.
    pub(super) fn report_too_new(&mut self) {
        if let Some(error) = self.too_new(self.defined.values().map(|it| &it.definition)) {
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
