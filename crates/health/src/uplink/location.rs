//! Where a target is, relative to the uplink.

/// Where a target on another machine is, judging by its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// It has a private address in this node's subnet, and is restricted to this node's zone.
    Site,
    /// It has such an address, and is not restricted.
    Private,
    /// It has another private address, which may be at the far end of a VPN.
    Routed,
    /// It has another address, or none.
    Public,
}

impl Location {
    pub(super) const ALL: [Self; 4] = [Self::Site, Self::Private, Self::Routed, Self::Public];
}
