//! Refuses peers whose wire version is below [`WIRE_OLDEST`], or whose packets have an unknown format.
//!
//! Both sides then take each other for dead, as in a partition, so every target is still checked.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Time};
use membership::message::{Claim, decode};

use super::packet::FORMAT;
use super::{Cluster, Effect, LogEvent, Section};

pub use model::WIRE;

/// The wire version of 0.5.0, the oldest release that may be a member.
pub const WIRE_OLDEST: u8 = 8;

const LOG_EVERY: Duration = Duration::from_hours(1);
const REFUSED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<SocketAddr, Time>);

impl Refusals {
    fn should_log(&mut self, now: Time, from: SocketAddr) -> bool {
        self.0.retain(|_, at| now.since(*at) < LOG_EVERY);
        let is_new = self.0.len() < REFUSED_MAX && !self.0.contains_key(&from);
        if is_new {
            self.0.insert(from, now);
        }
        is_new
    }
}

impl Cluster {
    pub(super) fn refuse_newer(&mut self, from: SocketAddr, version: u8) {
        self.dropped.too_new += 1;
        let log_event = LogEvent::TooNew {
            from,
            version,
            ours: FORMAT,
        };
        self.log_refusal(from, log_event);
    }

    /// Whether the packet with these `sections` is refused because its sender is too old. Logs that.
    pub(super) fn refuses_older(&mut self, sender: NodeId, sections: &[Section]) -> bool {
        let Some(member) = self.members.membership.member(sender) else {
            return false;
        };
        let version = member.meta.wire.1;
        if version >= WIRE_OLDEST || announces_upgrade(sender, sections) {
            return false;
        }

        let address = member.address;
        let member = Arc::clone(&member.name);
        self.log_refusal(address, LogEvent::TooOld { member, version });
        true
    }

    fn log_refusal(&mut self, from: SocketAddr, log_event: LogEvent) {
        if self.refusals.should_log(self.members.now, from) {
            self.effects.push_back(Effect::Log(log_event));
        }
    }
}

/// Whether `sender` states a supported wire version. A node keeps its id when it is upgraded.
fn announces_upgrade(sender: NodeId, sections: &[Section]) -> bool {
    let packets = sections.iter().filter_map(|section| match section {
        Section::Membership(bytes) => decode(bytes).ok(),
        _ => None,
    });
    packets.flat_map(|it| it.claims).any(|claim| {
        matches!(claim, Claim::About { member, .. }
            if member.id == sender && member.meta.wire.1 >= WIRE_OLDEST)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_logged_once_an_hour_and_the_table_is_bounded() {
        let address = |nth: u32| SocketAddr::from((nth.to_be_bytes(), 1));
        let at = |seconds: u64| Time(seconds * 1_000_000);
        let mut refusals = Refusals::default();
        let logged = [10, 11, 3_609, 3_610].map(|it| refusals.should_log(at(it), address(1)));
        assert_eq!(logged, [true, false, false, true]);

        for nth in 0..1_000 {
            refusals.should_log(at(3_611), address(nth));
        }
        assert_eq!(refusals.0.len(), REFUSED_MAX);
    }
}
