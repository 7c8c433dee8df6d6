//! Adapts one node's history to the [`Node`] interface. The cluster decides target ownership.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Time, Wall, Way};
use history::{History, Input, Output, TargetHistory};
use world::{Effect, Host, Node};

/// 2026-01-01, which is in the middle of one of the history's weekly periods.
const BEGIN: i64 = 1_767_225_600_000;

pub(super) struct HistoryNode {
    pub(super) history: History,
    /// How far its wall clock is ahead.
    pub(super) skew_ms: i64,
}

pub(super) fn host(node: usize) -> Host {
    Host(u32::try_from(node).expect("a few nodes"))
}

/// A node is named by its address, so that responses can be routed by name.
pub(super) fn node_name(node: usize) -> Arc<str> {
    host(node).address(0).to_string().into()
}

pub(super) const fn wall(now: Time) -> Wall {
    Wall(BEGIN + (now.0 / 1_000).cast_signed())
}

impl Node for HistoryNode {
    type Call = Input;
    type Observation = Vec<TargetHistory>;

    fn received(&mut self, now: Time, from: SocketAddr, _: Way, bytes: Vec<u8>) {
        self.call(now, Input::Received(from.to_string().into(), bytes));
    }

    fn call(&mut self, now: Time, input: Input) {
        self.history
            .handle(now, Wall(wall(now).0 + self.skew_ms), input);
    }

    fn tick(&mut self, now: Time) {
        self.call(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.history.deadline()
    }

    fn poll(&mut self) -> Option<Effect<Vec<TargetHistory>>> {
        Some(match self.history.poll()? {
            Output::Send(to, bytes) => Effect::Send(
                to.parse().expect("nodes are named by their addresses"),
                Way::Datagram,
                bytes,
            ),
            Output::Response(_, histories, _) => Effect::Report(histories),
        })
    }
}
