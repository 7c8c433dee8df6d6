//! Several hosts on one machine, with partitions and latency between them.
//!
//! Each host is a network namespace, connected by a veth pair to the namespace of this process,
//! which routes between them. Partitions are nftables rules on that router.

mod namespace;
pub mod packets;

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

pub use namespace::Namespace;
use namespace::shell;
use packets::{Link, TCP, addresses, capture};

/// The address from which this process connects to hosts. Latency applies to it.
pub const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// An address of this process that hosts always reach without delay.
pub const OBSERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
/// No host listens on this port, so a reachable host refuses the connection.
const CLOSED_PORT: u16 = 9;
/// The time to live of a packet that was delayed already. Hosts send with 64.
const RELAYED: u8 = 7;

/// A place where programs run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    /// The address that its programs listen on.
    pub ip: Ipv4Addr,
    /// The process that keeps its namespace alive.
    namespace: Option<u32>,
}

impl Host {
    /// The namespace of this process.
    pub const LOOPBACK: Self = Self::local(Ipv4Addr::LOCALHOST);

    /// An address in the namespace of this process.
    #[must_use]
    pub const fn local(ip: Ipv4Addr) -> Self {
        let namespace = None;
        Self { ip, namespace }
    }

    /// Returns a command that runs `program` on this host. The child is the program itself.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let Some(pid) = self.namespace else {
            return Command::new(program);
        };
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{pid}/ns/net"));
        command.arg(program);
        command
    }

    /// Returns whether a packet reaches `other` and its response arrives within `timeout`.
    pub fn reaches(&self, other: Self, timeout: Duration) -> Result<bool> {
        let mut probe = self.command("timeout");
        probe.arg(timeout.as_secs_f64().to_string());
        probe.args(["bash", "-c"]);
        probe.arg(format!(": <>/dev/tcp/{}/{CLOSED_PORT}", other.ip));
        let output = probe.env("LC_ALL", "C").output()?;
        let refused = String::from_utf8_lossy(&output.stderr).contains("refused");
        let timed_out = output.status.code() == Some(124);
        ensure!(refused || timed_out, "the probe failed: {output:?}");
        Ok(refused)
    }
}

/// The hosts and the router between them. The hosts disappear with this process.
#[derive(Debug)]
pub struct Network {
    /// Every host, in the order of its address.
    pub hosts: Vec<Host>,
    namespaces: Vec<Namespace>,
    /// The relay starts with the first latency, because it copies every packet.
    round_trip_us: OnceLock<Arc<AtomicU64>>,
}

impl Network {
    /// Creates `count` hosts. This thread must be root in an empty network namespace.
    pub fn new(count: u8) -> Result<Self> {
        let routes = shell(Host::LOOPBACK, "ip route")?;
        ensure!(
            routes.is_empty(),
            "this network namespace is in use; run under `unshare --net`"
        );
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("cannot enable routing")?;
        let router = format!(
            "ip link set lo up; ip address add {ROUTER} dev lo; ip address add {OBSERVER} dev lo
            nft 'add table ip faults
                add chain ip faults latency {{ type filter hook prerouting priority 0; }}
                add chain ip faults partition {{ type filter hook postrouting priority 0; }}'"
        );
        shell(Host::LOOPBACK, &router)?;
        let mut network = Self {
            hosts: Vec::new(),
            namespaces: Vec::new(),
            round_trip_us: OnceLock::new(),
        };
        for index in 0..count {
            network.add_host(10 + index)?;
        }
        Ok(network)
    }

    fn add_host(&mut self, number: u8) -> Result<()> {
        let namespace = Namespace::new()?;
        let ip = Ipv4Addr::new(10, 77, 0, number);
        let (host, pid) = (namespace.host(ip), namespace.pid());
        self.namespaces.push(namespace);
        let outside = format!(
            "ip link add host{number} up type veth peer name eth0 netns {pid}
            ip route add {ip} dev host{number} src {ROUTER}"
        );
        shell(Host::LOOPBACK, &outside)?;
        // The relay cannot send packets larger than the MTU, so segmentation offload is off.
        let inside = format!(
            "ip link set lo up; ip link set eth0 gso_max_segs 1 up
            ip address add {ip}/24 dev eth0 noprefixroute
            ip route add default via {ROUTER} dev eth0 onlink"
        );
        shell(host, &inside)?;
        self.hosts.push(host);
        Ok(())
    }

    /// Silently drops every packet from `source` to `destination`, in that direction only.
    pub fn block(&self, source: Host, destination: Host) -> Result<()> {
        let (from, to) = (source.ip, destination.ip);
        nft(&drop_rule(&format!("ip saddr {from} ip daddr {to}"))).map(drop)
    }

    /// Ends all partitions, and returns the number of packets that they dropped.
    pub fn heal(&self) -> Result<u64> {
        self.drop_only(&[])
    }

    /// Replaces all partitions in one step: packets that match one of these nftables expressions are
    /// dropped. Returns the number of packets that the previous partitions dropped.
    pub fn drop_only(&self, expressions: &[String]) -> Result<u64> {
        let rules = nft("list chain ip faults partition")?;
        let new: String = expressions.iter().map(|it| drop_rule(it)).collect();
        nft(&format!("flush chain ip faults partition\n{new}"))?;
        let counters = rules.split("counter packets ").skip(1);
        let count = |rest: &str| rest.split(' ').next()?.parse::<u64>().ok();
        Ok(counters.filter_map(count).sum())
    }

    /// Sets the round-trip time between any two hosts, and between a host and this process.
    /// Fails unless a TCP handshake then takes at least that long.
    pub fn set_latency(&self, round_trip: Duration) -> Result<()> {
        nft("flush chain ip faults latency")?;
        if self.round_trip_us.get().is_none() {
            let _ = self.round_trip_us.set(start_relay()?);
        }
        let setting = self.round_trip_us.get().expect("the relay has started");
        setting.store(round_trip.as_micros().try_into()?, Relaxed);
        if round_trip.is_zero() {
            return Ok(());
        }
        // The relay has already copied the packets that this rule drops.
        nft(&format!(
            "add rule ip faults latency iifname != lo ip protocol tcp ip daddr != {OBSERVER} drop"
        ))?;
        let address = (self.hosts[0].ip, CLOSED_PORT).into();
        let began = Instant::now();
        let result = TcpStream::connect_timeout(&address, Duration::from_secs(10));
        let (took, error) = (began.elapsed(), result.err().map(|error| error.kind()));
        ensure!(
            error == Some(ErrorKind::ConnectionRefused) && took >= round_trip,
            "a latency of {round_trip:?} is not in effect: {error:?} after {took:?}"
        );
        Ok(())
    }
}

fn drop_rule(expression: &str) -> String {
    format!("add rule ip faults partition {expression} counter drop\n")
}

fn nft(command: &str) -> Result<String> {
    shell(Host::LOOPBACK, &format!("nft '{command}'"))
}

/// Delays the router's TCP packets by the round-trip time that the returned value holds, in µs.
fn start_relay() -> Result<Arc<AtomicU64>> {
    let (to_hosts, to_router) = (Link::new()?, Link::new()?);
    let round_trip_us = Arc::new(AtomicU64::new(0));
    let setting = Arc::clone(&round_trip_us);
    capture(move |packet| {
        let round_trip = Duration::from_micros(setting.load(Relaxed));
        if round_trip.is_zero() || packet[9] != TCP || packet[8] == RELAYED {
            return;
        }
        packet[8] = RELAYED;
        // Packets that this process sends are not captured, so responses take the whole delay.
        match addresses(packet)[1] {
            OBSERVER => {}
            ROUTER => to_router.send(packet, round_trip),
            _ => to_hosts.send(packet, round_trip / 2),
        }
    })?;
    Ok(round_trip_us)
}
