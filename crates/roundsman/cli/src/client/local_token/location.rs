//! Asks a node for the path of its token file. `node/token_location.rs` answers.
//!
//! An abstract Unix socket reaches exactly the processes of the node's network namespace. The API would
//! also give the path to the visitors of a reverse proxy.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// The same as for the API's response, which comes from the same thread of the node.
const TIMEOUT: Duration = Duration::from_secs(15);
const PATH_MAX: u64 = 4_096;

/// A node's answer, and what the kernel reports about its sender.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) path: PathBuf,
    pub(super) group: u32,
    /// Zero if the node is outside this PID namespace.
    pub(super) pid: i32,
}

/// The abstract address of the node whose API socket has this inode.
pub(crate) fn socket_name(inode: u64) -> String {
    format!("\0roundsman/token-file/{inode}")
}

/// `None` unless a process of `user` names a file for the API socket with this inode.
pub(super) fn ask(inode: u64, user: u32) -> Option<Location> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().ok()?;
    let answer = async { tokio::time::timeout(TIMEOUT, receive(inode, user)).await };
    let location = runtime.block_on(answer).ok()?.ok()?;
    location.path.is_absolute().then_some(location)
}

async fn receive(inode: u64, user: u32) -> io::Result<Location> {
    let stream = UnixStream::connect(socket_name(inode)).await?;
    let peer = stream.peer_cred()?;
    // Any user can bind any abstract address.
    if peer.uid() != user {
        return Err(io::ErrorKind::PermissionDenied.into());
    }

    let mut path = Vec::new();
    stream.take(PATH_MAX).read_to_end(&mut path).await?;
    Ok(Location {
        path: OsString::from_vec(path).into(),
        group: peer.gid(),
        pid: peer.pid().unwrap_or_default(),
    })
}
