//! Debian's RabbitMQ on loopback, with all its state in a temporary directory.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process_group};

/// A process and its descendants, killed when this is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        Ok(Self(command.process_group(0).stdin(Stdio::null()).spawn()?))
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let _ = kill_process_group(Pid::from_child(&self.0), signal);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            self.signal(Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

/// Starts the broker on `port`, and Erlang's port mapper, which would otherwise detach and stay.
pub(crate) fn start(server: &Path, folder: &Path, port: u16) -> Result<[Process; 2]> {
    let [epmd_port, distribution] = [(); 2].map(|()| testkit::free_address().port().to_string());
    let mut epmd = Command::new("epmd");
    epmd.args(["-address", "127.0.0.1", "-port", &epmd_port]);
    let epmd = Process::start(epmd.stderr(File::create(folder.join("epmd.log"))?))?;
    crate::wait("epmd listens", || {
        Ok(std::net::TcpStream::connect(format!("127.0.0.1:{epmd_port}")).is_ok())
    })?;
    let config = folder.join("rabbitmq.conf");
    fs::write(&config, format!("listeners.tcp.1 = 127.0.0.1:{port}\n"))?;
    let log = File::create(folder.join("broker.log"))?;
    let broker = Process::start(
        Command::new(server)
            .current_dir(folder)
            .env("HOME", folder)
            .env("ERL_EPMD_PORT", epmd_port)
            .env("RABBITMQ_NODENAME", "test@localhost")
            .env("RABBITMQ_DIST_PORT", distribution)
            .env("RABBITMQ_CONFIG_FILE", config)
            .env("RABBITMQ_CONF_ENV_FILE", folder.join("none"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", folder.join("plugins"))
            .env("RABBITMQ_MNESIA_BASE", folder.join("data"))
            .env("RABBITMQ_LOG_BASE", folder)
            .env("RABBITMQ_LOGS", "-")
            .stdout(log.try_clone()?)
            .stderr(log),
    )?;
    Ok([broker, epmd])
}
