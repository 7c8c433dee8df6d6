//! Runs a benchmark in network and process namespaces of its own.

use std::env;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

/// Runs [`this_program`], and returns whether it succeeded.
///
/// The first process of a namespace ignores SIGINT and SIGTERM. It must therefore stop when its
/// standard input closes, which happens when this process ends.
pub fn run_this_program() -> Result<bool> {
    let mut command = this_program()?
        .context("cannot create namespaces; install util-linux and iproute2, and run as root")?;
    let mut child = command.stdin(Stdio::piped()).spawn()?;
    let _pipe = child.stdin.take();
    Ok(child.wait()?.success())
}

/// A command that runs this program again in new namespaces, with `--here` before its arguments.
/// The network has only a loopback interface, and all processes end when the program does.
///
/// Returns `None` if namespaces cannot be created.
pub fn this_program() -> Result<Option<Command>> {
    const UP: &str = "ip link set lo up";
    for options in [&[][..], &["--user", "--map-root-user"]] {
        let unshare = |script: &str| {
            let mut command = Command::new("unshare");
            command.args(options);
            command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
            command.args(["sh", "-c", script]);
            command
        };
        let trial = unshare(UP).output();
        if trial.is_ok_and(|output| output.status.success()) {
            let mut command = unshare(&format!("{UP} && exec \"$0\" --here \"$@\""));
            command
                .arg(env::current_exe()?)
                .args(env::args_os().skip(1));
            return Ok(Some(command));
        }
    }
    Ok(None)
}
