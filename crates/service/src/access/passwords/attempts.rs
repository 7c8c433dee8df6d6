//! Slows down repeated failures to sign in with a password.
//!
//! Failures are counted for each [`Source`] and never for a name, so that a stranger cannot lock anyone out.
//! Each node counts for itself, in memory.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use base::Duration;

/// The number of failures after which a source must wait.
const FREE_FAILURES: u32 = 5;
/// The first wait. It doubles with each further failure.
const WAIT_MIN: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_mins(1);
/// How long the failures of a source count after its last attempt.
const FORGET_AFTER: Duration = Duration::from_mins(15);

/// Whose failures are counted together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// An IPv4 address, or an IPv6 network.
    Network(IpAddr),
    /// The ID of a browser that has signed in under the same name before.
    Device(String),
}

impl Source {
    /// The source for a client's address. An IPv6 client can choose any address of its /64.
    pub fn of_address(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self::Network(address.into()),
            IpAddr::V6(address) => {
                let network = address.to_bits() & (u128::MAX << 64);
                Self::Network(Ipv6Addr::from_bits(network).into())
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Failures {
    count: u32,
    /// The earliest time of the next attempt.
    next_at: Instant,
}

/// The recent failures of each source.
#[derive(Debug, Default)]
pub struct Attempts(Mutex<HashMap<Source, Failures>>);

impl Attempts {
    /// The most sources that are remembered. Beyond it, the one that has been quiet longest is forgotten.
    pub const SOURCES_MAX: usize = 4_096;

    /// Admits an attempt, or returns how long the source must wait.
    ///
    /// The attempt counts as a failure until [`Self::forgive`], so that parallel ones are counted too.
    pub fn begin(&self, source: &Source, now: Instant) -> Result<(), Duration> {
        let mut table = self.table();
        let mut count = 1;

        match table.get(source) {
            Some(failures) if now < failures.next_at => return Err(failures.next_at - now),
            Some(failures) if now < failures.next_at + FORGET_AFTER => count += failures.count,
            Some(_) => {}
            None => make_room(&mut table),
        }

        let next_at = now + wait_after(count);
        table.insert(source.clone(), Failures { count, next_at });
        Ok(())
    }

    /// Takes back an attempt that was not a failure.
    ///
    /// Earlier failures still count. Otherwise, anyone with an account could reset them between two guesses.
    pub fn forgive(&self, source: &Source, now: Instant) {
        if let Some(failures) = self.table().get_mut(source) {
            failures.count = failures.count.saturating_sub(1);
            failures.next_at = now;
        }
    }

    fn table(&self) -> MutexGuard<'_, HashMap<Source, Failures>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn wait_after(failures: u32) -> Duration {
    let Some(doublings) = failures.checked_sub(FREE_FAILURES) else {
        return Duration::ZERO;
    };
    let factor = 2_u32.saturating_pow(doublings);
    WAIT_MIN.saturating_mul(factor).min(WAIT_MAX)
}

fn make_room(table: &mut HashMap<Source, Failures>) {
    if table.len() < Attempts::SOURCES_MAX {
        return;
    }

    let oldest = table.iter().min_by_key(|(_, failures)| failures.next_at);
    if let Some(source) = oldest.map(|(source, _)| source.clone()) {
        table.remove(&source);
    }
}
