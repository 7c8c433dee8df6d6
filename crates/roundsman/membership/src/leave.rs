//! Leaving gracefully, and rejoining afterwards.

use base::Time;

use crate::probe::Purpose;
use crate::timers::Timer;
use crate::{Membership, Output, State};

/// How many members must acknowledge a leave.
const ACKS_NEEDED: usize = 3;
/// How many members are notified per attempt, and how many attempts are made.
const FAN_OUT: usize = 5;
const MAX_ATTEMPTS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The node has not handled any input yet.
    New,
    /// The node is an active member.
    Running,
    /// The node is announcing that it leaves. It has sent the announcement `attempt` times, and waits for
    /// `missing_acks` more acknowledgements.
    Leaving { missing_acks: usize, attempt: u32 },
    /// The node has left, and ignores all packets until it joins again.
    Left,
    /// The node has lost its name to another node, and ignores all packets permanently.
    Refused,
}

impl Phase {
    pub(crate) fn is_running(self) -> bool {
        self == Self::Running
    }

    pub(crate) fn is_over(self) -> bool {
        matches!(self, Self::Left | Self::Refused)
    }
}

impl Membership {
    /// Marks this node as left, and starts to announce that to its peers.
    pub(crate) fn leave(&mut self, now: Time) {
        if !self.phase.is_running() {
            return;
        }

        self.config.me.state = State::Left;
        self.announce_change();

        // A node that leaves no longer detects failures.
        self.probes.clear();
        self.phase = Phase::Leaving {
            missing_acks: self.table.living().len().min(ACKS_NEEDED),
            attempt: 0,
        };
        self.announce_leave(now);
    }

    /// Makes one attempt to announce the leave, by pinging a few random members, and schedules the
    /// next. Finishes leaving instead once enough members have acknowledged, or all attempts are
    /// used up.
    pub(crate) fn announce_leave(&mut self, now: Time) {
        let Phase::Leaving {
            missing_acks,
            attempt,
        } = &mut self.phase
        else {
            return;
        };
        if *attempt == MAX_ATTEMPTS || *missing_acks == 0 {
            self.finish_leaving();
            return;
        }

        *attempt += 1;
        let me = self.config.me.id;
        for id in self.table.random_peers(&mut self.rng, FAN_OUT, me) {
            self.probe(now, id, Purpose::Leave);
        }
        self.timers
            .set(now + self.config.probe_every / 2, Timer::Leave);
    }

    pub(crate) fn on_leave_acked(&mut self) {
        if let Phase::Leaving { missing_acks, .. } = &mut self.phase {
            *missing_acks = missing_acks.saturating_sub(1);
            if *missing_acks == 0 {
                self.finish_leaving();
            }
        }
    }

    fn finish_leaving(&mut self) {
        self.phase = Phase::Left;
        self.probes.clear();
        self.outputs.push_back(Output::Left);
    }

    /// Rejoins with a higher incarnation if this node has left.
    pub(crate) fn rejoin(&mut self) {
        if self.phase == Phase::Left {
            self.phase = Phase::Running;
            self.config.me.state = State::Alive;
            self.announce_change();
        }
    }
}
