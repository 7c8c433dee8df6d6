//! Where a target is, relative to the uplink.

/// Where a target on another machine is, judging by its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// A private address in this node's subnet, for a target that is restricted to this node's zone.
    Site,
    /// A private address in this node's subnet, for any other target.
    Private,
    /// A private address outside this node's subnet, which may be at the far end of a VPN.
    Routed,
    /// A public address, or no address.
    Public,
}

impl Location {
    pub(super) const ALL: [Self; 4] = [Self::Site, Self::Private, Self::Routed, Self::Public];
}
