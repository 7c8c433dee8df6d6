//! One node's memory of months as the world drives it. Does not know who owns what.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Time, Wall, Way};
use health::history::{History, Input, Output};
use world::{Effect, Host, Node};

/// 2026-01-01, in the middle of a week of ours.
pub(super) const BEGIN: i64 = 1_767_225_600_000;

pub(super) struct Keeper(pub(super) History);

pub(super) fn host(node: usize) -> Host {
    Host(u32::try_from(node).expect("a few nodes"))
}

/// A node is named by its address, so that an answer finds its way back.
pub(super) fn node_name(host: Host) -> Arc<str> {
    host.address(0).to_string().into()
}

pub(super) const fn wall(now: Time) -> Wall {
    Wall(BEGIN + (now.0 / 1_000).cast_signed())
}

impl Node for Keeper {
    type Call = Input;
    type Observation = Output;

    fn received(&mut self, now: Time, from: SocketAddr, _: Way, bytes: Vec<u8>) {
        self.call(now, Input::Heard(from.to_string().into(), bytes));
    }

    fn call(&mut self, now: Time, input: Input) {
        self.0.handle(now, wall(now), input);
    }

    fn tick(&mut self, now: Time) {
        self.call(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn poll(&mut self) -> Option<Effect<Output>> {
        self.0.poll().map(Effect::Report)
    }
}
