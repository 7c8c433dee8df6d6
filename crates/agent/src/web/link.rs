//! This node's link to a member, as the API, the metrics and the web UI show it.

use base::Duration;
use health::{ClusterView, MemberView};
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
    pub(super) fn of(
        handle: &NodeHandle,
        cluster_view: &ClusterView,
        member_view: &MemberView,
    ) -> Option<Self> {
        let is_live = |member_view: &MemberView| matches!(member_view.state, "alive" | "suspect");
        if member_view.name == cluster_view.me || !is_live(member_view) {
            return None;
        }
        let link = handle.meters.traffic.link(member_view.address)?;
        let via = match link.route {
            Route::Relay(address) => {
                let mut members = cluster_view.members.iter();
                let relay = members
                    .find(|member_view| member_view.address == address && is_live(member_view));
                Some(relay.map_or_else(
                    || address.to_string(),
                    |member_view| member_view.name.to_string(),
                ))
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
