//! Runs the servers of a registry on this machine, which can be killed, paused and restarted.

mod postgres;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::Process;
use crate::network::Host;

/// Three servers on the loopback interface of this process.
pub const LOOPBACK: [Host; 3] = [Host::LOOPBACK; 3];

/// Where Debian puts ZooKeeper.
const JAR: &str = "/usr/share/java/zookeeper.jar";
/// The timeout of a status query.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// The servers of one registry. Dropping it kills them.
#[derive(Debug)]
pub struct Ensemble {
    /// The URL for `registry::open`.
    pub url: String,
    servers: Vec<Server>,
    /// The files of PostgreSQL, and the index of its primary.
    postgres: Option<(crate::Postgres, usize)>,
    _folder: TempDir,
}

/// One server, and how it is started.
#[derive(Debug)]
struct Server {
    host: Host,
    program: PathBuf,
    arguments: Vec<String>,
    address: String,
    log: PathBuf,
    kind: Kind,
    running: Option<Process>,
}

/// The kind of server, which determines how its leader is found.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Every server logs the current leader.
    Log,
    Etcd,
    ZooKeeper,
    Postgres,
    PgBouncer,
}

impl Ensemble {
    /// Three servers that run `program serve`.
    pub fn log(program: &Path, hosts: [Host; 3]) -> Result<Self> {
        let folder = TempDir::new()?;
        let ports: [[u16; 1]; 3] = free_ports();
        let addresses = [0, 1, 2].map(|at| format!("{}:{}", hosts[at].ip, ports[at][0]));
        let flags = |at: usize| {
            let data = folder.path().join(at.to_string()).display().to_string();
            let join = addresses.join(",");
            [
                "serve",
                "--listen",
                &addresses[at],
                "--join",
                &join,
                "--data",
                &data,
            ]
            .map(str::to_owned)
        };
        let servers = [0, 1, 2].map(|at| {
            let log = folder.path().join(format!("{at}.log"));
            Server::new(hosts[at], program, &flags(at), ports[at][0], log, Kind::Log)
        });
        Self::start_all("log", servers, folder)
    }

    /// Three servers of Debian's etcd.
    pub fn etcd(hosts: [Host; 3]) -> Result<Self> {
        let installed = Host::LOOPBACK.command("etcd").arg("--version").output();
        installed.context("cannot run etcd; install the package etcd-server")?;
        let folder = TempDir::new()?;
        let ports: [[u16; 2]; 3] = free_ports();
        let url = |at: usize, port: u16| format!("http://{}:{port}", hosts[at].ip);
        let peers = (0..3).map(|at| format!("n{at}={}", url(at, ports[at][1])));
        let peers = peers.collect::<Vec<_>>().join(",");
        let servers = [0, 1, 2].map(|at| {
            let [clients, others] = ports[at];
            let flags = [
                format!("--name=n{at}"),
                format!(
                    "--data-dir={}",
                    folder.path().join(at.to_string()).display()
                ),
                format!("--listen-client-urls={}", url(at, clients)),
                format!("--advertise-client-urls={}", url(at, clients)),
                format!("--listen-peer-urls={}", url(at, others)),
                format!("--initial-advertise-peer-urls={}", url(at, others)),
                format!("--initial-cluster={peers}"),
                "--logger=zap".to_owned(),
                "--log-level=error".to_owned(),
            ];
            let log = folder.path().join(format!("{at}.log"));
            Server::new(
                hosts[at],
                Path::new("etcd"),
                &flags,
                clients,
                log,
                Kind::Etcd,
            )
        });
        Self::start_all("etcd", servers, folder)
    }

    /// Three servers of Debian's ZooKeeper, with its default settings except for the tick. A silent
    /// leader is replaced after five ticks.
    pub fn zookeeper(tick: Duration, hosts: [Host; 3]) -> Result<Self> {
        ensure!(
            Path::new(JAR).exists(),
            "{JAR} is missing; install the package zookeeper"
        );
        let folder = TempDir::new()?;
        let ports: [[u16; 3]; 3] = free_ports();
        let lines = ports.iter().enumerate();
        let lines = lines.map(|(at, [_, data, votes])| {
            format!("server.{}={}:{data}:{votes}\n", at + 1, hosts[at].ip)
        });
        let others: String = lines.collect();
        let mut servers = Vec::new();
        for (at, [clients, ..]) in ports.iter().enumerate() {
            let data = folder.path().join(at.to_string());
            fs::create_dir(&data)?;
            fs::write(data.join("myid"), (at + 1).to_string())?;
            let settings = format!(
                "tickTime={}\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={clients}\nclientPortAddress={}\nmaxClientCnxns=0\nadmin.enableServer=false\n{others}",
                tick.as_millis(),
                data.display(),
                hosts[at].ip
            );
            let file = data.join("zoo.cfg");
            fs::write(&file, settings)?;
            let flags = [
                "-Xmx256m",
                "-XX:+UseSerialGC",
                "-cp",
                JAR,
                "org.apache.zookeeper.server.quorum.QuorumPeerMain",
                &file.display().to_string(),
            ];
            let flags = flags.map(str::to_owned);
            let log = folder.path().join(format!("{at}.log"));
            let java = Path::new("java");
            servers.push(Server::new(
                hosts[at],
                java,
                &flags,
                *clients,
                log,
                Kind::ZooKeeper,
            ));
        }
        Self::start_all("zookeeper", servers, folder)
    }

    fn start_all(
        scheme: &str,
        servers: impl IntoIterator<Item = Server>,
        folder: TempDir,
    ) -> Result<Self> {
        let servers: Vec<Server> = servers.into_iter().collect();
        let addresses: Vec<&str> = servers.iter().map(|server| &*server.address).collect();
        let mut ensemble = Self {
            url: format!("{scheme}://{}", addresses.join(",")),
            servers,
            postgres: None,
            _folder: folder,
        };
        for at in 0..ensemble.servers.len() {
            ensemble.start(at)?;
        }
        Ok(ensemble)
    }

    /// Starts a stopped server with its existing data directory.
    pub fn start(&mut self, at: usize) -> Result<()> {
        let server = &mut self.servers[at];
        let log = File::options()
            .create(true)
            .append(true)
            .open(&server.log)?;
        let child = server
            .host
            .command(&server.program)
            .args(&server.arguments)
            .env("NO_COLOR", "1")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn();
        let why = || format!("cannot start {}", server.program.display());
        server.running = Some(Process(child.with_context(why)?));
        Ok(())
    }

    /// Stops a server and starts `program` in its place, with the same data directory.
    pub fn replace(&mut self, at: usize, program: &Path) -> Result<()> {
        self.end(at, Signal::TERM);
        program.clone_into(&mut self.servers[at].program);
        self.start(at)
    }

    /// Ends a server with a signal, and returns once it has ended.
    pub fn end(&mut self, at: usize, signal: Signal) {
        self.signal(at, signal);
        if let Some(mut process) = self.servers[at].running.take() {
            let _ = process.0.wait();
        }
    }

    /// Sends a signal, for example to pause or resume a server.
    pub fn signal(&self, at: usize, signal: Signal) {
        match (&self.servers[at].running, self.servers[at].kind) {
            (Some(process), Kind::Postgres) => postgres::signal(process.pid(), signal),
            (Some(process), _) => process.signal(signal),
            (None, _) => {}
        }
    }

    /// The number of servers.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.servers.len()
    }

    /// The output of a server so far.
    #[must_use]
    pub fn output(&self, at: usize) -> String {
        fs::read_to_string(&self.servers[at].log).unwrap_or_default()
    }

    /// The index of the leader, if a server reports one.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let log = || {
            let logs = self
                .servers
                .iter()
                .map(|server| fs::read_to_string(&server.log));
            let logs: String = logs.flatten().collect();
            // Each line begins with its time.
            let last = logs
                .lines()
                .filter(|line| line.contains(" leader="))
                .max()?;
            let leader = last.rsplit_once(" leader=")?.1.trim_matches('"').to_owned();
            let mut all = self.servers.iter();
            all.position(|server| server.address == leader)
        };
        let mut all = self.servers.iter();
        match self.servers.first()?.kind {
            Kind::Log => log(),
            Kind::Postgres | Kind::PgBouncer => self.postgres.as_ref().map(|(_, primary)| *primary),
            Kind::Etcd => all.position(|server| {
                let request = "POST /v3/maintenance/status HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}";
                let response = server.query(request).unwrap_or_default();
                let id = |name: &str| {
                    let (_, rest) = response.split_once(&format!("\"{name}\":\""))?;
                    Some(rest.split_once('"')?.0.to_owned())
                };
                id("leader").is_some() && id("leader") == id("member_id")
            }),
            Kind::ZooKeeper => all.position(|server| {
                let response = server.query("srvr").unwrap_or_default();
                response.contains("Mode: leader")
            }),
        }
    }
}

impl Server {
    fn new(
        host: Host,
        program: &Path,
        arguments: &[String],
        port: u16,
        log: PathBuf,
        kind: Kind,
    ) -> Self {
        Self {
            host,
            program: program.to_owned(),
            arguments: arguments.to_vec(),
            address: format!("{}:{port}", host.ip),
            log,
            kind,
            running: None,
        }
    }

    fn query(&self, request: &str) -> Result<String> {
        let mut stream = TcpStream::connect_timeout(&self.address.parse()?, QUERY_TIMEOUT)?;
        stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.take(64 << 10).read_to_string(&mut response)?;
        Ok(response)
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for at in 0..self.servers.len() {
            // Unlike SIGKILL, an immediate shutdown frees PostgreSQL's shared memory segment.
            if matches!(self.servers[at].kind, Kind::Postgres) {
                self.signal(at, Signal::CONT);
                self.end(at, Signal::QUIT);
            }
            self.end(at, Signal::KILL);
        }
    }
}

/// `N` free ports for each of three servers.
fn free_ports<const N: usize>() -> [[u16; N]; 3] {
    [[(); N]; 3].map(|ports| ports.map(|()| crate::free_address().port()))
}
