//! A pseudo-terminal whose output goes to a file.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use testkit::Process;

/// Closed when dropped.
pub(crate) struct Terminal {
    _script: Process,
    device: String,
}

impl Terminal {
    /// Opens a terminal that copies its output to `log`. It keeps a file in `directory`.
    pub(crate) fn open(directory: &Path, log: File) -> Self {
        let name = directory.join("terminal");
        drop(fs::remove_file(&name));
        // The terminal belongs to an idle program, so that a test can signal the node directly.
        let idle = "stty -opost && tty > terminal && exec sleep infinity";
        let mut script = Command::new("script");
        script.args(["--quiet", "--flush", "--command", idle, "/dev/null"]);
        script.current_dir(directory).env("SHELL", "/bin/sh");
        let script = Process::spawn(script.stdin(Stdio::piped()).stdout(log));

        let read = || fs::read_to_string(&name).unwrap_or_default();
        testkit::wait_until("the terminal is open", || read().ends_with('\n'));
        Self {
            _script: script,
            device: read().trim().to_owned(),
        }
    }

    pub(crate) fn output(&self) -> Stdio {
        let device = File::options().write(true).open(&self.device);
        device.expect("a terminal").into()
    }
}
