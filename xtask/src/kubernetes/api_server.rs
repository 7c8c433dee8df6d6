//! Runs a real kube-apiserver with its etcd on loopback.
//!
//! There is no controller manager, scheduler or kubelet, so objects are stored but no pod runs.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::process::{read, works};
use crate::tools::conda_environment;

const PACKAGES: [&str; 4] = [
    "kubernetes-server=1.34",
    "kubernetes-client=1.34",
    "kubernetes-helm",
    "etcd",
];
const TOKEN: &str = "test-token";
const WAIT_MAX: Duration = Duration::from_secs(180);

/// An API server with RBAC. It stops when dropped.
pub(crate) struct ApiServer {
    server: Option<Daemon>,
    _etcd: Daemon,
    etcd_url: String,
    programs: PathBuf,
    directory: TempDir,
    /// The HTTPS port on 127.0.0.1.
    pub(crate) port: u16,
}

impl ApiServer {
    /// Starts a current release and waits until it is ready.
    pub(crate) fn start() -> Result<Self> {
        Self::start_from(conda_environment("kubernetes", &PACKAGES)?)
    }

    /// Starts the release in `programs`, a directory with kube-apiserver, kubectl and etcd.
    pub(crate) fn start_from(programs: PathBuf) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let path = |name: &str| directory.path().join(name);
        let [port, client, peer] = free_ports()?;

        let key = ["genrsa", "-out", "accounts.key", "2048"];
        read(Command::new("openssl").args(key).current_dir(&directory))?;
        let administrator = format!("{TOKEN},admin,1,system:masters\n");
        fs::write(path("tokens.csv"), administrator)?;

        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
             contexts: [{{ name: test, context: {{ cluster: test, user: test }} }}]\n\
             users: [{{ name: test, user: {{ token: {TOKEN} }} }}]\n\
             clusters: [{{ name: test, cluster: {{ server: \"https://127.0.0.1:{port}\", \
             certificate-authority: certs/apiserver.crt }} }}]\n"
        );
        fs::write(path("kubeconfig"), kubeconfig)?;

        let etcd_url = format!("http://127.0.0.1:{client}");
        let mut etcd = Command::new(programs.join("etcd"));
        etcd.current_dir(&directory)
            .args(["--data-dir=etcd", "--listen-client-urls", &etcd_url])
            .args(["--advertise-client-urls", &etcd_url])
            .arg(format!("--listen-peer-urls=http://127.0.0.1:{peer}"));

        let mut server = Self {
            server: None,
            _etcd: Daemon::start(&mut etcd, &path("etcd.log"))?,
            etcd_url,
            programs,
            directory,
            port,
        };
        server.resume()?;
        Ok(server)
    }

    /// Kills the API server. Its objects remain in etcd.
    pub(crate) fn stop(&mut self) {
        self.server = None;
    }

    /// Starts the API server on the same port and waits until it is ready.
    pub(crate) fn resume(&mut self) -> Result<()> {
        let mut command = self.command("kube-apiserver");
        command
            .current_dir(&self.directory)
            .arg(format!("--etcd-servers={}", self.etcd_url))
            .arg(format!("--secure-port={}", self.port))
            .args([
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                "--endpoint-reconciler-type=none",
                "--cert-dir=certs",
                "--token-auth-file=tokens.csv",
                "--authorization-mode=RBAC",
                "--service-cluster-ip-range=10.96.0.0/24",
                "--service-account-issuer=https://kubernetes.default.svc",
                "--service-account-key-file=accounts.key",
                "--service-account-signing-key-file=accounts.key",
                // The cache needs progress notifications, which conda-forge's etcd lacks.
                "--watch-cache=false",
                // No controller creates the default service accounts.
                "--disable-admission-plugins=ServiceAccount",
            ]);

        let log = self.directory.path().join("kube-apiserver.log");
        self.server = Some(Daemon::start(&mut command, &log)?);
        let is_ready = || Ok(works(self.kubectl().args(["get", "--raw", "/readyz"])));
        wait_until("the API server is ready", is_ready)
            .with_context(|| fs::read_to_string(&log).unwrap_or_default())
    }

    /// A program of this release, such as `helm`, with the administrator's credentials.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env("KUBECONFIG", self.directory.path().join("kubeconfig"));
        command.env("KUBECACHEDIR", self.directory.path().join("cache"));
        command
    }

    pub(crate) fn kubectl(&self) -> Command {
        self.command("kubectl")
    }

    pub(crate) fn apply(&self, yaml: &str) -> Result<()> {
        let file = self.directory.path().join("objects.yaml");
        fs::write(&file, yaml)?;
        read(self.kubectl().args(["apply", "-f"]).arg(file)).map(drop)
    }

    /// The PEM file that verifies the server's certificate.
    pub(crate) fn ca_file(&self) -> PathBuf {
        self.directory.path().join("certs/apiserver.crt")
    }
}

/// A background process, which is killed when dropped.
pub(crate) struct Daemon(Child);

impl Daemon {
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::create(log)?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        let program = command.get_program().display();
        Ok(Self(
            child.with_context(|| format!("cannot start {program}"))?,
        ))
    }

    pub(crate) fn id(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Distinct loopback ports that are currently unused.
pub(crate) fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let (mut ports, mut listeners) = ([0; N], Vec::new());
    for port in &mut ports {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        *port = listener.local_addr()?.port();
        listeners.push(listener);
    }
    Ok(ports)
}

pub(crate) fn wait_until(condition: &str, mut is_met: impl FnMut() -> Result<bool>) -> Result<()> {
    let end = Instant::now() + WAIT_MAX;
    while !is_met()? {
        ensure!(Instant::now() < end, "timed out waiting until {condition}");
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(())
}
