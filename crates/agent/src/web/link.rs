//! This node's link to a member, as the API, the metrics and the web UI show it.

use base::Duration;
use health::{Fleet, Seat};
use transport::Route;

use crate::handle::NodeHandle;

#[derive(Debug)]
pub(super) struct MemberLink {
    pub(super) transport: &'static str,
    /// The name of the relay, or its address if no live member has that address.
    pub(super) via: Option<String>,
    pub(super) rtt: Option<Duration>,
}

impl MemberLink {
    /// `None` for this node, for a member that is not live, and while no route is known.
    pub(super) fn of(handle: &NodeHandle, fleet: &Fleet, seat: &Seat) -> Option<Self> {
        let is_live = |seat: &Seat| matches!(seat.state, "alive" | "suspect");
        if seat.name == fleet.me || !is_live(seat) {
            return None;
        }
        let link = handle.meters.traffic.link(seat.address)?;
        let via = match link.route {
            Route::Relay(address) => {
                let mut members = fleet.members.iter();
                let relay = members.find(|seat| seat.address == address && is_live(seat));
                Some(relay.map_or_else(|| address.to_string(), |seat| seat.name.to_string()))
            }
            Route::Udp | Route::Tcp => None,
        };
        Some(Self {
            transport: link.route.name(),
            via,
            rtt: link.rtt,
        })
    }
}
