//! Smoke tests that run each binary in an empty root directory, as in a `FROM scratch` container.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use super::put;
use crate::process::{read, works};

/// The time that Docker allows between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);
/// The time limit for a program to become ready.
const START: Duration = Duration::from_secs(20);

/// Starts and stops a node as PID 1 of an empty root, as `nobody`. Returns a summary.
pub(super) fn roundsman(program: &Path) -> Result<String> {
    let version = read(Command::new(program).arg("--version"))?;
    let version = version.trim();
    if !works(&mut isolated(Path::new("/"), "/bin/true")) {
        return Ok(format!(
            "{version} runs; it was not tested in an empty root, which needs root and \
                 unshare (util-linux)"
        ));
    }
    let place = empty_root(program)?;
    let [address, cluster] = [free_address()?, free_address()?];
    let mut node = isolated(place.path(), "/roundsman");
    node.args(["run", "--data-dir", "/data", "--log", "warn"])
        .args(["--listen", &address.to_string()])
        // Cluster mode also exercises the random number source.
        .args(["--cluster-listen", &cluster.to_string()]);
    let mut node = Container(node.spawn()?);
    wait_until_ready(address)?;
    let took = node.stop()?.as_millis();
    Ok(format!(
        "{version}: as nobody and process 1 of an empty root, it serves the API and stops \
             within {took} ms"
    ))
}

/// Runs a log server and a member, each as process 1 of an empty root, and stops them.
pub(super) fn rebalanser(program: &Path) -> Result<String> {
    has_every_registry(program)?;
    let version = read(Command::new(program).arg("--version"))?;
    let version = version.trim();
    if !works(&mut isolated(Path::new("/"), "/bin/true")) {
        return Ok(format!(
            "{version} runs; it was not tested in an empty root, which needs root and unshare (util-linux)"
        ));
    }
    let place = empty_root(program)?;
    let start = |arguments: String| -> Result<Container> {
        let mut command = isolated(place.path(), "/rebalanser");
        command.args(["--log", "warn"]).args(arguments.split(' '));
        Ok(Container(command.spawn()?))
    };
    let [log, log_http] = [free_address()?, free_address()?];
    let mut server = start(format!(
        "serve --listen {log} --data /data/log --http {log_http}"
    ))?;
    wait_until_ready(log_http)?;
    let group = format!("--group trial --registry log://{log}");
    read(Command::new(program).args(format!("add {group} one").split(' ')))?;
    // The root contains no other program, so the member's command is another server.
    let [inner, inner_http] = [free_address()?, free_address()?];
    let command =
        format!("/rebalanser serve --listen {inner} --data /data/one --http {inner_http}");
    let mut member = start(format!("run {group} -- {command} --log warn"))?;
    wait_until_ready(inner_http)?;
    let took = (member.stop()? + server.stop()?).as_millis();
    Ok(format!(
        "{version}: as nobody and process 1 of an empty root, it serves a log, runs a command, and stops within {took} ms"
    ))
}

/// Fails unless this `rebalanser` was built with etcd and ZooKeeper.
fn has_every_registry(program: &Path) -> Result<()> {
    for scheme in ["etcd", "zookeeper"] {
        // The address is checked before the command, and both before anything is connected.
        let refused = Command::new(program)
            .args(["run", "--group", "trial", "--registry"])
            .arg(format!("{scheme}://{}", free_address()?))
            .args(["--", "/no/such/command"])
            .output()?;
        let said = String::from_utf8_lossy(&refused.stderr);
        ensure!(said.contains("/no/such/command"), "{said}");
    }
    Ok(())
}

/// Creates a directory that contains only the program, a data directory, /dev/null and /proc.
fn empty_root(program: &Path) -> Result<TempDir> {
    let place = tempfile::tempdir()?;
    let data = place.path().join("data");
    let name = program.file_name().context("path has no file name")?;
    put(program, &place.path().join(name), 0o755)?;
    // Every container runtime provides these two. An empty file serves as the null device.
    let null = place.path().join("dev/null");
    super::write(&null, "")?;
    fs::create_dir(place.path().join("proc"))?;
    fs::create_dir(&data)?;
    // The directory belongs to the current user, but the program runs as `nobody`.
    for path in [place.path(), &data, &null] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o777))?;
    }
    Ok(place)
}

fn free_address() -> Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}

/// A command that runs `program` as PID 1 with `place` as its root, as `nobody`.
fn isolated(place: &Path, program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--setuid=65534", "--setgid=65534"]);
    command.arg("--mount-proc");
    command.arg("--root").arg(place).arg(program);
    command.env_clear().stdin(Stdio::null());
    command
}

fn wait_until_ready(address: SocketAddr) -> Result<()> {
    let until = Instant::now() + START;
    while Instant::now() < until {
        if is_ready(address).unwrap_or(false) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    bail!("http://{address}/readyz did not return 200 within {START:?} in an empty root")
}

fn is_ready(address: SocketAddr) -> Result<bool> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(START))?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: trial\r\nconnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer.starts_with("HTTP/1.1 200 "))
}

/// A program started by [`isolated`]. It is killed if the test fails.
struct Container(Child);

impl Container {
    /// Stops the program as `docker stop` does, and returns how long it took to exit successfully.
    fn stop(&mut self) -> Result<Duration> {
        let began = Instant::now();
        signal(&self.0, "TERM")?;
        while began.elapsed() < GRACE {
            if let Some(status) = self.0.try_wait()? {
                ensure!(status.success(), "the program exited with {status}");
                return Ok(began.elapsed());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        bail!("the program has not stopped {GRACE:?} after SIGTERM")
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            drop(signal(&self.0, "KILL"));
            drop(self.0.kill());
            drop(self.0.wait());
        }
    }
}

/// Sends a signal to the node itself, not to `unshare`, which waits for it.
fn signal(unshare: &Child, name: &str) -> Result<()> {
    let id = unshare.id();
    let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
    let node = children
        .split_whitespace()
        .next()
        .context("unshare has no child process")?;
    let sent = Command::new("kill").args(["-s", name, node]).status()?;
    ensure!(sent.success(), "cannot send SIG{name} to {node}");
    Ok(())
}
