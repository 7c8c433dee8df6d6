//! Registries to test: each with its server, if it has one, and a way to it that can be disturbed.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use registry::{Key, Memory, Op, Registry, open};
use tempfile::TempDir;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::link::Link;

/// What stands behind a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(all(feature = "log", feature = "etcd", feature = "zookeeper")),
    expect(dead_code, reason = "not all were built")
)]
pub(crate) enum Kind {
    Memory,
    Log,
    Etcd,
    ZooKeeper,
}

/// A registry that a test may break.
pub(crate) struct Ground {
    /// Goes through the link, if there is one.
    pub(crate) registry: Arc<dyn Registry>,
    /// Sees the same registry by another way.
    pub(crate) other: Arc<dyn Registry>,
    /// Between a process and its memory lies none.
    pub(crate) link: Option<Link>,
    kind: Kind,
    pub(crate) port: u16,
    folder: TempDir,
    server: Mutex<Option<Server>>,
}

/// Runs until it is dropped.
pub(crate) enum Server {
    Program(Process),
    #[cfg(feature = "log")]
    Member(registry::log::Member),
}

/// A program that ends with its owner.
pub(crate) struct Process(Child);

impl Ground {
    /// A new registry with nothing in it; the error says why there is none.
    pub(crate) async fn start(kind: Kind) -> Result<Self, String> {
        let folder = TempDir::new().expect("a folder");
        let memory = Memory::new();
        if kind == Kind::Memory {
            return Ok(Self {
                registry: Arc::new(memory.clone()),
                other: Arc::new(memory),
                link: None,
                kind,
                port: 0,
                folder,
                server: Mutex::default(),
            });
        }
        let port = free_port();
        at(kind, port)?;
        let server = serve(kind, port, folder.path()).await?;
        let link = Link::to(format!("127.0.0.1:{port}")).await;
        let ground = Self {
            registry: at(kind, link.address.port())?,
            other: at(kind, port)?,
            link: Some(link),
            kind,
            port,
            folder,
            server: Mutex::new(Some(server)),
        };
        ground.ready().await;
        Ok(ground)
    }

    pub(crate) const fn kind(&self) -> Kind {
        self.kind
    }

    /// The server stops and starts again with what it has on disk; false if there is none.
    pub(crate) async fn restart(&self) -> bool {
        let mut server = self.server.lock().await;
        let Some(running) = server.take() else {
            return false;
        };
        running.stop().await;
        *server = Some(
            serve(self.kind, self.port, self.folder.path())
                .await
                .expect("a restart"),
        );
        drop(server);
        self.ready().await;
        true
    }

    async fn ready(&self) {
        until_ready(&*self.other).await;
    }
}

/// Returns once it answers.
pub(crate) async fn until_ready(registry: &dyn Registry) {
    let until = Instant::now() + Duration::from_secs(60);
    let prefix: Key = "ready".into();
    while let Err(error) = registry
        .submit(Op::Read {
            prefix: prefix.clone(),
        })
        .await
    {
        assert!(Instant::now() < until, "not ready: {error}");
        sleep(Duration::from_millis(100)).await;
    }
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

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Uses the registry at a port of this machine.
pub(crate) fn at(kind: Kind, port: u16) -> Result<Arc<dyn Registry>, String> {
    let scheme = match kind {
        Kind::Memory => "memory",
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
    open(&format!("{scheme}://127.0.0.1:{port}{node}")).map_err(|error| error.to_string())
}

/// Nobody listens there just now.
pub(crate) fn free_port() -> u16 {
    testkit::free_address().port()
}

async fn serve(kind: Kind, port: u16, folder: &Path) -> Result<Server, String> {
    match kind {
        Kind::Memory => Err("memory has no server".to_owned()),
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

/// One server of etcd that listens at `scheme`, with what is in the folder.
pub(crate) fn etcd(
    port: u16,
    scheme: &str,
    folder: &Path,
    options: &[String],
) -> Result<Server, String> {
    let own = format!("{scheme}://127.0.0.1:{port}");
    let peers = format!("http://127.0.0.1:{}", free_port());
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
            &peers,
        ])
        .args(["--initial-cluster", &format!("default={peers}")])
        .args(options);
    run(etcd, folder)
}

fn run(mut command: Command, folder: &Path) -> Result<Server, String> {
    let log = std::fs::File::options()
        .create(true)
        .append(true)
        .open(folder.join("log"));
    let log = log.expect("a log");
    let errors = log.try_clone().expect("the same log");
    let started = command
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .spawn();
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
