//! Sends `sd_notify` messages to systemd or a compatible service manager.
//!
//! Each message is one datagram to `NOTIFY_SOCKET`; without that variable, nothing is sent.
//! The binary's `node/report.rs` decides what to send.
//!
//! The `sd-notify` crate is not used: it supports neither abstract sockets nor a send timeout.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use base::Duration;

/// How long a service manager that does not read can block the sender.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const STOPPING: &str = "stopping; other nodes, if any, take over its targets first";

/// The connection to the service manager, if there is one.
#[derive(Debug, Default)]
pub struct Supervisor {
    socket: Option<(UnixDatagram, SocketAddr)>,
    /// The service manager kills the process after this long without a ping.
    watchdog: Option<Duration>,
    /// `RELOADING=1` was sent, and the matching `READY=1` was not yet.
    is_reloading: AtomicBool,
    is_stopping: AtomicBool,
}

impl Supervisor {
    /// Connects to the service manager that the environment specifies.
    #[must_use]
    pub fn of_this_process() -> Self {
        let Some(address) = std::env::var_os("NOTIFY_SOCKET").filter(|a| !a.is_empty()) else {
            return Self::default();
        };
        let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
        // The variables are inherited: they may be meant for the process that started this one.
        let is_meant = number("WATCHDOG_PID").is_none_or(|id| id == u64::from(std::process::id()));
        let watchdog = number("WATCHDOG_USEC").filter(|&span| is_meant && span > 0);
        match connect(&address) {
            Ok(socket) => Self {
                socket: Some(socket),
                watchdog: watchdog.map(Duration::from_micros),
                ..Self::default()
            },
            Err(error) => {
                tracing::warn!(event = "sd_notify_unavailable", %error, socket = %address.display(), "cannot notify the service manager: NOTIFY_SOCKET must be an absolute path or start with @");
                Self::default()
            }
        }
    }

    /// Reports that a reload has started; [`Self::has_reloaded`] reports its end.
    pub(crate) fn reloads(&self) {
        self.is_reloading.store(true, Relaxed);
        // systemd 253 and later compare this with the time of their reload request.
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }

    /// Reports that a reload has succeeded or failed. Sends nothing for the initial load.
    pub(crate) fn has_reloaded(&self) {
        if self.is_reloading.swap(false, Relaxed) {
            self.send("READY=1");
        }
    }

    pub fn stops(&self) {
        self.is_stopping.store(true, Relaxed);
        self.send(&format!("STOPPING=1\nSTATUS={STOPPING}"));
    }

    pub const fn is_connected(&self) -> bool {
        self.socket.is_some()
    }

    /// The status to report, if the node is stopping.
    pub fn stopping_status(&self) -> Option<&'static str> {
        self.is_stopping.load(Relaxed).then_some(STOPPING)
    }

    /// Sends a message. Returns `false` if that failed.
    pub fn send(&self, message: &str) -> bool {
        let Some((socket, address)) = &self.socket else {
            return true;
        };
        let sent = socket.send_to_addr(message.as_bytes(), address);
        if let Err(error) = &sent {
            tracing::debug!(event = "sd_notify_failed", %error, message, "cannot send a message to the service manager");
        }
        sent.is_ok()
    }

    /// The interval between reports: at most a third of the watchdog timeout.
    pub fn pause(&self) -> Duration {
        self.watchdog
            .map_or(REPORT_INTERVAL, |span| REPORT_INTERVAL.min(span / 3))
    }
}

fn connect(address: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match address.as_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        [b'/', ..] => SocketAddr::from_pathname(address)?,
        _ => return Err(io::ErrorKind::Unsupported.into()),
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    Ok((socket, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_is_neither_a_path_nor_abstract_is_refused() {
        assert!(connect(OsStr::new("vsock:2:1234")).is_err());
        assert!(connect(OsStr::new("/run/nobody/listens")).is_ok());
    }
}
