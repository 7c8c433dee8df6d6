//! Smoke tests of the packages. They run the root file system of each image, without a container runtime.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tempfile::TempDir;

use super::{Product, notices};
use crate::process::{read, run, works};
use crate::python;

/// The time that Docker allows between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);
/// The time limit for a program to become ready.
const START: Duration = Duration::from_secs(20);
const UNTESTED: &str = "its image was not tested, which needs root and unshare (util-linux)";

/// Runs the image's command and health check, as `nobody`: with its own config, and as a cluster
/// member with TLS and tokens. Returns a summary.
pub(super) fn roundsman(program: &Path, archive: &Path) -> Result<String> {
    let version = read(Command::new(program).arg("--version"))?;
    let version = version.trim();
    if !works(&mut isolated(Path::new("/"), "/bin/true")) {
        return Ok(format!("{version} runs; {UNTESTED}"));
    }
    let image = Image::unpack(archive, "roundsman")?;
    image.run_until_healthy()?;
    let mut openssl = Command::new("openssl");
    openssl.args("req -x509 -newkey ed25519 -nodes -subj /CN=trial -keyout -".split(' '));
    super::write(&image.root().join("etc/api.pem"), read(&mut openssl)?)?;
    // Cluster mode also exercises the random number source.
    let config = "cluster: { listen: '127.0.0.1:7718' }\napi: { token: 0123456789abcdefghij, \
        tls: { cert_file: /etc/api.pem, key_file: /etc/api.pem } }\n";
    super::write(&image.root().join("etc/roundsman/roundsman.yaml"), config)?;
    let took = image.run_until_healthy()?.as_millis();
    Ok(format!(
        "{version}: its image passes the health check, also with TLS and tokens, and stops \
             within {took} ms"
    ))
}

/// Runs the quick start from the unpacked archive and Debian package, outside the checkout.
pub(super) fn quick_start(archive: &Path, dist: &Path) -> Result<String> {
    if !works(&mut isolated(Path::new("/"), "/bin/true")) {
        return Ok("the quick start was not tested, which needs root and unshare".to_owned());
    }

    const ARCHIVE: &str = r#"tar -xf "$0"; cd roundsman-*; program=./roundsman"#;
    const DEBIAN: &str =
        r#"dpkg-deb -x "$0" .; cd usr/share/roundsman; program=../../bin/roundsman"#;
    const RUN: &str =
        "ip link set lo up; $program --log error run examples/quickstart.yaml >/dev/null &
        for _ in $(seq 150); do
            $program status 2>&1 | grep 'roundsman api' | grep -qiw up && exit; sleep 0.2
        done; exit 1";

    let is_debian = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("roundsman_")
    };
    let debian = super::files(dist)?.into_iter().find(is_debian);
    for (unpack, package) in [(ARCHIVE, Some(archive)), (DEBIAN, debian.as_deref())] {
        let Some(package) = package else { continue };
        let folder = tempfile::tempdir()?;
        let mut shell = Command::new("unshare");
        shell.args(["--net", "--pid", "--kill-child", "sh", "-ec"]);
        shell.arg(format!("{unpack}; {RUN}")).arg(package);
        shell
            .env_remove("ROUNDSMAN_API")
            .env_remove("ROUNDSMAN_READ");
        read(shell.current_dir(&folder))?;
    }
    Ok("the quick start runs from the unpacked packages".to_owned())
}

/// Runs a log server and a member, each as process 1 of an empty root, and stops them.
pub(super) fn rebalanser(program: &Path, archive: &Path) -> Result<String> {
    has_every_registry(program)?;
    let version = read(Command::new(program).arg("--version"))?;
    let version = version.trim();
    if !works(&mut isolated(Path::new("/"), "/bin/true")) {
        return Ok(format!("{version} runs; {UNTESTED}"));
    }

    let image = Image::unpack(archive, "rebalanser")?;
    let start = |arguments: String| -> Result<Container> {
        let mut command = isolated(&image.root(), "/rebalanser");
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
        "{version}: its image serves a log, runs a command, and stops within {took} ms"
    ))
}

/// Fails unless this Debian package, image, wheel or archive contains the third-party notices.
pub(super) fn has_notices(product: &Product, package: &Path, expected: &str) -> Result<()> {
    let (installed, file) = (product.notices_path(), notices::FILE);
    let folder = tempfile::tempdir()?;
    let print = match package.extension().and_then(|it| it.to_str()) {
        Some("deb") => format!(r#"dpkg-deb --fsys-tarfile "$0" | tar -xOf - ./{installed}"#),
        Some("tar") => format!(r#"tar -xOf "$0" ./layer.tar | tar -xOf - ./{installed}"#),
        Some("whl") => {
            run(python::module("zipfile")
                .arg("-e")
                .args([package, folder.path()]))?;
            format!("cat *.dist-info/licenses/{file}")
        }
        _ => format!(r#"tar -xOf "$0" --wildcards '*/{file}'"#),
    };
    let mut shell = Command::new("sh");
    let found = read(shell.args(["-c", &print]).arg(package).current_dir(&folder))?;
    ensure!(
        found == expected,
        "{file} in {} differs from the generated file",
        package.display()
    );
    Ok(())
}

/// Fails unless this `rebalanser` was built with PostgreSQL, etcd and ZooKeeper.
fn has_every_registry(program: &Path) -> Result<()> {
    for start in ["postgres://trial@", "etcd://", "zookeeper://"] {
        // The address is checked before the command, and both before anything is connected.
        let refused = Command::new(program)
            .args(["run", "--group", "trial", "--registry"])
            .arg(format!("{start}{}", free_address()?))
            .args(["--", "/no/such/command"])
            .output()?;
        let stderr = String::from_utf8_lossy(&refused.stderr);
        ensure!(stderr.contains("/no/such/command"), "{stderr}");
    }
    Ok(())
}

struct Image {
    folder: TempDir,
    config: Value,
}

impl Image {
    /// Fails if the image lacks the licences of `program`.
    fn unpack(archive: &Path, program: &str) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let extract = |tar: &Path, to: &Path| {
            fs::create_dir_all(to)?;
            run(Command::new("tar").arg("-xf").arg(tar).arg("-C").arg(to))
        };
        extract(archive, folder.path())?;
        let config = serde_json::from_slice(&fs::read(folder.path().join("config.json"))?)?;
        let image = Self { folder, config };
        extract(&image.folder.path().join("layer.tar"), &image.root())?;
        for file in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let path = format!("usr/share/doc/{program}/{file}");
            let is_packed = image.root().join(&path).is_file();
            ensure!(is_packed, "{} lacks /{path}", archive.display());
        }
        // Every container runtime provides these two. An empty file serves as the null device.
        let null = image.root().join("dev/null");
        super::write(&null, "")?;
        fs::set_permissions(null, fs::Permissions::from_mode(0o666))?;
        fs::create_dir(image.root().join("proc"))?;
        Ok(image)
    }

    fn root(&self) -> PathBuf {
        self.folder.path().join("root")
    }

    /// The words of a command in the image's configuration.
    fn words(&self, pointer: &str) -> Result<Vec<String>> {
        let words = self.config["config"].pointer(pointer).cloned();
        Ok(serde_json::from_value(words.unwrap_or_default())?)
    }

    /// Runs the default command in a network of its own until the health check passes. Returns how
    /// long it then took to stop.
    fn run_until_healthy(&self) -> Result<Duration> {
        let inside = |mut outer: Command, words: &[String]| {
            let inner = isolated(&self.root(), &words[0]);
            outer.arg(inner.get_program()).args(inner.get_args());
            outer.args(&words[1..]).stdin(Stdio::null());
            outer
                .env_clear()
                .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
            outer
        };

        let mut network = Command::new("unshare");
        network.args([
            "--net",
            "sh",
            "-c",
            "ip link set lo up && echo && exec \"$@\"",
            "sh",
        ]);
        let words = [self.words("/Entrypoint")?, self.words("/Cmd")?].concat();
        let mut node = Container(inside(network, &words).stdout(Stdio::piped()).spawn()?);
        // Until the shell has printed its line, the process may still be in this network.
        let output = node.0.stdout.as_mut().context("the output is not a pipe")?;
        output
            .read_exact(&mut [0])
            .context("cannot create a network namespace; install iproute2")?;

        let (check, until) = (self.words("/Healthcheck/Test")?, Instant::now() + START);
        loop {
            let mut network = Command::new("nsenter");
            network.arg(format!("--net=/proc/{}/ns/net", node.0.id()));
            if works(&mut inside(network, &check[1..])) {
                return node.stop();
            }
            ensure!(
                Instant::now() < until,
                "{check:?} did not pass within {START:?}"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }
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
    bail!("http://{address}/readyz did not return 200 within {START:?}")
}

fn is_ready(address: SocketAddr) -> Result<bool> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(START))?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: trial\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.starts_with("HTTP/1.1 200 "))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::{PRODUCTS, Version, archive, container, debian};

    #[test]
    fn archives_images_and_debian_packages_contain_the_notices() {
        let version = Version {
            number: "1.2.3".to_owned(),
            committed: 1_000,
        };
        for product in &PRODUCTS {
            let folder = tempfile::tempdir().unwrap();
            let (program, dist) = (Path::new("/bin/echo"), folder.path());
            let debian = debian::pack(product, program, "notices", &version, dist).unwrap();
            let others = [archive::pack, container::pack]
                .map(|pack| pack(product, program, "notices", &version, dist).unwrap());
            for package in debian.iter().chain(&others) {
                has_notices(product, package, "notices").unwrap();
                assert!(has_notices(product, package, "others").is_err());
            }
        }
    }
}
