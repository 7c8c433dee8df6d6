//! How members find together the first time, and how one joins later.
//!
//! Two logs where one was wanted would each have a majority. So a log is begun only when everybody named has
//! answered, belongs to none yet, and names the same members; everything else joins what exists.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use openraft::BasicNode;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::member::Node;
use super::wire::{self, Greeting, Request, Response};

const AGAIN: Duration = Duration::from_millis(300);
/// How often what is waited for is said.
const SAY_EVERY: u32 = 17;

/// Whom a member met at its first round of greetings.
struct Round {
    listens: SocketAddr,
    /// This member's address as others know it.
    own: String,
    met: BTreeMap<String, Greeting>,
    missing: Vec<String>,
}

/// Goes on until this member belongs to a log under its present address.
pub(super) async fn form(node: Arc<Node>, listens: SocketAddr, join: Vec<String>) {
    let mut rounds: u32 = 0;
    loop {
        let round = greet_all(&node, listens, &join).await;
        let waits = match step(&node, &round).await {
            Ok(()) => return,
            Err(waits) => waits,
        };
        if rounds % SAY_EVERY == 1 {
            warn!("{waits}");
        }
        rounds += 1;
        sleep(AGAIN).await;
    }
}

async fn greet_all(node: &Node, listens: SocketAddr, join: &[String]) -> Round {
    let mut round = Round {
        listens,
        own: listens.to_string(),
        met: BTreeMap::new(),
        missing: Vec::new(),
    };
    for address in join {
        match ask(address, &Request::Greet).await {
            Ok(Response::Greeted(greeting)) if greeting.id == node.id => {
                round.own.clone_from(address)
            }
            Ok(Response::Greeted(greeting)) => {
                round.met.insert(address.clone(), greeting);
            }
            Ok(other) => round.missing.push(format!("{address} ({other:?})")),
            Err(error) => round.missing.push(format!("{address} ({error})")),
        }
    }
    let mut wanted: Vec<String> = join.iter().cloned().chain([round.own.clone()]).collect();
    wanted.sort();
    wanted.dedup();
    node.wanted.send_replace(wanted);
    round
}

/// One try; the error says what is waited for.
async fn step(node: &Node, round: &Round) -> Result<(), String> {
    if round.own == round.listens.to_string() && round.listens.ip().is_unspecified() {
        return Err(format!(
            "none of the addresses to join is this member's own, and others can't reach it at {}; add the one that they can",
            round.own
        ));
    }
    if node.is_formed().await {
        return return_to(node, round).await;
    }
    if let Some((address, _)) = round.met.iter().find(|(_, greeting)| greeting.formed) {
        return join(node, address.clone(), &round.own).await;
    }
    if !round.missing.is_empty() {
        return Err(format!(
            "waiting for {} to form the log",
            round.missing.join(", ")
        ));
    }
    let wanted = node.wanted.borrow().clone();
    if let Some((address, other)) = round
        .met
        .iter()
        .find(|(_, greeting)| greeting.wanted != wanted)
    {
        return Err(format!(
            "{address} was told to form a log of {}, this member one of {}; start all first members with the same addresses",
            other.wanted.join(","),
            wanted.join(",")
        ));
    }
    let others = round
        .met
        .iter()
        .map(|(address, greeting)| (greeting.id, BasicNode::new(address)));
    let members: BTreeMap<u64, BasicNode> = others
        .chain([(node.id, BasicNode::new(&round.own))])
        .collect();
    // All of them do this with the same members. Whoever comes late belongs to the log already.
    if let Err(error) = node.raft.initialize(members).await {
        return Err(format!("the log is being formed: {error}"));
    }
    info!(members = wanted.join(","), "formed a log");
    Ok(())
}

/// After a restart: the others must know where this member is now.
async fn return_to(node: &Node, round: &Round) -> Result<(), String> {
    let membership = node
        .raft
        .metrics()
        .borrow()
        .membership_config
        .membership()
        .clone();
    let met = round
        .met
        .iter()
        .map(|(address, greeting)| (greeting.id, address.clone()));
    let moved = met.filter_map(|(id, found)| {
        let logged = membership.get_node(&id)?.addr.clone();
        Some(((id, logged), found))
    });
    node.peers.moved.send_replace(moved.collect());
    let known = membership.get_node(&node.id);
    if known.is_some_and(|own| own.addr == round.own) {
        return Ok(());
    }
    // It may lead itself, and any of the others may be down or elsewhere.
    let logged = membership.nodes().filter(|(id, _)| **id != node.id);
    let logged = logged.map(|(id, other)| node.peers.address(*id, &other.addr));
    let mut others: Vec<String> = logged.chain(round.met.keys().cloned()).collect();
    let mut joined = join(node, round.own.clone(), &round.own).await;
    while joined.is_err()
        && let Some(other) = others.pop()
    {
        joined = join(node, other, &round.own).await;
    }
    joined
}

async fn join(node: &Node, first: String, own: &str) -> Result<(), String> {
    let request = Request::Join {
        id: node.id,
        address: own.to_owned(),
    };
    let mut address = first;
    for _ in 0..3 {
        match ask(&address, &request).await {
            Ok(Response::Joined) => {
                info!(through = address, "joined a log");
                return Ok(());
            }
            Ok(Response::Elsewhere(Some(leader))) => address = leader,
            Ok(Response::Elsewhere(None)) => {
                return Err(format!("waiting for the log of {address} to have a leader"));
            }
            Ok(Response::Failed(why)) => {
                return Err(format!("{address} did not let this member join: {why}"));
            }
            Ok(other) => return Err(format!("{address} answered {other:?}")),
            Err(error) => return Err(format!("can't join at {address}: {error}")),
        }
    }
    Err(format!(
        "waiting for the log of {address} to have one leader"
    ))
}

async fn ask(address: &str, request: &Request) -> std::io::Result<Response> {
    let asked = async { wire::ask(&mut wire::connect(address).await?, request).await };
    timeout(Duration::from_secs(15), asked).await?
}
