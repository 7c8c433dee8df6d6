//! The token that a node generates if its config has no API token, and the link that signs in with it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::telemetry::liveness::Liveness;
use base::Duration;
use config_reader::Secret;
use health::MemberState;
use tokio::time::Instant;

use super::credentials;
use super::links;
use super::named::{for_browsers, owner};
use super::tokens::Tokens;
use crate::random::fresh_secret;

/// The name of the file in the data directory that has the generated token.
pub const TOKEN_FILE: &str = "token";

/// A member that finds no peer becomes ready well within this time. One that loses its peers during
/// its first sync never does.
const READY_WITHIN: Duration = Duration::from_secs(15);
/// The time that a member has to create the token `owner` before the next one tries. It covers a commit on
/// each of two slow disks.
const TURN: Duration = Duration::from_secs(6);
/// How long the first node of a cluster delays its link, so that the link works on the other nodes too.
const FIRST_PEER: Duration = Duration::from_secs(30);

/// How often a member compares its declaration with its config.
const DECLARE_EVERY: Duration = Duration::from_millis(500);
/// How long a member must lack an administrator before it warns. A peer's declaration follows the peer.
const WARN_AFTER: Duration = Duration::from_secs(2);

fn is_missing(handle: &NodeHandle) -> bool {
    handle.generated_token().is_none() && handle.settings().allows_generated_token()
}

/// Reads the token, or creates it. The store must be open, because its lock also covers this file.
fn load_or_create(data_dir: &Path) -> Secret {
    let path = data_dir.join(TOKEN_FILE);
    let fresh = fresh_secret();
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
    if !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic()) {
        Ok(Secret::new(token))
    } else {
        Err(io::Error::other("expected one word of printable ASCII"))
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

/// Loads the token, ends the wait of a member's tokens once it is ready, and then logs how to sign in. Also keeps
/// the member's declaration of its credentials up to date, and warns about missing write access.
pub fn start(runtime: &tokio::runtime::Handle, handle: &Arc<NodeHandle>, data_dir: &Path) {
    if is_missing(handle) {
        handle.init_generated_token(|| load_or_create(data_dir));
    }
    runtime.spawn(watch_write_access(Arc::clone(handle), data_dir.to_owned()));
    runtime.spawn(keep_declared(Arc::clone(handle)));
    let handle = Arc::clone(handle);
    runtime.spawn(async move {
        until(|| !matches!(handle.liveness(), Liveness::Loading(..))).await;
        wait(READY_WITHIN, || handle.is_ready()).await;
        handle.set_awaits_peers(false);
        // A log that is kept or collected has more readers than the node has administrators.
        announce(&handle, io::stderr().is_terminal()).await;
    });
}

async fn keep_declared(handle: Arc<NodeHandle>) {
    until(|| !matches!(handle.liveness(), Liveness::Loading(..))).await;
    loop {
        credentials::reconcile(&handle).await;
        tokio::time::sleep(DECLARE_EVERY).await;
    }
}

/// Loads the token once a reload allows it, and warns whenever the node is left without an administrator.
async fn watch_write_access(handle: Arc<NodeHandle>, data_dir: PathBuf) {
    until(|| !matches!(handle.liveness(), Liveness::Loading(..))).await;
    until(|| !handle.awaits_peers()).await;

    let mut logged = None;
    let mut last_access = Instant::now();
    loop {
        if is_missing(&handle) {
            let data_dir = data_dir.clone();
            if let Ok(token) = tokio::task::spawn_blocking(move || load_or_create(&data_dir)).await
            {
                handle.init_generated_token(|| token);
            }
        }

        let tokens = Tokens::of(&handle);
        let warning = config::no_admin_warning(
            &Vec::from_iter(tokens.all()),
            tokens.settings.oidc.as_deref(),
        );
        let why = credentials::why_disabled(&handle, &handle.items());
        if let (Some(warning), Some(why)) = (warning, why) {
            let is_certain =
                !tokens.settings.allows_generated_token() || last_access.elapsed() >= WARN_AFTER;
            if is_certain && logged.as_ref() != Some(&warning) {
                tracing::warn!(event = "no_admin_credential", why, "{warning}");
                logged = Some(warning);
            }
        } else {
            logged = None;
            last_access = Instant::now();
        }

        tokio::time::sleep(DECLARE_EVERY).await;
    }
}

async fn until(is_done: impl Fn() -> bool) {
    while !is_done() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn wait(limit: Duration, is_done: impl Fn() -> bool) {
    let _ = tokio::time::timeout(limit, until(is_done)).await;
}

/// Members that start together take turns, because a second `owner` would void the first one's links.
async fn wait_for_turn(handle: &NodeHandle) {
    let exists = || owner(handle).is_some();
    let rank = handle.view().cluster_view().map_or(0, |cluster| {
        let members = cluster.members.iter();
        let earlier = members.filter(|it| it.state == MemberState::Alive && it.name < cluster.me);
        earlier.take(3).count()
    });
    for _ in 0..rank {
        wait(TURN, exists).await;
    }
}

fn has_peer(handle: &NodeHandle) -> bool {
    let view = handle.view();
    view.cluster_view().is_some_and(|cluster| {
        let mut members = cluster.members.iter();
        members.any(|it| it.state == MemberState::Alive && it.name != cluster.me)
    })
}

async fn announce(handle: &NodeHandle, is_on_terminal: bool) {
    if handle.generated_token().is_none() {
        return;
    }

    let are_configured = || credentials::are_configured(handle, &handle.items());
    // A node that is alone may join a cluster later, and its `owner` could end that cluster's sessions.
    if is_on_terminal && !are_configured() && handle.view().cluster_view().is_some() {
        wait(FIRST_PEER, || owner(handle).is_some() || has_peer(handle)).await;
    }

    let generated = || {
        let tokens = Tokens::of(handle);
        tokens.unnamed().filter(|it| {
            tokens.is_generated(it) && (are_configured() || credentials::allow_owner(handle))
        })
    };
    // The declaration of a peer may arrive just after the peer itself.
    wait(READY_WITHIN, || generated().is_some()).await;
    let Some(token) = generated() else {
        return tracing::info!(
            event = "generated_token_disabled",
            remedy = handle.config_source().instructions(true),
            "the generated token is disabled, because a member has an API token in its config; \
             configure the cluster's credentials on this node too"
        );
    };

    if !is_on_terminal || are_configured() {
        return tracing::info!(
            event = "sign_in_hint",
            "to sign in, run `roundsman sign-in` on this machine"
        );
    }

    let token = if has_peer(handle) {
        wait_for_turn(handle).await;
        for_browsers(handle, token).await
    } else {
        owner(handle).unwrap_or(token)
    };
    let url = links::issue(handle, &token, None).url;
    // The message is named so that it comes last, and the link has a line of its own.
    tracing::info!(
        event = "sign_in_link",
        message = %format_args!(
            "open this link within an hour to sign in, or get a new one with `roundsman sign-in`:\n\n    {url}\n"
        )
    );
}
