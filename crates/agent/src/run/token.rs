//! The token that a node generates if its config has none, and the link that signs in with it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use axum::http::HeaderMap;
use base::Duration;
use config_reader::Secret;

use crate::handle::NodeHandle;
use crate::telemetry::liveness::Liveness;
use crate::web::api::access::links::{self, Kind};
use crate::web::api::access::tokens::{Tokens, fresh_secret};

/// The name of the file in the data directory that has the generated token.
pub const TOKEN_FILE: &str = "token";

/// Reads the token, or creates it. The store must be open, because its lock also covers this file.
pub(super) fn load_or_create(data_dir: &Path) -> Secret {
    let (path, fresh) = (data_dir.join(TOKEN_FILE), fresh_secret());
    let result = match read(&path) {
        Ok(token) => return token,
        Err(error) if error.kind() == ErrorKind::NotFound => write(data_dir, &fresh),
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        tracing::warn!(event = "token_file_unusable", path = %path.display(), %error,
            "cannot use the token file, so the CLI has no token; repair or delete the file, and restart the node"
        );
    }
    fresh
}

fn read(path: &Path) -> io::Result<Secret> {
    let text = fs::read_to_string(path)?;
    let token = text.trim();
    match !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic()) {
        true => Ok(Secret::new(token)),
        false => Err(io::Error::other("expected one word of printable ASCII")),
    }
}

fn write(data_dir: &Path, token: &Secret) -> io::Result<()> {
    let path = data_dir.join(TOKEN_FILE);
    let new = path.with_extension("new");
    // A file that is left over would keep its mode.
    drop(fs::remove_file(&new));
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)?;
    writeln!(file, "{}", token.expose())?;
    file.sync_all()?;
    fs::rename(&new, &path)?;
    File::open(data_dir)?.sync_all()
}

/// Logs a sign-in link once the node serves pages.
pub(super) async fn announce(handle: Arc<NodeHandle>) {
    while matches!(handle.liveness(), Liveness::Loading(..)) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let tokens = Tokens::of(&handle);
    let Some(token) = tokens.unnamed().filter(|_| !tokens.settings.has_tokens()) else {
        return;
    };
    let url = links::issue(&handle, &token, Kind::SignIn, &HeaderMap::new()).url;
    // The message is named so that it comes last, and the link has a line of its own.
    tracing::info!(
        event = "sign_in_link",
        message = %format_args!(
            "open this link within an hour to sign in, or get a new one with `roundsman sign-in`:\n\n    {url}\n"
        )
    );
}
