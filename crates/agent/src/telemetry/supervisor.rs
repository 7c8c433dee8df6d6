//! Tells whoever supervises this process how the node is: systemd, or what speaks like it.
//!
//! Each message is one datagram to the socket that `NOTIFY_SOCKET` names; without it nothing is
//! said. A supervisor that does not read delays the node by [`PATIENCE`] at most. When the node says what is
//! in `run/report.rs`. Does not know nodes.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use base::Duration;

#[cfg(target_os = "linux")]

/// How long a supervisor that reads nothing may hold up whoever speaks to it.
const PATIENCE: Duration = Duration::from_millis(100);
/// How often a running node is looked at, at least.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// What it is told of a node that stops.
const STOPPING: &str = "stopping; where there are other nodes, they take over first";

/// The way to the supervisor, if there is one.
#[derive(Debug, Default)]
pub struct Supervisor {
    line: Option<(UnixDatagram, SocketAddr)>,
    /// It ends this process when it hears nothing for so long.
    watchdog: Option<Duration>,
    /// It was told that the config is read again, and not yet that this is over.
    is_reloading: AtomicBool,
    is_stopping: AtomicBool,
}

impl Supervisor {
    /// The one that started this process, as its environment says.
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
            Ok(line) => Self {
                line: Some(line),
                watchdog: watchdog.map(Duration::from_micros),
                ..Self::default()
            },
            Err(error) => {
                tracing::warn!(%error, socket = %address.display(), "can't tell the service manager how the node is: NOTIFY_SOCKET is a path or begins with @");
                Self::default()
            }
        }
    }

    /// The config is read again; [`Self::has_reloaded`] ends it.
    pub(crate) fn reloads(&self) {
        self.is_reloading.store(true, Relaxed);
        // systemd 253 and later compare this with when they asked.
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.tell(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }

    /// The config was read, or refused. At the start, when nobody was told, it says nothing.
    pub(crate) fn has_reloaded(&self) {
        if self.is_reloading.swap(false, Relaxed) {
            self.tell("READY=1");
        }
    }

    /// The node hands over, or ends.
    pub(crate) fn stops(&self) {
        self.is_stopping.store(true, Relaxed);
        self.tell(&format!("STOPPING=1\nSTATUS={STOPPING}"));
    }

    /// Whether anybody wants to know.
    pub(crate) const fn listens(&self) -> bool {
        self.line.is_some()
    }

    /// What it was told, if the node stops.
    pub(crate) fn told_to_stop(&self) -> Option<&'static str> {
        self.is_stopping.load(Relaxed).then_some(STOPPING)
    }

    /// Says this; `false` if it could not be said.
    pub(crate) fn tell(&self, message: &str) -> bool {
        let Some((socket, address)) = &self.line else {
            return true;
        };
        let sent = socket.send_to_addr(message.as_bytes(), address);
        if let Err(error) = &sent {
            tracing::debug!(%error, message, "the service manager did not take a message");
        }
        sent.is_ok()
    }

    /// How long until the next look at a running node: three fit into the watchdog's time.
    pub(crate) fn pause(&self) -> Duration {
        self.watchdog
            .map_or(LOOK_EVERY, |span| LOOK_EVERY.min(span / 3))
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
    socket.set_write_timeout(Some(PATIENCE))?;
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
