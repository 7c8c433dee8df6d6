//! Finds the token of a node on this machine, so that the CLI needs no option.
//!
//! The kernel reports which socket listens at the address, and the node names its token file on a Unix
//! socket. The listener will receive the token, and may be another user's program. The file is therefore
//! read only if the listener's user could read it too.

mod listener;
pub(crate) mod location;
mod permissions;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use super::io_message;
use listener::Listener;
use location::Location;
use permissions::User;

/// The most bytes that are read from the token file.
const TOKEN_MAX: u64 = 4_096;

#[derive(Debug)]
pub(super) enum Lookup {
    Found {
        token: String,
        path: PathBuf,
    },
    /// There is a token file, but it cannot be read for this reason.
    Unreadable(String),
    /// The node is on another machine, or has no token file.
    Missing,
}

/// Looks for the token of the node at the URL `base`.
pub(super) fn find(base: &str) -> Lookup {
    let Some(listener) = Listener::find(base) else {
        return Lookup::Missing;
    };
    let Some(location) = location::ask(listener.inode, listener.user) else {
        return Lookup::Missing;
    };

    let result = open(&listener, &location).and_then(read);
    let path = location.path;
    match result {
        Ok(token) => Lookup::Found { token, path },
        Err(error) if error.kind() == ErrorKind::NotFound => Lookup::Missing,
        Err(error) => Lookup::Unreadable(format!(
            "cannot read the node's token file {}: {}",
            path.display(),
            io_message(&error)
        )),
    }
}

fn open(listener: &Listener, location: &Location) -> io::Result<File> {
    let own = rustix::process::geteuid();
    let user = |process: &Path| User {
        id: listener.user,
        groups: [vec![location.group], groups(process, listener.user)].concat(),
    };

    match listener.process() {
        // The node may see other mounts than this process, as it does in a container.
        Some(process) => {
            let other = (own.as_raw() != listener.user).then(|| user(&process));
            permissions::open(&process.join("root"), &location.path, other.as_ref())
        }
        // The root of a container would otherwise get the files of the host's root.
        None if own.is_root() && listener.user == 0 => {
            Err(io::Error::other("cannot inspect the node's process"))
        }
        None => {
            let process = PathBuf::from(format!("/proc/{}", location.pid));
            permissions::open(Path::new("/"), &location.path, Some(&user(&process)))
        }
    }
}

/// The supplementary groups of `process`. Empty unless it runs only as `user`, because a set-user-ID
/// program can inherit the socket.
fn groups(process: &Path, user: u32) -> Vec<u32> {
    let status = fs::read_to_string(process.join("status")).unwrap_or_default();
    let numbers = |key: &str| -> Vec<u32> {
        let line = status.lines().find_map(|line| line.strip_prefix(key));
        let words = line.unwrap_or_default().split_whitespace();
        words.filter_map(|it| it.parse().ok()).collect()
    };
    if numbers("Uid:") == [user; 4] {
        numbers("Groups:")
    } else {
        Vec::new()
    }
}

fn read(file: File) -> io::Result<String> {
    // The files in /proc have no size, and their modes do not say who may read them.
    let size = file.metadata()?.len().min(TOKEN_MAX);
    let mut bytes = Vec::new();
    file.take(size).read_to_end(&mut bytes)?;
    let text = config_reader::encoding::decode_lossy(&bytes);
    let token = text.trim();
    if !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic()) {
        Ok(token.to_owned())
    } else {
        Err(io::Error::other("not a valid token"))
    }
}
