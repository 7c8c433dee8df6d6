//! Keeps targets that need wire version 4 or later out of a cluster with older members.
//!
//! An older node cannot decode such a target. It would not notify about it or vote on it, and it
//! would reject the watermarks of the target's owner and report that owner as down.

use std::sync::Arc;

use base::Duration;
use health::{Definition, Locations, Seat, WIRE, split_zone};

use super::Driver;

/// Up to this version, it is enough not to assign a target to older nodes.
const COMPATIBLE: u8 = 3;
const LOG_EVERY: Duration = Duration::from_mins(1);

impl Driver {
    /// The first of `definitions` that a member cannot decode, as an error message.
    pub(super) fn too_new<'d>(
        &self,
        definitions: impl IntoIterator<Item = &'d Arc<Definition>>,
    ) -> Option<String> {
        let oldest = self.oldest_member()?;
        let supported = oldest.wire.max(COMPATIBLE);
        let mut definitions = definitions.into_iter();
        let target = definitions.find(|it| it.wire_version() > supported)?;
        let feature = match target.from.is_some() && supported < Locations::WIRE {
            true => "'from'",
            false => "the probe",
        };
        let target = split_zone(&target.name).0;
        Some(unsupported(
            &format!("{feature} of target '{target}'"),
            oldest,
        ))
    }

    /// An error message if a member would ignore pauses and keep checking.
    pub(super) fn pauses_too_new(&self) -> Option<String> {
        let oldest = self.oldest_member().filter(|it| it.wire <= COMPATIBLE)?;
        Some(unsupported("pausing", oldest))
    }

    /// A dead member counts, because it may be behind a partition. Version 0 means that this node
    /// has only remembered it since a restart.
    fn oldest_member(&self) -> Option<&Seat> {
        let fleet = self.node.view().fleet()?;
        let counts = |seat: &&Seat| match seat.state {
            "dead" => seat.wire > 0 && !fleet.lives(&seat.name),
            state => state != "left",
        };
        let older = fleet.members.iter().filter(|seat| seat.wire < WIRE);
        older
            .filter(counts)
            .min_by_key(|seat| (seat.wire, seat.state == "dead"))
    }

    /// Reports such targets if they exist anyway: after a downgrade, or from the file at startup.
    pub(super) fn report_too_new(&mut self) {
        if self.handle.clock.now() < self.too_new_at || self.oldest_member().is_none() {
            return;
        }
        // No node checks a target whose zones have only older members.
        let restricted = self
            .node
            .view()
            .rows(None)
            .find(|row| row.locations().is_some());
        let restricted = restricted.map(health::Row::definition);
        let checked = self.defined.values().map(|it| &it.definition);
        let pause = self.node.view().pauses().iter().next();
        let error = self.too_new(restricted.iter().chain(checked));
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

fn unsupported(feature: &str, member: &Seat) -> String {
    let (node, wire) = (&member.name, member.wire);
    let remedy = match member.state {
        "dead" => format!(", or run `roundsman forget {node}` if that node is gone for good"),
        _ => String::new(),
    };
    format!(
        "{feature} is not supported by node '{node}' (wire version {wire}); upgrade all nodes \
         before you use it{remedy}"
    )
}
