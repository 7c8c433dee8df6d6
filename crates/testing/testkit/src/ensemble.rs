//! Runs the servers of a registry on this machine: an ensemble whose servers can be killed, paused
//! and restarted, or a single server.

mod postgres;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::network::Host;
use crate::{Process, free_address, log, program};

/// Three servers on the loopback interface of this process.
pub const LOOPBACK: [Host; 3] = [Host::LOOPBACK; 3];

/// Where Debian puts ZooKeeper.
const JAR: &str = "/usr/share/java/zookeeper.jar";
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// The servers of one registry. Dropping it kills them.
#[derive(Debug)]
pub struct Ensemble {
    /// The URL for `registry::open`.
    pub url: String,
    servers: Vec<Server>,
    /// The files of PostgreSQL, and the index of its primary.
    postgres: Option<(crate::Postgres, usize)>,
    folder: TempDir,
}

#[derive(Debug)]
struct Server {
    host: Host,
    program: PathBuf,
    arguments: Vec<String>,
    address: String,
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
        let servers = [0, 1, 2].map(|at| {
            let flags = [
                "serve".to_owned(),
                format!("--listen={}", addresses[at]),
                format!("--join={}", addresses.join(",")),
                format!("--data={}", folder.path().join(at.to_string()).display()),
            ];
            Server::new(hosts[at], program, &flags, ports[at][0], Kind::Log)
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
        let peers = [0, 1, 2].map(|at| url(at, ports[at][1]));
        let servers = [0, 1, 2].map(|at| {
            let (port, data) = (ports[at][0], folder.path().join(at.to_string()));
            let flags = etcd_flags(&url(at, port), &peers[at], &peers, at, &data);
            Server::new(hosts[at], "etcd", &flags, port, Kind::Etcd)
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
        let settings = format!("maxClientCnxns=0\n{}", String::from_iter(lines));

        let mut servers = Vec::new();
        for (at, [port, ..]) in ports.into_iter().enumerate() {
            let data = folder.path().join(at.to_string());
            fs::create_dir(&data)?;
            fs::write(data.join("myid"), (at + 1).to_string())?;
            let flags = zookeeper_flags((hosts[at].ip, port).into(), tick, &settings, &data)?;
            servers.push(Server::new(
                hosts[at],
                "java",
                &flags,
                port,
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
            folder,
        };
        for at in 0..ensemble.servers.len() {
            ensemble.start(at)?;
        }
        Ok(ensemble)
    }

    /// Starts a stopped server with its existing data directory.
    pub fn start(&mut self, at: usize) -> Result<()> {
        let server = &mut self.servers[at];
        let log = log(self.folder.path(), &at.to_string());
        let child = server
            .host
            .command(&server.program)
            .args(&server.arguments)
            .env("NO_COLOR", "1")
            // Each host is a network namespace of the test.
            .env("REBALANSER_INSECURE", "true")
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

    #[must_use]
    pub const fn size(&self) -> usize {
        self.servers.len()
    }

    #[must_use]
    pub fn output(&self, at: usize) -> String {
        fs::read_to_string(self.folder.path().join(format!("{at}.log"))).unwrap_or_default()
    }

    /// The index of the leader, if a server reports one.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let log = || {
            let logs: String = (0..self.size()).map(|at| self.output(at)).collect();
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
        program: impl Into<PathBuf>,
        arguments: &[String],
        port: u16,
        kind: Kind,
    ) -> Self {
        Self {
            host,
            program: program.into(),
            arguments: arguments.to_vec(),
            address: format!("{}:{port}", host.ip),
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

/// Starts one etcd server that serves clients at `url` and keeps its files in `folder`. Records a
/// skip if etcd is not installed.
#[must_use]
pub fn single_etcd(url: &str, folder: &Path, options: &[String]) -> Option<Process> {
    let mut etcd = crate::command(program("ROUNDSMAN_TEST_ETCD", "etcd")?);
    // As with default settings, all servers get the same cluster ID. A single server never connects to this URL.
    let advertised = ["http://127.0.0.1:2380".to_owned()];
    let listen = format!("http://{}", free_address());
    etcd.args(etcd_flags(
        url,
        &listen,
        &advertised,
        0,
        &folder.join("data"),
    ));
    Some(Process::spawn(
        etcd.args(options).stderr(log(folder, "etcd")),
    ))
}

/// Starts one ZooKeeper server that keeps its files in `folder`. Records a skip if ZooKeeper is not
/// installed.
#[must_use]
pub fn single_zookeeper(address: SocketAddr, folder: &Path) -> Option<Process> {
    program("ROUNDSMAN_TEST_ZOOKEEPER", JAR)?;
    let flags = zookeeper_flags(address, Duration::from_millis(500), "", folder);
    let mut java = crate::command("java");
    java.args(["-XX:TieredStopAtLevel=1", "-Dzookeeper.forceSync=no"]);
    java.args(flags.expect("the folder is writable"));
    java.stdout(log(folder, "zookeeper"));
    Some(Process::spawn(java.stderr(log(folder, "zookeeper"))))
}

/// The flags of an etcd server that serves `clients`, and whose peers reach its URL `listen` as `peers[at]`.
#[must_use]
pub fn etcd_flags(
    clients: &str,
    listen: &str,
    peers: &[String],
    at: usize,
    data: &Path,
) -> Vec<String> {
    let named = |(at, url)| format!("n{at}={url}");
    let cluster: Vec<String> = peers.iter().enumerate().map(named).collect();
    vec![
        format!("--name=n{at}"),
        format!("--data-dir={}", data.display()),
        format!("--listen-client-urls={clients}"),
        format!("--advertise-client-urls={clients}"),
        format!("--listen-peer-urls={listen}"),
        format!("--initial-advertise-peer-urls={}", peers[at]),
        format!("--initial-cluster={}", cluster.join(",")),
        "--logger=zap".to_owned(),
        "--log-level=error".to_owned(),
    ]
}

/// Writes the config of a ZooKeeper server, with further `settings`, and returns the flags for Java.
fn zookeeper_flags(
    address: SocketAddr,
    tick: Duration,
    settings: &str,
    data: &Path,
) -> Result<Vec<String>> {
    let settings = format!(
        "tickTime={}\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={}\nclientPortAddress={}\nadmin.enableServer=false\n{settings}",
        tick.as_millis(),
        data.display(),
        address.port(),
        address.ip()
    );
    let file = data.join("zoo.cfg").display().to_string();
    fs::write(&file, settings)?;
    let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    let flags = ["-Xmx256m", "-XX:+UseSerialGC", "-cp", JAR, main, &file];
    Ok(flags.map(str::to_owned).into())
}

/// `N` free ports for each of three servers.
fn free_ports<const N: usize>() -> [[u16; N]; 3] {
    [[(); N]; 3].map(|ports| ports.map(|()| free_address().port()))
}
