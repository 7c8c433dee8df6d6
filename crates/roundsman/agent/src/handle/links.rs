//! The links between the nodes, as the API, the metrics and the web UI show them.
//!
//! A node knows only its own links. For the page of nodes, it requests those of its peers and caches
//! them. The messages travel like those of [`super::latency`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Time};
use health::MemberState;
use health::{ClusterView, MemberView};
use tokio::sync::Notify;
use transport::Route;

use super::latency::TIMEOUT;
use crate::handle::NodeHandle;

const REQUEST: u64 = 0x7b;
/// For each member: its name, an index into [`TRANSPORTS`] plus one or 0 if it is unreachable, the
/// relay's name, and the round-trip time in microseconds plus one or 0.
const RESPONSE: u64 = 0x7a;
const TRANSPORTS: [&str; 3] = ["udp", "tcp", "relay"];
/// The size at which a response is split, so that each part fits in a datagram.
const MESSAGE_BYTES: usize = 800;
/// The shortest time between two rounds of requests.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a peer's report is shown. This outlasts one lost response to an open page.
const MAX_AGE: Duration = Duration::from_secs(12);

/// How one member reaches another.
#[derive(Clone, Debug)]
pub struct MemberLink {
    pub transport: &'static str,
    /// The name of the relay, or its address if no live member has that address.
    pub via: Option<String>,
    /// The round-trip time, if it has been measured.
    pub rtt: Option<Duration>,
}

impl MemberLink {
    /// This node's link. `None` for itself, for a member that is not live, and while no route is known.
    pub fn of(
        handle: &NodeHandle,
        cluster_view: &ClusterView,
        member_view: &MemberView,
    ) -> Option<Self> {
        if member_view.name == cluster_view.me || !is_live(member_view) {
            return None;
        }

        let link = handle.meters().traffic.link(member_view.address)?;
        let via = match link.route {
            Route::Relay(address) => {
                let mut members = cluster_view.members.iter();
                let relay = members
                    .find(|member_view| member_view.address == address && is_live(member_view));
                Some(relay.map_or_else(
                    || address.to_string(),
                    |member_view| member_view.name.to_string(),
                ))
            }
            Route::Udp | Route::Tcp => None,
        };
        Some(Self {
            transport: link.route.name(),
            via,
            rtt: link.rtt,
        })
    }
}

fn is_live(member_view: &MemberView) -> bool {
    matches!(member_view.state, MemberState::Alive | MemberState::Suspect)
}

/// What one node reports about another.
#[derive(Clone, Debug)]
pub enum Reach {
    Link(MemberLink),
    /// The node considers the other one dead.
    Unreachable,
}

/// The names of the reporting node and of the node that it reports on.
pub type Pair = (Arc<str>, Arc<str>);

#[derive(Debug, Default)]
pub(crate) struct PeerLinks {
    cache: Mutex<Cache>,
    updated: Notify,
}

#[derive(Debug, Default)]
struct Cache {
    requested: Option<Time>,
    /// The peers that have not responded to the last request.
    awaited: Vec<Arc<str>>,
    reports: HashMap<Pair, (Time, Reach)>,
}

impl PeerLinks {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn own<'a>(
    handle: &'a NodeHandle,
    cluster: &'a ClusterView,
) -> impl Iterator<Item = (&'a Arc<str>, Reach)> {
    cluster.members.iter().filter_map(|member| {
        let reach = match member.state {
            MemberState::Dead => Reach::Unreachable,
            _ => Reach::Link(MemberLink::of(handle, cluster, member)?),
        };
        Some((&member.name, reach))
    })
}

/// The reports of all nodes. A pair is missing if its link is unknown.
pub async fn all(handle: &NodeHandle, cluster: &ClusterView) -> HashMap<Pair, Reach> {
    let links = &handle.peer_links;
    if request(handle, cluster) {
        let responses = async {
            loop {
                let updated = links.updated.notified();
                if links.lock().awaited.is_empty() {
                    return;
                }
                updated.await;
            }
        };
        let _ = tokio::time::timeout(TIMEOUT, responses).await;
    }
    let mut cache = links.lock();
    let now = handle.clock().now();
    cache.reports.retain(|_, (at, _)| now.since(*at) < MAX_AGE);
    let reports = cache.reports.iter();
    let reports = reports.map(|(pair, (_, reach))| (pair.clone(), reach.clone()));
    let own = own(handle, cluster);
    let own = own.map(|(to, reach)| ((Arc::clone(&cluster.me), Arc::clone(to)), reach));
    reports.chain(own).collect()
}

/// Returns `false` if the last round of requests is recent.
fn request(handle: &NodeHandle, cluster: &ClusterView) -> bool {
    let mut cache = handle.peer_links.lock();
    let now = handle.clock().now();
    if cache.requested.is_some_and(|at| now.since(at) < INTERVAL) {
        return false;
    }
    let peers = cluster.members.iter();
    let peers = peers.filter(|it| is_live(it) && it.name != cluster.me);
    cache.awaited = peers.map(|it| Arc::clone(&it.name)).collect();
    cache.requested = Some(now);
    for peer in &cache.awaited {
        handle.post(Arc::clone(peer), message(REQUEST, Writer::new()));
    }
    true
}

fn message(tag: u64, content: Writer) -> Vec<u8> {
    let mut w = Writer::new();
    w.field_bytes(tag, &content.finish());
    w.finish()
}

/// Handles a message from another node. Returns `false` if it is not about links.
pub(crate) fn receive(handle: &NodeHandle, from: &Arc<str>, bytes: &[u8]) -> bool {
    let Ok(Some((tag @ (REQUEST | RESPONSE), content))) = Reader::new(bytes).field() else {
        return false;
    };
    let view = handle.view();
    match view.cluster_view() {
        Some(cluster) if tag == REQUEST => respond(handle, cluster, from),
        // The links in the rest of a malformed response stay unknown.
        Some(cluster) => store(handle, cluster, from, content).unwrap_or_default(),
        None => {}
    }
    true
}

fn respond(handle: &NodeHandle, cluster: &ClusterView, to: &Arc<str>) {
    let mut w = Writer::new();
    for (name, reach) in own(handle, cluster) {
        if w.len() > MESSAGE_BYTES {
            let full = std::mem::replace(&mut w, Writer::new());
            handle.post(Arc::clone(to), message(RESPONSE, full));
        }
        let (transport, via, rtt) = match reach {
            Reach::Link(link) => (link.transport, link.via, link.rtt),
            Reach::Unreachable => ("", None, None),
        };
        let index = TRANSPORTS.iter().position(|it| *it == transport);
        w.bytes(name.as_bytes());
        w.number(index.map_or(0, |index| index as u64 + 1));
        w.bytes(via.unwrap_or_default().as_bytes());
        w.number(rtt.map_or(0, |rtt| rtt.as_micros() as u64 + 1));
    }
    handle.post(Arc::clone(to), message(RESPONSE, w));
}

fn store(
    handle: &NodeHandle,
    cluster: &ClusterView,
    from: &Arc<str>,
    mut r: Reader<'_>,
) -> Result<(), DecodeError> {
    let mut cache = handle.peer_links.lock();
    let now = handle.clock().now();
    while !r.is_empty() {
        let name = r.text()?;
        let transport = r.number()?;
        let via = r.text()?;
        let rtt = r.number()?;

        let index = transport.checked_sub(1);
        let reach = match index.map(|index| TRANSPORTS.get(index as usize)) {
            None => Reach::Unreachable,
            Some(Some(transport)) => Reach::Link(MemberLink {
                transport,
                via: (!via.is_empty()).then(|| via.to_owned()),
                rtt: rtt.checked_sub(1).map(Duration::from_micros),
            }),
            // A transport of a later release.
            Some(None) => continue,
        };

        // Only the names of members are kept, which bounds the cache.
        if let Ok(at) = cluster.members.binary_search_by(|it| (*it.name).cmp(name)) {
            let pair = (Arc::clone(from), Arc::clone(&cluster.members[at].name));
            cache.reports.insert(pair, (now, reach));
        }
    }

    cache.awaited.retain(|peer| peer != from);
    handle.peer_links.updated.notify_waiters();
    Ok(())
}
