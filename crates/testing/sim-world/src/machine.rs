//! One host: its process, its disk, its address and its own clock.

use std::net::SocketAddr;

use base::Time;

use crate::Disk;

pub(crate) struct Machine<N> {
    pub(crate) node: Option<N>,
    pub(crate) boot_count: u64,
    /// The simulation time at which the host's clock read zero.
    pub(crate) booted: Time,
    /// How much faster the host's clock runs than the simulation time, in parts per million.
    pub(crate) drift: i64,
    /// How far the host's wall clock is ahead of the true time, in milliseconds.
    pub(crate) skew_ms: u64,
    pub(crate) address: SocketAddr,
    /// The number of address changes so far.
    pub(crate) moves: u8,
    pub(crate) disk: Disk,
    /// The simulation time of the node's next tick. Wake-up events that fire before this time are ignored.
    pub(crate) wake: Option<Time>,
    pub(crate) paused_until: Time,
    /// The number of datagrams that have arrived for the host's process during its current stall.
    pub(crate) waiting: u32,
}

impl<N> Machine<N> {
    /// Creates a machine with exact clocks, an empty disk and no process.
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            node: None,
            boot_count: 0,
            booted: Time::ZERO,
            drift: 0,
            skew_ms: 0,
            address,
            moves: 0,
            disk: Disk::default(),
            wake: None,
            paused_until: Time::ZERO,
            waiting: 0,
        }
    }

    /// Starts a new process, which gets none of the previous process's timers, stream messages or replies.
    pub(crate) fn start(&mut self, node: N) {
        self.node = Some(node);
        self.boot_count += 1;
        self.wake = None;
        self.paused_until = Time::ZERO;
    }

    /// Converts the simulation time to the host's own clock, which starts at its boot and drifts.
    pub(crate) fn local_time(&self, now: Time) -> Time {
        Time(scaled(
            now.0.saturating_sub(self.booted.0),
            1_000_000 + self.drift,
            1_000_000,
        ))
    }

    /// The earliest simulation time at which the host's clock has reached `local`.
    pub(crate) fn world_time(&self, local: Time) -> Time {
        let span = scaled(local.0, 1_000_000, 1_000_000 + self.drift);
        let mut at = Time(self.booted.0.saturating_add(span));
        while self.local_time(at) < local && at.0 < u64::MAX {
            at.0 += 1;
        }
        at
    }
}

fn scaled(n: u64, by: i64, of: i64) -> u64 {
    let wide = u128::from(n) * u128::from(by.unsigned_abs()) / u128::from(of.unsigned_abs());
    u64::try_from(wide).unwrap_or(u64::MAX)
}
