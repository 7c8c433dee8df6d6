//! Promotes a PostgreSQL replica that has missed acknowledged joins and acquisitions.
//!
//! Fails with an overlap if `rebalanser_wait` in the registry's `failover.sql` returns zero.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::process::Signal;

use crate::cluster::Cluster;

/// The registry's waiting period at this TTL.
const WAITING: Duration = Duration::from_secs(10);
/// How long the old primary outlives the promotion if a member cannot reach the new one. At most 5 s are safe.
const FENCING: Duration = Duration::from_secs(3);

impl Cluster {
    /// A member that cannot reach the new primary works on the old one until that is killed.
    pub(crate) fn fail_over_with_stranded_member(&mut self) -> Result<()> {
        // On the replica, all resources are then free, so only the waiting period delays a new owner.
        while !self.members.is_empty() {
            self.stop_member(0);
        }
        let (old, new) = self.cut_off_replica()?;
        // The next member runs on the first free host.
        self.network
            .block(self.network.hosts[3], self.network.hosts[new])?;
        let stranded = self.start_member();
        self.wait_until_balanced();
        let promoted = self.promote()?;
        self.start_member();
        sleep(FENCING.saturating_sub(promoted.elapsed()));
        ensure!(
            self.is_working(&stranded),
            "{stranded} has stopped before the old primary"
        );
        self.note("SIGKILL to the old primary");
        self.ensemble.end(old, Signal::KILL);
        self.wait("the old owner has stopped", self.bound(), |cluster| {
            !cluster.is_working(&stranded)
        });
        self.wait("all are in use again", self.bound(), Self::is_served);
        self.rejoin()
    }

    /// The old primary keeps accepting writes, and the members must leave it by themselves.
    pub(crate) fn fail_over_without_fencing(&mut self) -> Result<()> {
        let (old, _) = self.cut_off_replica()?;
        self.require_handover();
        self.promote()?;
        self.wait("all work has stopped", WAITING, |cluster| {
            cluster.checker.ledger().served().is_empty()
        });
        self.wait("all are in use again", self.bound(), Self::is_served);
        self.ensemble.end(old, Signal::KILL);
        self.rejoin()
    }

    /// Returns the indexes of the primary and the replica.
    fn cut_off_replica(&mut self) -> Result<(usize, usize)> {
        self.ensemble.catch_up()?;
        let (old, hosts) = (self.leader(), &self.network.hosts);
        self.note("the replica is cut off");
        self.network.block(hosts[old], hosts[1 - old])?;
        Ok((old, 1 - old))
    }

    fn promote(&mut self) -> Result<Instant> {
        for kind in ["member", "lock"] {
            let newest =
                format!("SELECT max(revision) FROM rebalanser_keys WHERE key LIKE '%/s/{kind}/%'");
            let [primary, replica] = self.ensemble.query_both(&newest)?;
            ensure!(
                primary != replica,
                "the replica has missed no {kind} record"
            );
        }
        self.note("the replica is promoted");
        let began = Instant::now();
        self.ensemble.promote()?;
        // The members' sessions have ended, and each stays out of the group for one TTL.
        self.rejoins_by = Instant::now() + WAITING + self.ttl();
        Ok(began)
    }

    fn rejoin(&mut self) -> Result<()> {
        self.network.heal()?;
        self.ensemble.rebuild_replica()
    }
}
