//! Resolves `cluster.listen` and `cluster.advertise` at startup, and follows changes of the
//! advertised name.

use std::net::SocketAddr;
use std::sync::mpsc::{SyncSender, channel};
use std::time::{Duration, Instant};

use agent::driver::Message;
use tokio::sync::watch;
use transport::{Address, OwnAddress, choose_advertised, choose_listen, detect_advertised};

use super::RunError;

/// How long startup waits for a name: a container's record may appear after the container starts.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// How long the detection of the advertised address waits for lookups.
const DETECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between lookups of the advertised name.
const FOLLOW_EVERY: Duration = Duration::from_secs(5);

/// The address to bind. Blocks while a name does not resolve.
pub(super) fn listen(name: &Address) -> Result<SocketAddr, RunError> {
    match name.literal() {
        Some(address) => Ok(address),
        None => wait_for("cluster.listen", name, choose_listen),
    }
}

/// The address to advertise for a port that is bound to `listen`. Blocks while a name does not
/// resolve.
pub(super) fn advertised(
    cluster: &config::Cluster,
    listen: SocketAddr,
) -> Result<SocketAddr, RunError> {
    if let Some(name) = &cluster.advertise {
        let choose = |found: &[SocketAddr]| choose_advertised((name, found), listen, None);
        return wait_for("cluster.advertise", name, choose);
    }
    if !listen.ip().is_unspecified() {
        return Ok(listen);
    }
    let deadline = Instant::now() + DETECT_TIMEOUT;
    let host = Address::parse_advertised(&config::host_name());
    let host = look_up_all(host.into_iter(), deadline);
    let join = look_up_all(cluster.join.iter().cloned(), deadline);
    detect_advertised(listen, &join(), &host()).ok_or(RunError::NoAddress(listen))
}

/// Starts the lookups, and returns a function that collects the results up to `deadline`.
fn look_up_all(
    names: impl Iterator<Item = Address>,
    deadline: Instant,
) -> impl FnOnce() -> Vec<SocketAddr> {
    let start = |name: Address| {
        let (sender, receiver) = channel();
        // A thread that cannot start counts as a failed lookup.
        drop(std::thread::Builder::new().spawn(move || sender.send(name.resolve())));
        receiver
    };
    let lookups: Vec<_> = names.map(start).collect();
    move || {
        let left = || deadline.saturating_duration_since(Instant::now());
        let results = lookups.iter().map(|lookup| lookup.recv_timeout(left()));
        results.flatten().flatten().flatten().collect()
    }
}

fn wait_for(
    key: &'static str,
    name: &Address,
    choose: impl Fn(&[SocketAddr]) -> Result<SocketAddr, String>,
) -> Result<SocketAddr, RunError> {
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    let mut is_logged = false;
    loop {
        let error = match name.resolve().and_then(|found| choose(&found)) {
            Ok(address) => return Ok(address),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            let name = name.clone();
            return Err(RunError::Unresolved { key, name, error });
        }
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(event = "own_address_unresolved", key, %name, error,
                "cannot resolve this node's address; startup waits for up to {} s",
                RESOLVE_TIMEOUT.as_secs()
            );
        }
        std::thread::sleep(RETRY_EVERY);
    }
}

/// Advertises the new address whenever the record of `name` changes. The record that was found at
/// startup may be a cached one from before the restart.
pub(super) async fn follow(
    name: Address,
    own: watch::Sender<OwnAddress>,
    queue: SyncSender<Message>,
) {
    loop {
        tokio::time::sleep(FOLLOW_EVERY).await;
        let name = name.clone();
        let OwnAddress { listen, advertised } = *own.borrow();
        let lookup = move || choose_advertised((&name, &name.resolve()?), listen, Some(advertised));
        // A failed lookup keeps the address.
        if let Ok(Ok(address)) = tokio::task::spawn_blocking(lookup).await
            && address != advertised
            && queue.try_send(Message::Moved(address)).is_ok()
        {
            own.send_modify(|own| own.advertised = address);
            tracing::info!(event = "advertised_address_changed", from = %advertised, to = %address,
                "cluster.advertise resolves to a new address"
            );
        }
    }
}
