//! Debian's RabbitMQ on loopback, with all its state in a temporary directory.

use std::fs::{self, File};
use std::path::Path;

use anyhow::Result;
use testkit::{ProcessGroup, command};

/// Starts the broker on `port`, and Erlang's port mapper, which would otherwise detach and stay.
pub(crate) fn start(server: &Path, folder: &Path, port: u16) -> Result<[ProcessGroup; 2]> {
    let [epmd_port, distribution] = [(); 2].map(|()| testkit::free_address().port().to_string());
    let mut epmd = command("epmd");
    epmd.args(["-address", "127.0.0.1", "-port", &epmd_port]);
    let epmd = ProcessGroup::spawn(epmd.stderr(File::create(folder.join("epmd.log"))?));
    crate::wait("epmd listens", || {
        Ok(std::net::TcpStream::connect(format!("127.0.0.1:{epmd_port}")).is_ok())
    })?;
    let config = folder.join("rabbitmq.conf");
    fs::write(&config, format!("listeners.tcp.1 = 127.0.0.1:{port}\n"))?;
    let log = File::create(folder.join("broker.log"))?;
    let broker = ProcessGroup::spawn(
        command(server)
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
    );
    Ok([broker, epmd])
}
