//! Aliases that keep the old names of renamed functions working.

use base::Duration;

use crate::{Host, Mix, Network, Node, Plan, World};

impl<N: Node> World<N> {
    #[doc(hidden)]
    pub fn life(&self, host: Host) -> u64 {
        self.boot_count(host)
    }
}

impl Network {
    #[doc(hidden)]
    pub fn mend(&mut self, from: Host, to: Host) {
        self.reconnect(from, to);
    }
}

#[doc(hidden)]
impl Plan {
    pub const fn calm(seed: u64, hosts: u32, span: Duration) -> Self {
        Self::fault_free(seed, hosts, span)
    }

    pub fn draw(seed: u64, hosts: u32, mix: Mix, faulty: Duration, healthy: Duration) -> Self {
        Self::generate(seed, hosts, mix, faulty, healthy)
    }
}
