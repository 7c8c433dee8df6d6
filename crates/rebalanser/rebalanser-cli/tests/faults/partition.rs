//! Network faults. Each one fails the test unless it demonstrably took effect.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use testkit::network::Host;

use crate::cluster::Cluster;

/// Which packets of the isolated host are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Both,
    /// Its requests still arrive, but it receives no responses.
    Inbound,
    Outbound,
}

impl Cluster {
    pub(crate) fn isolate_leader(&mut self, direction: Direction) -> Result<()> {
        let at = self.leader();
        self.note(&format!(
            "the registry's leader, server {at}, loses its peers: {direction:?}"
        ));
        let (leader, peers) = self.server_and_peers(at);
        self.with_partition(leader, &peers, direction, |cluster| {
            cluster.wait_for_other_leader(at);
            cluster.require_handover();
        })?;
        self.healed = Some(at);
        Ok(())
    }

    pub(crate) fn isolate_follower(&mut self) -> Result<()> {
        let at = (self.leader() + 1 + self.draw(2)) % 3;
        self.note(&format!("server {at}, a follower, loses its peers"));
        let (follower, peers) = self.server_and_peers(at);
        self.with_partition(follower, &peers, Direction::Both, |cluster| {
            // Members that are connected to this server must find another one.
            sleep(cluster.past_ttl());
            cluster.require_handover();
        })?;
        self.healed = Some(at);
        Ok(())
    }

    pub(crate) fn isolate_member(&mut self, direction: Direction) -> Result<()> {
        let (name, host) = self.working_member();
        self.note(&format!("{name} loses all servers: {direction:?}"));
        let servers = self.network.hosts[..3].to_vec();
        self.with_partition(host, &servers, direction, |cluster| {
            let what = format!("others have taken over from {name}");
            cluster.wait(&what, cluster.bound(), |cluster| {
                !cluster.is_working(&name) && cluster.is_served()
            });
        })?;
        self.rejoins_by = Instant::now() + self.ttl();
        Ok(())
    }

    pub(crate) fn hide_leader(&mut self) -> Result<()> {
        let (name, host) = self.working_member();
        let at = self.leader();
        self.note(&format!("{name} loses the registry's leader, server {at}"));
        let leader = self.network.hosts[at];
        self.with_partition(host, &[leader], Direction::Both, |cluster| {
            // After this time, the member can only be working if a follower renewed its session.
            sleep(cluster.ttl());
            let what = format!("{name} works through the followers");
            cluster.wait(&what, cluster.bound() + cluster.ttl(), |cluster| {
                cluster.is_working(&name) && cluster.is_served()
            });
        })
    }

    pub(crate) fn with_latency(
        &mut self,
        round_trip_ms: u64,
        during: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.note(&format!("the round-trip time is {round_trip_ms} ms"));
        let round_trip = Duration::from_millis(round_trip_ms);
        self.network.set_latency(round_trip)?;
        during(self)?;
        self.note("the latency ends");
        self.network.set_latency(Duration::ZERO)
    }

    /// Separates `host` from `others` while `during` runs.
    fn with_partition(
        &mut self,
        host: Host,
        others: &[Host],
        direction: Direction,
        during: impl FnOnce(&mut Self),
    ) -> Result<()> {
        for &other in others {
            if direction != Direction::Inbound {
                self.network.block(host, other)?;
            }
            if direction != Direction::Outbound {
                self.network.block(other, host)?;
            }
        }
        for &other in others {
            let connected = host.reaches(other, Duration::from_millis(300))?;
            ensure!(!connected, "{host:?} still reaches {other:?}");
        }
        during(self);
        let dropped = self.network.heal()?;
        self.note(&format!("the partition ends; it dropped {dropped} packets"));
        ensure!(dropped > 0, "the partition of {host:?} dropped no packet");
        for &other in others {
            let connected = host.reaches(other, Duration::from_secs(10))?;
            ensure!(connected, "{host:?} does not reach {other:?} again");
        }
        Ok(())
    }

    fn server_and_peers(&self, at: usize) -> (Host, [Host; 2]) {
        let hosts = &self.network.hosts;
        (hosts[at], [hosts[(at + 1) % 3], hosts[(at + 2) % 3]])
    }

    /// Draws a member that has resources, so that isolating it has consequences.
    fn working_member(&mut self) -> (String, Host) {
        let at = self.draw(self.members.len());
        let (name, host) = (self.members[at].name.clone(), self.members[at].host);
        self.wait(&format!("{name} works"), self.bound() * 2, |cluster| {
            cluster.is_working(&name)
        });
        (name, host)
    }
}
