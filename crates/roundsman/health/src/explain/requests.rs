//! Fetches a target's [`OwnerStats`] from its owner, for a reader on any node.
//!
//! The agent holds the recent results, and answers [`Effect::Wanted`] with `Input::RecentResults`. The owner
//! keeps no state per request, and the statistics influence no decision.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time};

use super::{Missing, OwnerStats};
use crate::cluster::{Cluster, Request, Section, StatsRequest, StatsResponse};
use crate::context::Context;

const TIMEOUT: Duration = Duration::from_millis(500);
/// How soon a request is repeated, because a datagram may be lost.
const RETRY_AFTER: Duration = Duration::from_millis(120);
const WAITING_MAX: usize = 1_024;
/// The most requests from peers that are served in a second.
const SERVED_MAX: u32 = 2_000;

#[derive(Debug)]
pub(crate) enum Effect {
    /// Supply a target's recent results.
    Wanted(StatsQuery),
    Response(Request, Result<Box<OwnerStats>, Missing>),
}

#[derive(Debug, Default)]
pub(crate) struct StatsRequests {
    waiting: BTreeMap<u64, Waiting>,
    last_number: u64,
    /// The number of peers' requests in the current one-second window, and the window's start.
    served: (u32, Time),
}

#[derive(Debug)]
struct Waiting {
    request: Request,
    target: Arc<str>,
    owner: NodeId,
    retry_at: Time,
    until: Time,
}

impl Waiting {
    fn send(&self, number: u64, cluster: &mut Cluster) {
        let target = Arc::clone(&self.target);
        cluster.send_section(
            self.owner,
            &Section::StatsRequest(StatsRequest { number, target }),
        );
    }
}

impl StatsRequests {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.waiting
            .values()
            .map(|it| it.retry_at.min(it.until))
            .min()
    }

    #[cfg(test)]
    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.waiting.keys().copied().collect()
    }

    pub(crate) fn request(
        &mut self,
        cx: &mut Context<'_>,
        request: Request,
        target: Arc<str>,
    ) -> Option<Effect> {
        let missing = match cx.known(&target).map(|entry| entry.slot) {
            None => Missing::NoTarget,
            Some(slot) if cx.owns(slot) => {
                let requester = Requester::Here(request);
                return Some(Effect::Wanted(StatsQuery { slot, requester }));
            }
            Some(slot) => self.forward(cx, request, slot, target).err()?,
        };
        Some(Effect::Response(request, Err(missing)))
    }

    fn forward(
        &mut self,
        cx: &mut Context<'_>,
        request: Request,
        slot: Slot,
        target: Arc<str>,
    ) -> Result<(), Missing> {
        let cluster = &mut *cx.cluster;
        let name = cluster
            .ownership
            .owners(slot)
            .next()
            .map(|it| Arc::clone(&it.name));
        let name = name.ok_or(Missing::Unowned)?;
        let owner = cluster.members().living(&name).ok_or(Missing::Unowned)?;
        if owner == cluster.members().me {
            return Err(Missing::Disowned(name));
        }

        if self.waiting.len() >= WAITING_MAX {
            cluster.dropped.stats_queries += 1;
            return Err(Missing::TooMany);
        }

        if self.last_number == 0 {
            // Start at a random number, so that a late response from before a restart matches no request.
            self.last_number = cluster.draw() >> 1;
        }
        self.last_number += 1;

        let waiting = Waiting {
            request,
            target,
            owner,
            retry_at: cx.now + RETRY_AFTER,
            until: cx.now + TIMEOUT,
        };
        waiting.send(self.last_number, cluster);
        self.waiting.insert(self.last_number, waiting);
        Ok(())
    }

    pub(crate) fn retry(&mut self, cx: &mut Context<'_>) -> Vec<Effect> {
        let now = cx.now;
        let late = self.waiting.extract_if(.., |_, it| it.until <= now);
        let silent = |it: &Waiting| Missing::Silent(cx.members().name_of(it.owner));
        let failed =
            Vec::from_iter(late.map(|(_, it)| Effect::Response(it.request, Err(silent(&it)))));
        for (number, waiting) in self.waiting.iter_mut().filter(|(_, it)| it.retry_at <= now) {
            waiting.retry_at = now + RETRY_AFTER;
            waiting.send(*number, cx.cluster);
        }
        failed
    }

    pub(crate) fn serve(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        request: &StatsRequest,
    ) -> Option<Effect> {
        if cx.now.since(self.served.1) >= Duration::from_secs(1) {
            self.served = (0, cx.now);
        }
        self.served.0 += 1;
        if self.served.0 > SERVED_MAX {
            cx.cluster.dropped.stats_queries += 1;
            return None;
        }
        let slot = cx.known(&request.target).map(|entry| entry.slot);
        let Some(slot) = slot.filter(|slot| cx.owns(*slot)) else {
            respond(cx, from, request.number, None);
            return None;
        };
        let requester = Requester::There(from, request.number);
        Some(Effect::Wanted(StatsQuery { slot, requester }))
    }

    /// Handles a peer's response, which is empty if the peer does not own the target.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: &StatsResponse,
    ) -> Option<Effect> {
        let waiting = self
            .waiting
            .get(&response.number)
            .filter(|it| it.owner == from);
        let stats = response
            .owner_stats
            .as_deref()
            .map(|it| OwnerStats::decode(it, cx.now));
        let (Some(&Waiting { request, .. }), Ok(stats)) = (waiting, stats.transpose()) else {
            cx.cluster.dropped.all_stats += 1;
            return None;
        };

        self.waiting.remove(&response.number);
        let disowned = || Missing::Disowned(cx.members().name_of(from));
        Some(Effect::Response(
            request,
            stats.map(Box::new).ok_or_else(disowned),
        ))
    }
}

/// Responds to a request with a target's statistics, which are `None` if the target is gone.
pub(crate) fn complete(
    cx: &mut Context<'_>,
    query: StatsQuery,
    stats: Option<OwnerStats>,
) -> Option<Effect> {
    match query.requester {
        Requester::Here(request) => Some(Effect::Response(
            request,
            stats.map(Box::new).ok_or(Missing::NoTarget),
        )),
        Requester::There(from, number) => {
            respond(cx, from, number, stats);
            None
        }
    }
}

fn respond(cx: &mut Context<'_>, to: NodeId, number: u64, stats: Option<OwnerStats>) {
    let owner_stats = stats.map(|it| it.encode(cx.now));
    cx.cluster.send_any_size(
        to,
        &Section::StatsResponse(StatsResponse {
            number,
            owner_stats,
        }),
    );
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatsQuery {
    pub(crate) slot: Slot,
    pub(crate) requester: Requester,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// An API client of this node.
    Here(Request),
    /// Another node, with its request number.
    There(NodeId, u64),
}
