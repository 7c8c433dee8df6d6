//! Connects a node to the network through its [`links::Router`], and counts its traffic.

use std::net::SocketAddr;

use base::{Duration, Way};
use links::{Input, Output};
use world::Bytes;

use super::Cluster;
use super::network::Packet;
use super::process::Message;
use crate::record::Exit;

/// The prefix of the test messages that a scenario's `ping` step sends between nodes. It is followed by an
/// index in [`PINGS`] and the number of seconds since the step began.
const PING: &[u8] = b"test message";
/// The test messages of a `ping` step, each as (datagram or stream, length in bytes).
const PINGS: [(Way, usize); 3] = [
    (Way::Datagram, 40),
    (Way::Datagram, 1_300),
    (Way::Stream, 5_000),
];

/// A packet that takes longer than this is recorded in `NodeRecord::late_arrivals`.
const LATE: Duration = Duration::from_millis(50);

const fn count(total: &mut Bytes, way: Way, len: usize) {
    let (messages, bytes) = match way {
        Way::Datagram => (&mut total.datagrams, &mut total.datagram_bytes),
        Way::Stream => (&mut total.streams, &mut total.stream_bytes),
    };
    *messages += 1;
    *bytes += len as u64;
}

impl Cluster {
    /// Sends a node's message to a peer, and counts it as traffic.
    pub(super) fn transmit(&mut self, node: usize, to: SocketAddr, way: Way, bytes: Vec<u8>) {
        let record = &mut self.record.nodes[node];
        count(&mut record.sent, way, bytes.len());
        for (kind, len) in health::packet::contents(&bytes) {
            *record.sent_by_kind.entry(kind).or_default() += len as u64;
        }
        self.route(node, Input::Send(to, way, bytes));
    }

    pub(super) fn ping(&mut self, node: usize, effect: usize, second: u8) {
        let env = std::rc::Rc::clone(&self.env);
        let is_peer = |&peer: &usize| peer != node && self.machines[peer].process.is_some();
        let peers = env.effects[effect].on.iter().copied().filter(is_peer);
        for peer in peers.collect::<Vec<_>>() {
            for (size, (way, len)) in (0..).zip(PINGS) {
                let mut bytes = [PING, &[size, second]].concat();
                bytes.resize(len, 0);
                self.route(node, Input::Send(self.network.address(peer), way, bytes));
            }
        }
        // A connection counts as broken while TCP retransmits a lost segment, and the run may end just then.
        let is_lossy = env.sites.iter().any(|it| it.loss > 0);
        if is_lossy && env.end().since(self.now) <= Duration::from_secs(3) {
            self.read_links(node, |transport| transport != "udp");
        }
        let next = self.now + Duration::from_secs(1);
        if next < env.effects[effect].until && second < u8::MAX {
            self.send_at(next, node, Message::Ping(effect, second + 1));
        }
    }

    pub(super) fn receive(&mut self, node: usize, packet: Packet) {
        match packet {
            Packet::Router(input) => self.route(node, input),
            Packet::Message(from, way, bytes) => {
                if way == Way::Datagram {
                    self.route(node, Input::Heard(from));
                }
                self.perform(node, Output::Deliver(from, way, bytes));
            }
        }
    }

    pub(super) fn route(&mut self, node: usize, input: Input) {
        let now = self.now;
        let process = self.process(node);
        let outputs = match (&mut process.router, input) {
            (Some(router), input) => {
                router.handle(process.clock.local(now), input);
                std::iter::from_fn(|| router.poll()).collect()
            }
            (None, Input::Send(to, Way::Datagram, bytes)) => vec![Output::Datagram(to, bytes)],
            (None, Input::Send(to, Way::Stream, bytes)) => vec![Output::Stream(to, bytes)],
            (None, _) => return,
        };
        for output in self.distort_routing(outputs) {
            self.perform(node, output);
        }
        self.deliver_packets();
    }

    fn perform(&mut self, node: usize, output: Output) {
        let now = self.now;
        let network = &mut self.network;
        let record = &mut self.record;
        match output {
            Output::Datagram(to, bytes) => network.datagram(now, (node, to), bytes, false),
            Output::Control(to, bytes) => {
                record.nodes[node].link_probes += 1;
                network.datagram(now, (node, to), bytes, true);
            }
            Output::Stream(to, bytes) => network.stream(now, node, to, bytes),
            Output::Dial { to, .. } => {
                record.nodes[node].dials.push(now);
                network.dial(now, node, to);
            }
            Output::Frame(connection, bytes) => network.frame(now, connection, Some(bytes)),
            Output::Close(connection) => network.frame(now, connection, None),
            Output::Deliver(from, way, bytes) => match (bytes.strip_prefix(PING), from) {
                (Some(&[size, second, ..]), from) => {
                    let key = network
                        .node_at(from)
                        .map(|it| (it, node, size.into(), second));
                    key.into_iter()
                        .for_each(|it| *record.pings.entry(it).or_default() += 1);
                }
                _ => {
                    count(&mut record.nodes[node].received, way, bytes.len());
                    self.submit(node, health::Input::Received(from, way, bytes));
                }
            },
            Output::Rerouted(peer, route) => {
                let logged = network.node_at(peer).map(|peer| (peer, route.name()));
                record.nodes[node].reroutes.extend(logged);
                self.log(Some(node), None, || format!("route to {peer}: {route:?}"));
            }
            Output::Rejected(_) => self.send_at(now, node, Message::Exit(Exit::AddressTaken)),
            Output::Unreachable(_) | Output::Duplicate(_) => {}
        }
    }

    /// Schedules the arrival of the packets that the network has accepted since the last call.
    pub(super) fn deliver_packets(&mut self) {
        let mut arrivals = std::mem::take(&mut self.network.arrivals);
        for (at, node, packet) in arrivals.drain(..) {
            let is_datagram =
                packet.is_datagram() || matches!(packet, Packet::Router(Input::Frame(..)));
            if is_datagram && at.since(self.now) > LATE {
                self.record.nodes[node]
                    .late_arrivals
                    .push((at, at.since(self.now)));
            }
            self.send_at(at, node, Message::Packet(packet));
        }
        self.network.arrivals = arrivals;
    }
}
