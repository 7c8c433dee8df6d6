//! Registry servers whose fsyncs `strace` delays.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use registry::log::Log;
use rustix::process::Signal;
use tempfile::TempDir;
use testkit::{Process, Wait, log};

use crate::monitoring::get;

pub(super) struct Servers {
    pub(super) processes: Vec<Option<Process>>,
    pub(super) addresses: Vec<String>,
    pub(super) http: Vec<String>,
    pub(super) folder: TempDir,
    strace: PathBuf,
}

impl Servers {
    /// Addresses at which nothing runs yet. `None` if the test should return: see [`testkit::enter_network`].
    pub(super) fn stopped(count: usize) -> Option<Self> {
        // As root of its namespaces, the test may trace its servers and mount file systems.
        if !testkit::enter_network() {
            return None;
        }
        let addresses = || (0..count).map(|_| testkit::free_address().to_string());
        Some(Self {
            strace: testkit::program("ROUNDSMAN_TEST_STRACE", "strace")?,
            processes: (0..count).map(|_| None).collect(),
            addresses: addresses().collect(),
            http: addresses().collect(),
            folder: TempDir::new().expect("a folder"),
        })
    }

    /// A ready log with one server for each delay.
    pub(super) async fn start(delays_ms: &[u64]) -> Option<Self> {
        let mut servers = Self::stopped(delays_ms.len())?;
        for (at, delay_ms) in delays_ms.iter().enumerate() {
            servers.serve(at, *delay_ms, testkit::rebalanser!().as_ref());
        }
        servers.until_ready().await;
        Some(servers)
    }

    pub(super) fn serve(&mut self, at: usize, delay_ms: u64, program: &Path) {
        let mut command = self.command(at, delay_ms, program);
        command.args(["serve", "--listen", &self.addresses[at]]);
        command.args([
            "--join",
            &self.addresses.join(","),
            "--http",
            &self.http[at],
        ]);
        self.spawn(at, command.arg("--data").arg(self.data(at)));
    }

    pub(super) fn data(&self, at: usize) -> PathBuf {
        self.folder.path().join(format!("data{at}"))
    }

    /// Runs `program` as a direct child, with each fsync delayed.
    pub(super) fn command(&self, at: usize, delay_ms: u64, program: &Path) -> Command {
        if delay_ms == 0 {
            return Command::new(program);
        }
        let mut command = self.strace(at, delay_ms);
        command.args(["-D", "--seccomp-bpf"]).arg(program);
        command
    }

    pub(super) fn spawn(&mut self, at: usize, command: &mut Command) {
        let errors = log(self.folder.path(), &at.to_string());
        command.stdin(Stdio::null()).stderr(errors);
        self.processes[at] = Some(Process::spawn(command));
    }

    fn strace(&self, at: usize, delay_ms: u64) -> Command {
        let mut command = Command::new(&self.strace);
        // strace stops a thread at every system call until it has made a traced one. New threads call the last two.
        let traced = "trace=fsync,fdatasync,set_robust_list,sigaltstack";
        command.args(["-qq", "-f", "-e", traced, "-e"]);
        command.arg(format!("inject=fsync,fdatasync:delay_enter={delay_ms}ms"));
        command.arg("-o").arg(self.trace(at));
        command
    }

    fn trace(&self, at: usize) -> PathBuf {
        self.folder.path().join(format!("{at}.trace"))
    }

    /// The number of fsyncs of a server with a delay, as the kernel saw them.
    pub(super) fn fsyncs(&self, at: usize) -> usize {
        let trace = fs::read_to_string(self.trace(at)).expect("a trace");
        trace.matches("sync(").count()
    }

    /// Blocks the fsyncs of a server that has no delay, until the result is dropped.
    pub(super) async fn stall(&self, at: usize) -> Process {
        let mut strace = self.strace(at, 600_000);
        let strace = Process::spawn(strace.args(["-p", &self.process(at).0.id().to_string()]));
        let tracer = format!("TracerPid:\t{}\n", strace.0.id());
        self.until_all_threads(at, &tracer).await;
        strace
    }

    pub(super) async fn pause(&self, at: usize) {
        self.process(at).signal(Signal::STOP);
        self.until_all_threads(at, "stop").await;
    }

    async fn until_all_threads(&self, at: usize, status: &str) {
        let tasks = format!("/proc/{}/task", self.process(at).0.id());
        let holds = || {
            let threads = fs::read_dir(&tasks).expect("a running server").flatten();
            let mut all = threads.flat_map(|it| fs::read_to_string(it.path().join("status")));
            all.all(|it| it.contains(status))
        };
        self.until(status, holds).await;
    }

    pub(super) fn process(&self, at: usize) -> &Process {
        self.processes[at].as_ref().expect("a running server")
    }

    pub(super) fn client(&self) -> Log {
        Log::new(self.addresses.clone())
    }

    /// The value of `rebalanser_log_NAME`, or NaN while there is none.
    pub(super) fn metric(&self, at: usize, name: &str) -> f64 {
        let (metrics, prefix) = (self.metrics(at), format!("rebalanser_log_{name} "));
        let value = metrics.lines().find_map(|it| it.strip_prefix(&prefix));
        value.map_or(f64::NAN, |value| value.parse().expect("a number"))
    }

    pub(super) fn metrics(&self, at: usize) -> String {
        get(&self.http[at], "/metrics").1
    }

    pub(super) async fn leader(&self) -> usize {
        let mut leader = None;
        let is_found = || {
            leader = (0..self.http.len()).find(|at| self.metric(*at, "is_leader") == 1.0);
            leader.is_some()
        };
        self.until("a leader", is_found).await;
        leader.expect("a leader")
    }

    /// Waits until all servers are ready and have applied the same entries.
    pub(super) async fn until_ready(&self) {
        let is_level = |at, name| self.metric(at, name) == self.metric(0, name);
        let is_ready = |at| {
            self.metric(at, "ready") == 1.0
                && is_level(at, "applied_index")
                && is_level(at, "revision")
        };
        let all = || (0..self.http.len()).all(is_ready);
        self.until("all servers are ready and agree", all).await;
    }

    pub(super) async fn until(&self, what: &str, holds: impl FnMut() -> bool) {
        let is_in_time = Wait::secs(90).every_ms(50).holds_async(holds).await;
        assert!(is_in_time, "not within 90 s: {what}\n{}", self.logs());
    }

    pub(super) fn logs(&self) -> String {
        let read = |at| fs::read_to_string(self.folder.path().join(format!("{at}.log")));
        (0..self.http.len()).flat_map(read).collect()
    }
}
