//! Runs a benchmark in network and process namespaces of its own.

use std::env;
use std::process::Command;

use anyhow::Result;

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
