//! The timer queue, and a clock that does not advance while the process is stalled.
//!
//! This module only orders the timers. The caller decides what to do when a timer fires.

use std::collections::BTreeSet;

use base::{Duration, NodeId, Time};

use crate::Defect;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The ack timeout of the probe with this sequence number.
    AckTimeout(u32),
    /// The ack timeout of a ping sent on behalf of another node.
    IndirectProbe(u32),
    /// The time at which the suspected member with this id is declared dead, unless it refutes that first.
    SuspicionTimeout(NodeId),
    Gossip,
    Probe,
    /// The next ping whose purpose is to compare member tables with a peer, and to pull any differences.
    Pull,
    /// The next ping to a dead member, in case it is reachable again.
    Recontact,
    /// The next attempt to join through the seed addresses.
    Join,
    /// The next attempt to announce that this node leaves.
    Leave,
    /// The earliest expiry of a dead member or tombstone.
    Expiry,
}

#[derive(Debug, Default)]
pub(crate) struct Timers {
    queue: BTreeSet<(Time, Timer)>,
}

impl Timers {
    pub(crate) fn set(&mut self, at: Time, timer: Timer) {
        self.queue.insert((at, timer));
    }

    pub(crate) fn unset(&mut self, at: Time, timer: Timer) {
        self.queue.remove(&(at, timer));
    }

    pub(crate) fn reschedule(&mut self, from: Time, to: Time, timer: Timer) {
        self.unset(from, timer);
        self.set(to, timer);
    }

    pub(crate) fn first(&self) -> Option<Time> {
        self.queue.first().map(|&(at, _)| at)
    }

    pub(crate) fn pop(&mut self, now: Time) -> Option<Timer> {
        if self.first()? > now {
            return None;
        }
        self.queue.pop_first().map(|(_, timer)| timer)
    }
}

/// If a timer fires at least this late, the process has stalled: it was stopped or got no CPU time.
const STALL: Duration = Duration::from_millis(250);
/// After a stall, timers are postponed by the stall's length plus a grace period of at most this long. The
/// node can then read the packets that queued up in the socket before any timeout fires.
const GRACE: Duration = Duration::from_secs(1);

/// A clock that stands still while this process is stalled. A stalled node cannot read responses, so that
/// time must not count toward its timeouts.
#[derive(Debug, Default)]
pub(crate) struct StallFreeClock {
    /// How far this clock is behind the caller's: the sum of all stalls and their grace periods.
    offset: Duration,
    ignores_stalls: bool,
}

/// The result of [`StallFreeClock::read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The time on the stall-free clock.
    pub(crate) now: Time,
    /// The length of the stall that has just ended, if there was one.
    pub(crate) stall: Option<Duration>,
}

impl StallFreeClock {
    pub(crate) fn new(defect: Defect) -> Self {
        Self {
            offset: Duration::ZERO,
            ignores_stalls: Defect::IgnoresOwnStalls.is_in(defect),
        }
    }

    /// Converts the caller's time to this clock's, and detects a stall. The process has stalled if
    /// the earliest timer, whose time is `due`, is at least [`STALL`] late.
    ///
    /// For example, a timer is due at 10 s, but the process only runs again at 15 s. The clock then
    /// reads 9 s, which leaves a second to read the queued packets before the timer fires.
    pub(crate) fn read(&mut self, external: Time, due: Option<Time>) -> Reading {
        let now = external - self.offset;
        if self.ignores_stalls {
            return Reading { now, stall: None };
        }

        let lateness = due.map_or(Duration::ZERO, |due| now.since(due));
        if lateness < STALL {
            return Reading { now, stall: None };
        }

        // A short stall queues few packets, so the grace period is no longer than the stall.
        let grace = lateness.min(GRACE);
        self.offset += lateness + grace;
        Reading {
            now: external - self.offset,
            stall: Some(lateness),
        }
    }

    pub(crate) fn to_external(&self, own_time: Time) -> Time {
        own_time + self.offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_in_order_and_never_early() {
        let mut timers = Timers::default();
        timers.set(Time(20), Timer::Pull);
        timers.set(Time(10), Timer::Probe);
        assert_eq!(timers.pop(Time(9)), None);
        assert_eq!(timers.pop(Time(30)), Some(Timer::Probe));
        assert_eq!(timers.pop(Time(30)), Some(Timer::Pull));
        assert_eq!(timers.pop(Time(30)), None);
    }

    #[test]
    fn a_stall_delays_timers_by_its_length_plus_a_grace_period() {
        let mut clock = StallFreeClock::new(Defect::None);
        let second = 1_000_000;
        assert_eq!(clock.read(Time(second), Some(Time(second))).stall, None);
        let due = Time(2 * second);
        let Reading { now: own, stall } = clock.read(Time(7 * second), Some(due));
        assert_eq!(stall, Some(Duration::from_secs(5)));
        assert_eq!(own, Time(second));
        assert_eq!(clock.to_external(due), Time(8 * second));
    }

    #[test]
    fn a_slightly_late_timer_is_not_a_stall() {
        let mut clock = StallFreeClock::new(Defect::None);
        assert_eq!(
            clock.read(Time(240_000), Some(Time(0))),
            Reading {
                now: Time(240_000),
                stall: None
            }
        );
    }
}
