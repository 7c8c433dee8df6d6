//! A registry, a group and the checker, each process on its own host.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;
use tempfile::TempDir;
use testkit::ensemble::Ensemble;
use testkit::network::{Host, Network, OBSERVER};
use testkit::{Process, Wait, log};

use crate::checker::{self, COMMAND, Checker};

const RESOURCES: usize = 9;
pub(crate) const MAX_MEMBERS: u8 = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Log,
    Etcd,
    ZooKeeper,
    Postgres,
    /// PostgreSQL behind PgBouncer in transaction mode.
    PgBouncer,
}

impl Kind {
    /// Records a skip if a tool is missing.
    pub(crate) fn is_installed(self) -> bool {
        let has = |variable, name| testkit::program(variable, name).is_some();
        has("ROUNDSMAN_TEST_NFT", "nft")
            && match self {
                Self::Log => true,
                Self::Etcd => has("ROUNDSMAN_TEST_ETCD", "etcd"),
                Self::ZooKeeper => has("ROUNDSMAN_TEST_ZOOKEEPER", "/usr/share/java/zookeeper.jar"),
                Self::Postgres | Self::PgBouncer => testkit::Postgres::is_installed(),
            }
    }

    /// Whether the servers replace a failed leader by themselves.
    pub(crate) const fn elects(self) -> bool {
        !matches!(self, Self::Postgres | Self::PgBouncer)
    }
}

pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) host: Host,
    pub(crate) process: Process,
}

pub(crate) struct Cluster {
    pub(crate) kind: Kind,
    /// The program that new members run.
    pub(crate) program: PathBuf,
    pub(crate) ensemble: Ensemble,
    pub(crate) checker: Checker,
    pub(crate) members: Vec<Member>,
    /// The first three hosts run the servers.
    pub(crate) network: Network,
    resources: BTreeSet<String>,
    /// The number of members started so far.
    started: usize,
    folder: TempDir,
    /// An evicted member may stay out of the group until then.
    pub(crate) rejoins_by: Instant,
    /// A server whose partition has just ended.
    pub(crate) healed: Option<usize>,
    seed: u64,
    /// For each fault, the time until all resources were in use again, and its bound.
    recoveries: Vec<(String, Duration, Duration)>,
}

impl Cluster {
    /// Starts the servers and three members, and returns once all resources are in use.
    pub(crate) fn start(kind: Kind, seed: u64, program: &Path) -> Result<Self> {
        let network = Network::new(3 + MAX_MEMBERS)?;
        let hosts = [0, 1, 2].map(|at| network.hosts[at]);
        let ensemble = match kind {
            Kind::Log => Ensemble::log(program, hosts)?,
            Kind::Etcd => Ensemble::etcd(hosts)?,
            // A silent leader is replaced after 2.5 s instead of 10.
            Kind::ZooKeeper => Ensemble::zookeeper(Duration::from_millis(500), hosts)?,
            Kind::Postgres => Ensemble::postgres(hosts, false)?,
            Kind::PgBouncer => Ensemble::postgres(hosts, true)?,
        };
        let folder = TempDir::new()?;
        let mut cluster = Self {
            kind,
            program: program.to_owned(),
            ensemble,
            checker: Checker::start(log(folder.path(), "checker")),
            members: Vec::new(),
            network,
            resources: BTreeSet::new(),
            started: 0,
            folder,
            rejoins_by: Instant::now(),
            healed: None,
            seed,
            recoveries: Vec::new(),
        };
        let resources: Vec<String> = (0..RESOURCES).map(|at| format!("r {at}")).collect();
        cluster.add(program, &resources);
        for _ in 0..3 {
            cluster.start_member();
        }
        cluster.wait("all are in use", cluster.bound() * 2, Self::is_served);
        Ok(cluster)
    }

    /// A little more than the shortest TTL that the program accepts for this registry.
    pub(crate) const fn ttl(&self) -> Duration {
        match self.kind {
            Kind::Log | Kind::Etcd | Kind::Postgres | Kind::PgBouncer => Duration::from_secs(4),
            Kind::ZooKeeper => Duration::from_secs(12),
        }
    }

    /// How long a resource may be unused after a fault: the TTL, a second to notice its expiry, the
    /// registry's failover, and the start of a process on a busy machine. If the only remaining
    /// member was evicted, the time until it rejoins is added.
    pub(crate) fn bound(&self) -> Duration {
        let absent = self.rejoins_by.saturating_duration_since(Instant::now());
        self.ttl() + Duration::from_secs(1 + 3 + 4) + absent
    }

    /// Returns a number below `below`. The same seed gives the same sequence.
    pub(crate) fn draw(&mut self, below: usize) -> usize {
        // Knuth's MMIX generator; its upper bits are the better ones.
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.seed >> 33).map_or(0, |drawn| drawn % below)
    }

    pub(crate) fn add(&mut self, program: &Path, resources: &[String]) {
        self.operate(program, &self.ensemble.url, "add", resources);
        self.resources.extend(resources.iter().cloned());
    }

    pub(crate) fn remove(&mut self, program: &Path, resources: &[String]) {
        self.operate(program, &self.ensemble.url, "remove", resources);
        self.resources.retain(|name| !resources.contains(name));
    }

    /// Waits until a server serves requests again. Before that, the next fault would be a second one.
    pub(crate) fn wait_for_server(&self, at: usize) {
        let (scheme, servers) = self.ensemble.url.split_once("://").expect("a URL");
        let server = servers.split(',').nth(at).expect("three servers");
        self.operate(&self.program, &format!("{scheme}://{server}"), "plan", &[]);
    }

    /// Runs a subcommand once the registry is available.
    fn operate(&self, program: &Path, url: &str, subcommand: &str, resources: &[String]) {
        let mut command = Command::new(program);
        command.args([subcommand, "--group", "orders", "--registry"]);
        command.arg(url).args(resources);
        command.stdout(Stdio::null());
        command.stderr(log(self.folder.path(), "operator"));
        let what = format!("`{subcommand}` succeeds");
        self.wait(&what, Duration::from_secs(60), |_| {
            command.status().is_ok_and(|status| status.success())
        });
    }

    /// Starts a member on a free host, and returns its name.
    pub(crate) fn start_member(&mut self) -> String {
        self.started += 1;
        let name = format!("m{}", self.started);
        self.start_member_as(&name);
        name
    }

    pub(crate) fn start_member_as(&mut self, name: &str) {
        let is_free = |host: &&Host| self.members.iter().all(|member| member.host != **host);
        let host = self.network.hosts[3..].iter().find(is_free);
        let host = *host.expect("the group is not full");
        let child = host
            .command(&self.program)
            .args(["run", "--group", "orders", "--name", name])
            .args(["--registry", &self.ensemble.url])
            .args(["--ttl", &format!("{}s", self.ttl().as_secs())])
            .args(["--log-format", "json"])
            .args(["--", "bash", "-c", COMMAND, "worker"])
            .args([OBSERVER.to_string(), self.checker.port.to_string()])
            .stdin(Stdio::null())
            .stderr(log(self.folder.path(), name))
            .spawn();
        self.members.push(Member {
            name: name.to_owned(),
            host,
            process: Process(child.expect("the program starts")),
        });
    }

    /// Sends SIGTERM to a member, waits until it has exited successfully, and returns its name.
    pub(crate) fn stop_member(&mut self, at: usize) -> String {
        let Member {
            name, mut process, ..
        } = self.members.remove(at);
        self.note(&format!("SIGTERM to {name}"));
        process.signal(Signal::TERM);
        self.wait(
            &format!("{name} has left"),
            self.bound(),
            |_| matches!(process.0.try_wait(), Ok(Some(status)) if status.success()),
        );
        name
    }

    pub(crate) fn is_served(&self) -> bool {
        self.checker.ledger().served() == self.resources
    }

    pub(crate) fn is_working(&self, member: &str) -> bool {
        self.checker.ledger().shares(&[member.to_owned()]) != [0]
    }

    pub(crate) fn wait(&self, what: &str, within: Duration, mut done: impl FnMut(&Self) -> bool) {
        let what = format!("{:?}: {what}", self.kind);
        let wait = Wait::new(within).every_ms(50);
        wait.until(&what, || done(self), || self.report());
    }

    /// Logs a fault beside the members' logs.
    pub(crate) fn note(&self, what: &str) {
        let fields = serde_json::json!({ "message": "fault", "what": what });
        checker::write_line(&log(self.folder.path(), "faults"), &fields);
    }

    /// The last lines of all logs in order, and the command that shows all of them.
    fn report(&self) -> String {
        let files = fs::read_dir(self.folder.path()).into_iter().flatten();
        let read = |file: fs::DirEntry| fs::read_to_string(file.path()).unwrap_or_default();
        let logs: String = files.flatten().map(read).collect();
        let mut lines: Vec<&str> = logs.lines().collect();
        lines.sort_unstable();
        let from = lines.len().saturating_sub(200);
        let (end, folder) = (lines[from..].join("\n"), self.folder.path().display());
        format!(
            "{:?}\n{end}\nall logs: cargo xtask timeline {folder}",
            self.recoveries
        )
    }

    /// Waits until one of the servers leads, and returns its index.
    pub(crate) fn leader(&self) -> usize {
        let mut leader = None;
        let timeout = Duration::from_secs(30);
        self.wait("the registry has a leader", timeout, |cluster| {
            leader = cluster.ensemble.leader();
            leader.is_some()
        });
        leader.unwrap_or(0)
    }

    /// Requires that all resources are in use again in time, and that no invariant was violated.
    pub(crate) fn recover(&mut self, fault: &str, since: Instant) {
        let bound = self.bound();
        self.wait(
            &format!("all are in use after {fault}"),
            bound,
            Self::is_served,
        );
        self.recoveries
            .push((fault.to_owned(), since.elapsed(), bound));
        let exited = self.members.iter_mut().find_map(|member| {
            let is_running = matches!(member.process.0.try_wait(), Ok(None));
            (!is_running).then(|| member.name.clone())
        });
        assert_eq!(exited, None, "a member exited\n{}", self.report());
        self.assert_exclusive();
    }

    fn assert_exclusive(&self) {
        let (kind, violations) = (self.kind, self.checker.ledger().violations.clone());
        assert!(
            violations.is_empty(),
            "{kind:?}: {violations:#?}\n{}",
            self.report()
        );
    }

    /// Requires that every resource is in use and that the members' shares differ by at most one.
    pub(crate) fn wait_until_balanced(&self) {
        let names = self.members.iter().map(|member| member.name.clone());
        let names: Vec<String> = names.collect();
        // An evicted member stays out of the group for one TTL.
        self.wait("the group is balanced", self.bound() * 2, |cluster| {
            let shares = cluster.checker.ledger().shares(&names);
            let most = shares.iter().max().copied().unwrap_or(0);
            let least = shares.iter().min().copied().unwrap_or(0);
            let total: usize = shares.iter().sum();
            cluster.is_served() && total == cluster.resources.len() && most - least <= 1
        });
        self.assert_exclusive();
    }

    /// Makes the final checks and returns a summary.
    pub(crate) fn finish(self) -> String {
        self.wait_until_balanced();
        let of_bound = |(_, took, bound): &&(String, Duration, Duration)| {
            took.as_micros() * 1_000 / bound.as_micros()
        };
        let worst = self.recoveries.iter().max_by_key(of_bound);
        let worst = worst
            .map(|(fault, took, bound)| format!("{took:.1?} after {fault}, bound {bound:.0?}"));
        let ledger = self.checker.ledger();
        format!(
            "{:?}: {} faults, {} uses, no overlap, no older token accepted, {} uses by frozen \
             processes rejected; slowest recovery {}",
            self.kind,
            self.recoveries.len(),
            ledger.uses,
            ledger.refused,
            worst.unwrap_or_default(),
        )
    }
}

impl Drop for Cluster {
    /// Keeps the logs of a failed run.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.folder.disable_cleanup(true);
            for at in 0..self.ensemble.size() {
                let file = self.folder.path().join(format!("server{at}.txt"));
                let _ = fs::write(file, self.ensemble.output(at));
            }
        }
    }
}
