//! The faults, and how those of processes are injected. Network faults are in [`crate::partition`].

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use crate::cluster::{Cluster, MAX_MEMBERS};
use crate::frozen::Frozen;
use crate::partition::Direction;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// SIGKILL to a `rebalanser run`.
    KillMember,
    /// `run` is stopped for longer than its TTL; its commands and their guards keep running.
    PauseMember,
    /// `run` is stopped together with everything that it started.
    FreezeMember,
    /// A member joins, unless the group is full.
    Join,
    /// A member receives SIGTERM and hands over, unless only two are left.
    Leave,
    /// SIGKILL to the registry's leader, which restarts after the group has recovered. A
    /// PostgreSQL primary restarts once all leases have expired.
    KillLeader,
    /// The registry's leader is stopped for longer than its failover.
    PauseLeader,
    /// Any server of the registry restarts gracefully.
    RestartServer,
    /// The registry's leader loses its peers, but members still reach it.
    IsolateLeader(Direction),
    /// The same for a follower.
    IsolateFollower,
    /// A member loses all servers until others have taken over its resources.
    IsolateMember(Direction),
    /// A member reaches only the followers, for longer than its TTL.
    HideLeader,
    /// A member joins or leaves while all connections have this round-trip time.
    Latency { round_trip_ms: u64 },
    /// The registry replaces a killed leader at a round-trip time of 200 ms.
    KillLeaderWithLatency,
    /// A PostgreSQL replica that lacks writes is promoted, while a member reaches only the old primary.
    FailOverWithStrandedMember,
    /// The same while all members reach both servers, but nobody stops the old primary.
    FailOverWithoutFencing,
}

impl Cluster {
    /// Injects one fault, and returns once all resources are in use again.
    pub(crate) fn inject(&mut self, fault: Fault) -> Result<()> {
        if let Some(at) = self.healed.take() {
            self.wait_for_server(at);
        }
        let began = Instant::now();
        match fault {
            Fault::KillMember => self.kill_member(),
            Fault::PauseMember => self.pause_member(),
            Fault::FreezeMember => self.freeze_member(),
            Fault::Join => self.resize(self.members.len() < usize::from(MAX_MEMBERS)),
            Fault::Leave => self.resize(self.members.len() < 3),
            Fault::KillLeader => self.kill_leader()?,
            Fault::PauseLeader => self.pause_leader(),
            Fault::RestartServer => self.restart_server()?,
            Fault::IsolateLeader(direction) => self.isolate_leader(direction)?,
            Fault::IsolateFollower => self.isolate_follower()?,
            Fault::IsolateMember(direction) => self.isolate_member(direction)?,
            Fault::HideLeader => self.hide_leader()?,
            Fault::Latency { round_trip_ms } => self.with_latency(round_trip_ms, |cluster| {
                cluster.require_handover();
                Ok(())
            })?,
            Fault::KillLeaderWithLatency => self.with_latency(200, Self::kill_leader)?,
            Fault::FailOverWithStrandedMember => self.fail_over_with_stranded_member()?,
            Fault::FailOverWithoutFencing => self.fail_over_without_fencing()?,
        }
        let since = match fault {
            Fault::KillMember => began,
            _ => Instant::now(),
        };
        self.recover(&format!("{fault:?}"), since);
        while self.members.len() < 2 {
            self.start_member();
        }
        Ok(())
    }

    /// Proves that the registry serves reads, writes and watches now: a new member must get work.
    pub(crate) fn require_handover(&mut self) {
        if self.members.len() == usize::from(MAX_MEMBERS) {
            self.resize(false);
        }
        self.resize(true);
        self.wait("all are in use", self.bound(), Self::is_served);
    }

    fn resize(&mut self, grow: bool) {
        if grow {
            let name = self.start_member();
            self.wait(&format!("{name} works"), self.bound(), |cluster| {
                cluster.is_working(&name)
            });
        } else {
            let at = self.draw(self.members.len());
            self.stop_member(at);
        }
    }

    pub(crate) fn past_ttl(&self) -> Duration {
        self.ttl() + Duration::from_secs(2)
    }

    fn kill_member(&mut self) {
        let at = self.draw(self.members.len());
        self.note(&format!("SIGKILL to {}", self.members[at].name));
        self.members.remove(at).process.signal(Signal::KILL);
        // The checker must notice that the member's commands have ended.
        sleep(Duration::from_secs(1));
    }

    fn pause_member(&mut self) {
        let at = self.draw(self.members.len());
        let (member, pause) = (&self.members[at], self.past_ttl());
        self.note(&format!("{} pauses for {pause:?}", member.name));
        member.process.signal(Signal::STOP);
        sleep(pause);
        member.process.signal(Signal::CONT);
        self.rejoins_by = Instant::now() + self.ttl();
    }

    fn freeze_member(&mut self) {
        let at = self.draw(self.members.len());
        let (member, pause) = (&self.members[at], self.past_ttl());
        let name = &member.name;
        self.note(&format!("{name} and its commands pause for {pause:?}"));
        self.checker.allow_stale_uses(name);
        let frozen = Frozen::all_of(&member.process);
        sleep(pause);
        drop(frozen);
        self.rejoins_by = Instant::now() + self.ttl();
    }

    fn kill_leader(&mut self) -> Result<()> {
        let at = self.leader();
        self.note(&format!("SIGKILL to the registry's leader, server {at}"));
        self.ensemble.end(at, Signal::KILL);
        if self.kind.elects() {
            self.wait_for_other_leader(at);
            self.wait("all are in use", self.bound(), Self::is_served);
        } else {
            sleep(self.ttl());
        }
        self.note(&format!("server {at} starts again"));
        self.ensemble.start(at)
    }

    pub(crate) fn wait_for_other_leader(&self, old: usize) {
        self.wait("another server leads", self.bound(), |cluster| {
            cluster.ensemble.leader().is_some_and(|new| new != old)
        });
    }

    fn pause_leader(&self) {
        let at = self.leader();
        self.note(&format!(
            "the registry's leader, server {at}, pauses for 4s"
        ));
        self.ensemble.signal(at, Signal::STOP);
        sleep(Duration::from_secs(4));
        self.ensemble.signal(at, Signal::CONT);
    }

    fn restart_server(&mut self) -> Result<()> {
        let at = self.draw(self.ensemble.size());
        self.note(&format!("server {at} restarts"));
        self.ensemble.end(at, Signal::TERM);
        self.ensemble.start(at)
    }
}
