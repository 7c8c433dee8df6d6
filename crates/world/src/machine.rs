//! One host: its process, its disk, its address and its own clock.

use std::net::SocketAddr;

use base::Time;

use crate::Disk;

pub(crate) struct Machine<N> {
    pub(crate) node: Option<N>,
    pub(crate) life: u64,
    /// When its own clock read zero.
    pub(crate) booted: Time,
    /// How much faster its clock runs, in millionths.
    pub(crate) drift: i64,
    /// What its wall clock is ahead by, in milliseconds.
    pub(crate) skew_ms: u64,
    /// Where others reach it.
    pub(crate) address: SocketAddr,
    /// How often it has moved to a fresh address.
    pub(crate) moves: u8,
    pub(crate) disk: Disk,
    /// The world's time at which it will be woken; stale wakes are ignored.
    pub(crate) wake: Option<Time>,
    pub(crate) paused_until: Time,
    /// Datagrams in its socket while it is paused.
    pub(crate) waiting: u32,
}

impl<N> Machine<N> {
    /// A machine with exact clocks and an empty disk, on which nothing runs yet.
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            node: None,
            life: 0,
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

    /// Starts a process. Wakes, connections and replies of the previous one no longer reach it.
    pub(crate) fn start(&mut self, node: N) {
        self.node = Some(node);
        self.life += 1;
        self.wake = None;
        self.paused_until = Time::ZERO;
    }

    /// The host's own clock: microseconds since its boot, by its own count.
    pub(crate) fn local_time(&self, now: Time) -> Time {
        Time(scaled(
            now.0.saturating_sub(self.booted.0),
            1_000_000 + self.drift,
            1_000_000,
        ))
    }

    /// The first moment of the world at which the host's clock has reached `local`.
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
