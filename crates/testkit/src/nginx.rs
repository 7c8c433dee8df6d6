//! Real nginx with its default settings, as a reverse proxy on loopback.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// A running nginx; stopped when dropped.
#[derive(Debug)]
pub struct Nginx(Child);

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
        let nginx = Self(command.spawn().expect("nginx starts"));
        let end = Instant::now() + Duration::from_secs(30);
        while TcpStream::connect(address).is_err() {
            assert!(Instant::now() < end, "nginx does not listen on {address}");
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(nginx)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
