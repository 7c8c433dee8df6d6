//! Starts, signals and kills one node process.

use std::fs::{self, File};
use std::ops::Deref;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use testkit::{Process, Wait};

use super::client::{Client, TOKEN};
use super::process::{Exit, run};
use super::terminal::Terminal;

/// A wrapper that runs a node in its own directory. It also ignores the signal with which
/// [`Node::limit_file_size`] would end the process.
pub(crate) const IN_OWN_DIRECTORY: &[&str] = &[
    "sh",
    "-c",
    "trap '' XFSZ; cd \"${2%/*}\" && exec \"$0\" \"$@\"",
];

/// Runs the program, its `$0`, as the user and groups in `$IDS`, who may be unable to reach its directory.
pub(crate) const AS_USER: &str = r#"exec setpriv $IDS /proc/self/fd/3 "$@" 3<"$0""#;

/// A process with its directory; killed when dropped. It dereferences to the client of its API.
pub(crate) struct Node {
    process: Option<Process>,
    pub(crate) client: Client,
    pub(crate) directory: TempDir,
    /// A command that runs the binary, such as `env A=1`.
    wrapper: Vec<String>,
    /// More arguments of `run`.
    flags: Vec<String>,
    /// Whether the process gets `ROUNDSMAN_READ=open`, so that a test needs no credentials to look at it.
    pub(crate) opens_reads: bool,
    /// Whether the log goes through a terminal, where the node prints a sign-in link.
    pub(crate) uses_terminal: bool,
    terminal: Option<Terminal>,
}

impl Node {
    /// A node that has no config file and does not run yet.
    pub(crate) fn new(client: Client) -> Self {
        Self {
            process: None,
            client,
            directory: tempfile::tempdir().expect("a directory"),
            wrapper: Vec::new(),
            flags: Vec::new(),
            opens_reads: true,
            uses_terminal: false,
            terminal: None,
        }
    }

    /// A node on a free port that does not run yet.
    pub(crate) fn prepare(wrapper: &[&str], flags: &[&str], config: &str) -> Self {
        let mut node = Self::new(Client::at(testkit::free_address()));
        node.wrapper = wrapper.iter().map(|&it| it.to_owned()).collect();
        node.flags = flags.iter().map(|&it| it.to_owned()).collect();
        node.write_config(config);
        node
    }

    /// Starts a node, and waits until it is ready.
    pub(crate) fn start(config: &str) -> Self {
        Self::start_under(&[], config)
    }

    /// The same with the default for reads, which requires credentials.
    pub(crate) fn start_private(config: &str) -> Self {
        let mut node = Self::prepare(&[], &[], config);
        node.opens_reads = false;
        node.boot();
        node
    }

    /// Like [`Self::start`], under a wrapping command.
    pub(crate) fn start_under(wrapper: &[&str], config: &str) -> Self {
        let mut node = Self::prepare(wrapper, &[], config);
        node.boot();
        node
    }

    /// Starts a node with more arguments of `run`; it need not become ready.
    pub(crate) fn start_with(flags: &[&str], config: &str) -> Self {
        let mut node = Self::prepare(&[], flags, config);
        node.spawn();
        node
    }

    /// Starts a node with [`Self::write_api_config`], and waits until it is ready.
    pub(crate) fn start_with_api(keys: &str, config: &str) -> Self {
        let mut node = Self::prepare(&[], &[], "");
        node.write_api_config(keys, config);
        node.boot();
        node
    }

    /// Starts a new node from a backup, and waits until it is ready.
    pub(crate) fn restored(config: &str, backup: &str) -> Self {
        let mut node = Self::prepare(&[], &[], config);
        node.restore(backup, &[]).success();
        node.boot();
        node
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Writes a file in the node's directory, and returns its path.
    pub(crate) fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> String {
        fs::write(self.path(name), contents).expect("a writable directory");
        self.path(name)
    }

    pub(crate) fn config(&self) -> String {
        self.path("roundsman.yaml")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.path("data").into()
    }

    /// Writes the sections `api` and `node`, followed by `config`.
    pub(crate) fn write_config(&self, config: &str) {
        let config = format!("node: {{ name: test }}\n{config}");
        self.write_api_config(&format!("token: {TOKEN}"), &config);
    }

    /// Writes the section `api` with the node's address and `keys`, followed by `config`.
    pub(crate) fn write_api_config(&self, keys: &str, config: &str) {
        let api = format!("api: {{ listen: \"{}\", {keys} }}", self.address);
        self.replace_config(&format!("{api}\n{config}"));
    }

    /// Replaces the keys of the section `node` that [`Self::write_config`] has written.
    pub(crate) fn set_identity(&self, keys: &str) {
        self.replace_config(&self.read_config().replace("name: test", keys));
    }

    /// Calls [`Self::write_config`], and returns the output of a reload that must succeed.
    #[track_caller]
    pub(crate) fn reload(&self, config: &str) -> String {
        self.write_config(config);
        self.cli(&["reload"]).success()
    }

    /// Saves a backup in the node's directory, and returns its path.
    #[track_caller]
    pub(crate) fn backup(&self) -> String {
        let file = self.path("backup");
        self.cli(&["backup", &file]).success();
        file
    }

    pub(crate) fn restore(&self, backup: &str, flags: &[&str]) -> Exit {
        let arguments = ["restore", backup, "--data-dir", &self.path("data")];
        self.cli(&[&arguments[..], flags].concat())
    }

    /// Replaces the data directory with a restored one, and starts the node again. Returns the
    /// output of `restore`.
    #[track_caller]
    pub(crate) fn recover(&mut self, backup: &str) -> String {
        fs::remove_dir_all(self.data()).expect("it was there");
        let printed = self.restore(backup, &[]).success();
        self.boot();
        printed
    }

    pub(crate) fn replace_config(&self, text: &str) {
        self.write("roundsman.yaml", text);
    }

    pub(crate) fn read_config(&self) -> String {
        fs::read_to_string(self.config()).expect("a config")
    }

    pub(crate) fn command(&self) -> Command {
        let wrapper = self.wrapper.iter().map(String::as_str);
        let mut words = wrapper.chain([testkit::roundsman!()]);
        let mut command = Command::new(words.next().expect("a program"));
        command.args(words).args(self.arguments()).args(&self.flags);
        command
    }

    fn arguments(&self) -> [String; 4] {
        ["run", &self.config(), "--data-dir", &self.path("data")].map(str::to_owned)
    }

    /// Starts the process with an empty log.
    pub(crate) fn spawn(&mut self) {
        self.spawn_command(self.command());
    }

    /// The same with a changed [`Self::command`].
    pub(crate) fn spawn_command(&mut self, mut command: Command) {
        self.terminal = None;
        let log = File::create(self.path("node.log")).expect("a log");
        let log = if self.uses_terminal {
            command.env("NO_COLOR", "1");
            let terminal = Terminal::open(self.directory.path(), log);
            self.terminal.insert(terminal).output()
        } else {
            log.into()
        };
        self.spawn_as(command, log);
    }

    /// Starts the process with `program`, and appends to its log in JSON.
    pub(crate) fn spawn_program(&mut self, mut program: Command) {
        program
            .env("NODE_NAME", &self.name)
            .args(["--log-format", "json"]);
        program.args(self.arguments());
        self.spawn_as(program, testkit::log(self.directory.path(), "node").into());
    }

    pub(crate) fn spawn_as(&mut self, mut command: Command, log: Stdio) {
        assert!(!self.is_running(), "{} runs", self.name);
        if self.opens_reads {
            command.env("ROUNDSMAN_READ", "open");
        }
        let command = command.stdin(Stdio::null()).stdout(Stdio::null());
        self.process = Some(Process(
            command.stderr(log).spawn().expect("the node starts"),
        ));
    }

    /// Starts the process, and waits until it is ready.
    pub(crate) fn boot(&mut self) {
        self.spawn();
        self.wait_ready();
    }

    /// Starts all processes, and then waits until they are ready.
    pub(crate) fn boot_all(nodes: &mut [Self]) {
        nodes.iter_mut().for_each(Self::spawn);
        nodes.iter().for_each(Self::wait_ready);
    }

    /// Stops the process cleanly, and boots it again.
    #[track_caller]
    pub(crate) fn restart(&mut self) {
        self.stop();
        self.boot();
    }

    pub(crate) fn kill_and_restart(&mut self) {
        self.kill();
        self.boot();
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("node.log")).unwrap_or_default()
    }

    /// The fields of each event in a JSON log.
    pub(crate) fn logged_fields(&self) -> Vec<Value> {
        let fields = |line: &str| Some(serde_json::from_str::<Value>(line).ok()?["fields"].take());
        self.log().lines().filter_map(fields).collect()
    }

    fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(100)..].join("\n")
    }

    /// Waits until `condition` holds, or fails with the end of the log.
    pub(crate) fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        let what = format!("{}: {what}", self.name);
        Wait::secs(90).until(&what, condition, || self.log_tail());
    }

    pub(crate) fn wait_ready(&self) {
        self.wait("it is ready", || self.status("/readyz") == Some(200));
        self.is_ready.store(true, Relaxed);
    }

    pub(crate) fn wait_log(&self, text: &str) {
        self.wait(&format!("it logs {text}"), || self.log().contains(text));
    }

    pub(crate) fn wait_state(&self, name: &str, state: &str) {
        self.wait(&format!("{name} is {state}"), || self.state(name) == state);
    }

    pub(crate) fn wait_shows(&self, path: &str, text: &str) {
        self.wait(&format!("{path} shows {text}"), || self.shows(path, text));
    }

    /// Waits until the first metric whose line starts with `name` is greater than `value`.
    pub(crate) fn wait_metric_above(&self, name: &str, value: f64) {
        self.wait(&format!("{name} > {value}"), || self.metric(name) > value);
    }

    pub(crate) fn wait_metric(&self, name: &str, value: f64) {
        self.wait(&format!("{name} is {value}"), || self.metric(name) == value);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// The node's own process, also under a wrapping command.
    pub(crate) fn pid(&self) -> u32 {
        self.process.as_ref().expect("it runs").0.id()
    }

    pub(crate) fn signal(&self, name: &str) {
        let signal = match name {
            "TERM" => Signal::TERM,
            "HUP" => Signal::HUP,
            "STOP" => Signal::STOP,
            "CONT" => Signal::CONT,
            other => unreachable!("{other} is not used"),
        };
        self.process.as_ref().expect("it runs").signal(signal);
    }

    /// Simulates a full disk. The node must run [`IN_OWN_DIRECTORY`].
    pub(crate) fn limit_file_size(&self, bytes: &str) {
        let (pid, limit) = (self.pid().to_string(), format!("--fsize={bytes}:unlimited"));
        run(Command::new("prlimit").args(["--pid", &pid, &limit])).success();
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub(crate) fn kill(&mut self) {
        self.is_ready.store(false, Relaxed);
        drop(self.process.take().expect("it runs"));
    }

    /// Sends SIGTERM, and requires a clean exit.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        self.signal("TERM");
        self.expect_exit(0);
    }

    /// Waits for the process to exit by itself with this status.
    #[track_caller]
    pub(crate) fn expect_exit(&mut self, code: i32) {
        self.is_ready.store(false, Relaxed);
        let status = self.process.take().expect("it runs").0.wait();
        assert_eq!(
            status.expect("it exits").code(),
            Some(code),
            "{}",
            self.log_tail()
        );
    }
}

impl Deref for Node {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Node {
    #[expect(clippy::print_stderr, reason = "it is shown with the failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!("the files of {} are kept in {}", self.name, self.path(""));
        }
    }
}
