//! Several hosts on one machine, with partitions and latency between them.
//!
//! Each host is a network namespace, connected by a veth pair to the namespace of this process,
//! which routes between them. Partitions are nftables rules on that router.

mod relay;

use std::ffi::OsStr;
use std::fs;
use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use relay::Relay;

/// The address from which this process connects to hosts. Latency applies to it.
const ROUTER: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
/// An address of this process that hosts always reach without delay.
pub const OBSERVER: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 2);
/// No host listens on this port, so a reachable host refuses the connection.
const CLOSED_PORT: u16 = 9;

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
    pub const LOOPBACK: Self = Self {
        ip: Ipv4Addr::LOCALHOST,
        namespace: None,
    };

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
    namespaces: Vec<Child>,
    relay: Relay,
}

impl Network {
    /// Creates `count` hosts. This process must be root in an empty network namespace.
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
            relay: Relay::start()?,
        };
        for index in 0..count {
            network.add_host(10 + index)?;
        }
        Ok(network)
    }

    fn add_host(&mut self, number: u8) -> Result<()> {
        // `cat` exits when this process does, even after SIGKILL.
        let mut holder = Command::new("unshare");
        holder.args(["--net", "sh", "-c", "echo; exec cat"]);
        let holder = holder.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = holder.spawn().context("cannot start unshare")?;
        let (pid, output) = (holder.id(), holder.stdout.take());
        self.namespaces.push(holder);
        let created = output.context("a pipe")?.read_exact(&mut [0]);
        created.context("cannot create a network namespace")?;
        let ip = Ipv4Addr::new(198, 18, 0, number);
        let host = Host {
            ip,
            namespace: Some(pid),
        };
        let outside = format!(
            "ip link add host{number} up type veth peer name eth0 netns {pid}
            ip route add {ip} dev host{number} src {ROUTER}"
        );
        shell(Host::LOOPBACK, &outside)?;
        // The relay cannot send packets larger than the MTU, so segmentation offload is off.
        let inside = format!(
            "ip link set lo up; ip link set eth0 gso_max_segs 1 up; ip address add {ip} dev eth0
            ip route add 198.18.0.0/24 via {ROUTER} dev eth0 onlink"
        );
        shell(host, &inside)?;
        self.hosts.push(host);
        Ok(())
    }

    /// Silently drops every packet from `source` to `destination`, in that direction only.
    pub fn block(&self, source: Host, destination: Host) -> Result<()> {
        let (from, to) = (source.ip, destination.ip);
        nft(&format!(
            "add rule ip faults partition ip saddr {from} ip daddr {to} counter drop"
        ))
        .map(drop)
    }

    /// Ends all partitions, and returns the number of packets that they dropped.
    pub fn heal(&self) -> Result<u64> {
        let rules = nft("list chain ip faults partition")?;
        nft("flush chain ip faults partition")?;
        let counters = rules.split("counter packets ").skip(1);
        let count = |rest: &str| rest.split(' ').next()?.parse::<u64>().ok();
        Ok(counters.filter_map(count).sum())
    }

    /// Sets the round-trip time between any two hosts, and between a host and this process.
    /// Fails unless a TCP handshake then takes at least that long.
    pub fn set_latency(&self, round_trip: Duration) -> Result<()> {
        nft("flush chain ip faults latency")?;
        self.relay.set_round_trip(round_trip);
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

impl Drop for Network {
    fn drop(&mut self) {
        for holder in &mut self.namespaces {
            // `wait` closes its standard input first.
            let _ = holder.wait();
        }
    }
}

fn nft(command: &str) -> Result<String> {
    shell(Host::LOOPBACK, &format!("nft '{command}'"))
}

fn shell(host: Host, script: &str) -> Result<String> {
    // Only root has these directories in `PATH` on Debian.
    let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
    let output = host.command("sh").args(["-ec", &script]).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{script}` failed: {error}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
