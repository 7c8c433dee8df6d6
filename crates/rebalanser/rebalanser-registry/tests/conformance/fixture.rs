//! Registries to test: real servers in temporary folders.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use registry::conformance::Suite;
use registry::{Op, Registry, open};
use tempfile::TempDir;
use testkit::ensemble::{single_etcd, single_zookeeper};
use testkit::{Process, Wait};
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
enum Server {
    Program(Process),
    #[cfg(feature = "log")]
    Member(registry::log::Member),
}

impl Fixture {
    /// An empty registry that is ready, or `None` after the test has been marked as skipped.
    pub(crate) async fn start(kind: Kind) -> Option<Self> {
        let (folder, port) = (TempDir::new().expect("a folder"), free_port());
        let server = serve(kind, port, folder.path()).await?;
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
    async fn stop(self) {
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

async fn serve(kind: Kind, port: u16, folder: &Path) -> Option<Server> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    match kind {
        Kind::Log => member(port, folder).await,
        Kind::Etcd => single_etcd(&format!("http://{address}"), folder, &[]).map(Server::Program),
        Kind::ZooKeeper => single_zookeeper(address, folder).map(Server::Program),
    }
}

#[cfg(feature = "log")]
async fn member(port: u16, folder: &Path) -> Option<Server> {
    let settings = registry::log::Settings {
        listen: format!("127.0.0.1:{port}"),
        join: Vec::new(),
        folder: folder.to_owned(),
    };
    let member = registry::log::Member::start(settings).await;
    Some(Server::Member(member.expect("a member")))
}

#[cfg(not(feature = "log"))]
async fn member(_: u16, _: &Path) -> Option<Server> {
    testkit::skip("built without log");
    None
}
