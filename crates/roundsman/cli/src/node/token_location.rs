//! Tells the CLI on this machine which file has the node's token. `client/local_token.rs` asks.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Duration;
use service::access::generated_token::TOKEN_FILE;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, UnixListener};

use crate::client::local_token::location::socket_name;

/// The pause after a failed accept, which usually lacks a file descriptor.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Starts to answer on the Unix socket that belongs to `api`.
pub(super) fn start(api: &TcpListener, handle: &Arc<NodeHandle>, data_dir: PathBuf) {
    match bind(api) {
        Ok(listener) => drop(tokio::spawn(serve(listener, Arc::clone(handle), data_dir))),
        Err(error) => tracing::warn!(event = "token_socket_unavailable", %error,
            "cannot open a Unix socket, so the CLI cannot find this node's token; run it with --token-file"
        ),
    }
}

fn bind(api: &TcpListener) -> io::Result<UnixListener> {
    UnixListener::bind(socket_name(rustix::fs::fstat(api)?.st_ino))
}

async fn serve(listener: UnixListener, handle: Arc<NodeHandle>, data_dir: PathBuf) {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        };
        if let Some(path) = token_file(&handle, &data_dir) {
            // A path fits into the socket's buffer, so no client can block this.
            drop(stream.write_all(path.as_os_str().as_bytes()).await);
        }
    }
}

fn token_file(handle: &NodeHandle, data_dir: &Path) -> Option<PathBuf> {
    let path = if handle.settings().allows_generated_token() {
        data_dir.join(TOKEN_FILE)
    } else {
        handle.token_file()?
    };
    std::path::absolute(path).ok()
}
