//! A PostgreSQL primary and its asynchronous replica, each optionally behind its own PgBouncer.
//!
//! The servers 0 and 1 are PostgreSQL, and 2 and 3 are their poolers. Nothing fails over by itself.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{Ensemble, Kind, Server, free_ports};
use crate::Postgres;
use crate::network::Host;

impl Ensemble {
    /// Debian's PostgreSQL on the first two hosts. The URL lists both servers, or both poolers.
    pub fn postgres(hosts: [Host; 3], is_pooled: bool) -> Result<Self> {
        let folder = TempDir::new()?;
        let files = Postgres::new(folder.path())?;
        files.create("0", "")?;

        let ports: [[u16; 2]; 3] = free_ports();
        let address = |at: usize| SocketAddr::from((hosts[at % 2].ip, ports[at % 2][at / 2]));
        let mut servers = Vec::new();
        for at in 0..if is_pooled { 4 } else { 2 } {
            let (line, kind) = match at {
                0 | 1 => (files.server(&at.to_string(), address(at)), Kind::Postgres),
                _ => (files.pooler(address(at), address(at - 2))?, Kind::PgBouncer),
            };
            let (host, port) = (hosts[at % 2], address(at).port());
            servers.push(Server::new(host, &line[0], &line[1..], port, kind));
        }

        let [.., one, other] = &servers[..] else {
            unreachable!("there are two or four servers")
        };
        let mut ensemble = Self {
            url: format!("postgres://app@{},{}/app", one.address, other.address),
            servers,
            postgres: Some((files, 0)),
            folder,
        };

        ensemble.start(0)?;
        ensemble.rebuild_replica()?;
        for at in 2..ensemble.servers.len() {
            ensemble.start(at)?;
        }
        Ok(ensemble)
    }

    /// The files, the index of the replica, and the addresses of the primary and the replica.
    fn roles(&self) -> Result<(&Postgres, usize, [SocketAddr; 2])> {
        let (files, primary) = self.postgres.as_ref().context("this is not PostgreSQL")?;
        let address = |at: usize| self.servers[at].address.parse();
        Ok((
            files,
            1 - primary,
            [address(*primary)?, address(1 - primary)?],
        ))
    }

    /// Makes the server that is not the primary a new replica. That server must not be running.
    pub fn rebuild_replica(&mut self) -> Result<()> {
        let (files, at, [primary, _]) = self.roles()?;
        files.wait_until(primary, "SELECT true")?;
        files.replicate(&at.to_string(), primary)?;
        self.start(at)?;
        self.catch_up()
    }

    /// Waits until the replica has everything that the primary has written so far.
    pub fn catch_up(&self) -> Result<()> {
        let (files, _, [primary, replica]) = self.roles()?;
        files.wait_until(primary, "SELECT true")?;
        Ok(files.catch_up(replica, primary)?)
    }

    /// Runs a query on the primary and on the replica.
    pub fn query_both(&self, query: &str) -> Result<[String; 2]> {
        let (files, _, [primary, replica]) = self.roles()?;
        Ok([files.sql(primary, query)?, files.sql(replica, query)?])
    }

    /// Promotes the replica, and leaves the old primary running.
    pub fn promote(&mut self) -> Result<()> {
        let (files, at, [_, replica]) = self.roles()?;
        files.sql(replica, "SELECT pg_promote()")?;
        if let Some((_, primary)) = &mut self.postgres {
            *primary = at;
        }
        Ok(())
    }
}

/// Signals a server together with its processes, and returns once SIGKILL has ended those.
pub(super) fn signal(parent: Pid, signal: Signal) {
    // After SIGTERM, PostgreSQL would wait until all clients have disconnected.
    let signal = if signal == Signal::TERM {
        Signal::INT
    } else {
        signal
    };
    if [Signal::INT, Signal::QUIT].contains(&signal) {
        let _ = kill_process(parent, signal);
        return;
    }
    // A stopped server starts no further processes.
    let _ = kill_process(parent, Signal::STOP);
    for child in crate::children(parent).unwrap_or_default() {
        let _ = kill_process(child, signal);
        // A new server refuses to start while an old process is attached to the shared memory.
        let maps = format!("/proc/{}/maps", child.as_raw_nonzero());
        while signal == Signal::KILL && fs::read(&maps).is_ok_and(|maps| !maps.is_empty()) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    let _ = kill_process(parent, signal);
}
