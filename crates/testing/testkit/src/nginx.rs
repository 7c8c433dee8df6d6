//! Real nginx with its default settings, as a reverse proxy on loopback.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use crate::{Process, Wait};

/// A running nginx; stopped when dropped.
#[derive(Debug)]
pub struct Nginx {
    _process: Process,
}

impl Nginx {
    /// Starts one server with these `location` blocks, and keeps its files in `folder`. Records a
    /// skip if nginx is not installed.
    ///
    /// # Panics
    /// If nginx does not listen within 30 s.
    #[must_use]
    pub fn start(folder: &Path, address: SocketAddr, locations: &str) -> Option<Self> {
        let program = crate::program("ROUNDSMAN_TEST_NGINX", "nginx")?;
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary.map(|it| format!("{it}_temp_path {it};")).concat();
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}}\n\
             http {{ access_log off; {temporary} server {{ listen {address}; {locations} }} }}"
        );
        fs::write(folder.join("nginx.conf"), config).expect("a file");
        let mut command = Command::new(program);
        command.arg("-p").arg(folder);
        command.args(["-e", "stderr", "-c", "nginx.conf"]);
        let process = Process(command.spawn().expect("nginx starts"));
        let listens = || TcpStream::connect(address).is_ok();
        Wait::secs(30).until("nginx listens", listens, || address.to_string());
        Some(Self { _process: process })
    }
}
