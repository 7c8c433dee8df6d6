//! Registries to test: real servers in temporary folders.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use registry::conformance::Suite;
use registry::{Op, Registry, open};
use tempfile::TempDir;
use testkit::{Process, Wait, log};
use tokio::sync::Mutex;

/// The backend of a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(all(feature = "log", feature = "etcd", feature = "zookeeper")),
    expect(dead_code, reason = "not all were built")
)]
pub(crate) enum Kind {
    Log,
    Etcd,
    ZooKeeper,
}

/// A registry of one server.
pub(crate) struct Fixture {
    pub(crate) kind: Kind,
    pub(crate) port: u16,
    server: Mutex<Option<Server>>,
    folder: TempDir,
}

/// Runs until it is dropped.
pub(crate) enum Server {
    Program(Process),
    #[cfg(feature = "log")]
    Member(registry::log::Member),
}

impl Fixture {
    /// An empty registry that is ready, or `None` after the test has been marked as skipped.
    pub(crate) async fn start(kind: Kind) -> Option<Self> {
        let (folder, port) = (TempDir::new().expect("a folder"), free_port());
        let server = serve(kind, port, folder.path()).await;
        let server = server.inspect_err(|why| testkit::skip(why)).ok()?;
        until_ready(&*at(kind, &[port])).await;
        Some(Self {
            kind,
            port,
            server: Mutex::new(Some(server)),
            folder,
        })
    }

    async fn restart(self: Arc<Self>) {
        let mut server = self.server.lock().await;
        server.take().expect("a running server").stop().await;
        let restarted = serve(self.kind, self.port, self.folder.path()).await;
        *server = Some(restarted.expect("a restart"));
    }
}

/// Runs the whole suite, and returns the server for further tests.
pub(crate) async fn conforms(kind: Kind) -> Option<Arc<Fixture>> {
    let fixture = Arc::new(Fixture::start(kind).await?);
    let (server, restarted) = (([127, 0, 0, 1], fixture.port).into(), fixture.clone());
    let suite = Suite::over_tcp(server, move |address| at(kind, &[address.port()]));
    let report = suite
        .with_restart(move || restarted.clone().restart())
        .run()
        .await;
    assert!(
        report.failed.is_empty() && report.skipped.is_empty(),
        "{report:#?}"
    );
    Some(fixture)
}

/// Waits until the registry responds.
pub(crate) async fn until_ready(registry: &dyn Registry) {
    let prefix = "ready".into();
    let read = Op::Read { prefix };
    let wait = Wait::secs(60).every_ms(100);
    let reply = wait.poll_async(|| registry.submit(read.clone())).await;
    reply.expect("the registry is ready");
}

impl Server {
    pub(crate) async fn stop(self) {
        match self {
            Self::Program(process) => drop(process),
            #[cfg(feature = "log")]
            Self::Member(member) => member.stop().await,
        }
    }
}

/// A client for these loopback ports.
pub(crate) fn at(kind: Kind, ports: &[u16]) -> Arc<dyn Registry> {
    let scheme = match kind {
        Kind::Log => "log",
        Kind::Etcd => "etcd",
        Kind::ZooKeeper => "zookeeper",
    };
    // The tests of the program use ZooKeeper without a chroot.
    let node = if kind == Kind::ZooKeeper {
        "/an/app"
    } else {
        ""
    };
    let servers: Vec<String> = ports
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    open(&format!("{scheme}://{}{node}", servers.join(","))).expect("a valid URL")
}

/// A port on which nothing currently listens.
pub(crate) fn free_port() -> u16 {
    testkit::free_address().port()
}

async fn serve(kind: Kind, port: u16, folder: &Path) -> Result<Server, String> {
    match kind {
        Kind::Log => member(port, folder).await,
        Kind::Etcd => etcd(port, "http", folder, &[]),
        Kind::ZooKeeper => {
            const JAR: &str = "/usr/share/java/zookeeper.jar";
            if !Path::new(JAR).exists() {
                return Err(format!("{JAR} is not there; install the package zookeeper"));
            }
            let data = folder.join("data");
            let settings = format!(
                "tickTime=500\ndataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
                data.display()
            );
            let file = folder.join("zoo.cfg");
            std::fs::write(&file, settings).expect("a settings file");
            let mut java = Command::new("java");
            java.args([
                "-Xmx128m",
                "-XX:+UseSerialGC",
                "-XX:TieredStopAtLevel=1",
                "-Dzookeeper.forceSync=no",
            ])
            .args([
                "-cp",
                JAR,
                "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            ])
            .arg(file);
            run(java, folder)
        }
    }
}

/// One server of etcd that listens with `scheme` and keeps its data in the folder.
pub(crate) fn etcd(
    port: u16,
    scheme: &str,
    folder: &Path,
    options: &[String],
) -> Result<Server, String> {
    let own = format!("{scheme}://127.0.0.1:{port}");
    let peers = format!("http://127.0.0.1:{}", free_port());
    // As with default settings, all servers get the same cluster ID. A single server never connects to this URL.
    let advertised = "http://127.0.0.1:2380";
    let mut etcd = Command::new("etcd");
    etcd.args(["--log-level", "error", "--logger", "zap"])
        .arg("--data-dir")
        .arg(folder.join("data"))
        .args([
            "--listen-client-urls",
            &own,
            "--advertise-client-urls",
            &own,
        ])
        .args([
            "--listen-peer-urls",
            &peers,
            "--initial-advertise-peer-urls",
            advertised,
        ])
        .args(["--initial-cluster", &format!("default={advertised}")])
        .args(options);
    run(etcd, folder)
}

fn run(mut command: Command, folder: &Path) -> Result<Server, String> {
    let (output, errors) = (log(folder, "server"), log(folder, "server"));
    let command = command.stdin(Stdio::null());
    let started = command.stdout(output).stderr(errors).spawn();
    let name = command.get_program().to_string_lossy().into_owned();
    started
        .map(|child| Server::Program(Process(child)))
        .map_err(|error| format!("{name} does not run here: {error}"))
}

#[cfg(feature = "log")]
async fn member(port: u16, folder: &Path) -> Result<Server, String> {
    let settings = registry::log::Settings {
        listen: format!("127.0.0.1:{port}"),
        join: Vec::new(),
        folder: folder.to_owned(),
    };
    let member = registry::log::Member::start(settings).await;
    member
        .map(Server::Member)
        .map_err(|error| error.to_string())
}

#[cfg(not(feature = "log"))]
async fn member(_: u16, _: &Path) -> Result<Server, String> {
    Err("built without log".to_owned())
}
