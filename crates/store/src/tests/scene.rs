//! Stores in the simulated world, under a test's script. Their disks are always in time.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base::{Duration, NodeId, Origin, Rng, Time, Version, Way};
use world::{Disk, Effect, Host, Link, Node, Packet, World};

use crate::{Config, Defect, FlushId, Input, Message, Output, Record, Store};

/// A store's id is its port.
fn address(id: u64) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], u16::try_from(id).expect("a few stores")))
}

fn id_at(address: SocketAddr) -> u64 {
    address.port().into()
}

pub(super) fn is_news(packet: &Packet) -> bool {
    matches!(Message::decode(&packet.bytes), Ok(Message::News { .. }))
}

impl Node for Store {
    type Call = Input;
    type Observation = Output;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.call(now, Input::Received(NodeId(id_at(from)), way, bytes));
    }

    fn call(&mut self, now: Time, input: Input) {
        self.handle(now, input);
        // Hashes and floors are cached; they must be what they would be if made anew.
        // Broken once: a claim that grew with an own write was not hashed again.
        let kept = self.hash();
        let each = self.known.iter().map(|known| self.hash_of(known));
        assert_eq!(kept, each.fold(0, u64::wrapping_add));
        let kept = self.forgotten();
        assert_eq!(kept.closings, self.closings());
        assert_eq!(kept.floors, self.floors_of(|known| !known.is_closed()));
    }

    fn persisted(&mut self, now: Time, transaction: u64) {
        self.call(now, Input::Persisted(FlushId(transaction)));
    }

    fn tick(&mut self, now: Time) {
        self.call(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline()
    }

    fn poll(&mut self) -> Option<Effect<Output>> {
        Some(match self.poll()? {
            Output::Send(to, way, bytes) => {
                assert!(
                    way == Way::Stream || bytes.len() <= 1_200,
                    "{}",
                    bytes.len()
                );
                Effect::Send(address(to.0), way, bytes)
            }
            Output::Persist(flush, records) => {
                let writes = records
                    .into_iter()
                    .map(|record| (record.key, record.content));
                Effect::Persist(flush.0, writes.collect())
            }
            other => Effect::Report(other),
        })
    }
}

/// Stores by their ids, from 1.
pub(super) struct Scene {
    pub(super) world: World<Store>,
    pub(super) confirmed: Vec<Version>,
    rng: Rng,
    defect: Option<Defect>,
}

impl Scene {
    pub(super) fn new(size: u64, seed: u64) -> Self {
        Self::with_defect(size, seed, None)
    }

    pub(super) fn with_defect(size: u64, seed: u64, defect: Option<Defect>) -> Self {
        let mut scene = Self {
            world: World::scripted(seed, Link::distant(0)),
            confirmed: Vec::new(),
            rng: Rng::new(seed),
            defect,
        };
        for id in 1..=size {
            scene.world.host_at(address(id));
            scene.disk(id).latency = Some(Duration::ZERO);
            scene.boot(id);
        }
        scene.connect_all();
        scene
    }

    fn host(&self, id: u64) -> Host {
        self.world.host(address(id)).expect("one of the stores")
    }

    pub(super) fn store(&self, id: u64) -> &Store {
        self.world.node(self.host(id)).expect("it runs")
    }

    pub(super) fn stores(&self) -> impl Iterator<Item = &Store> {
        self.world.nodes().map(|(_, store)| store)
    }

    pub(super) fn disk(&mut self, id: u64) -> &mut Disk {
        self.world.disk_mut(self.host(id))
    }

    /// Starts a store anew from its disk.
    pub(super) fn boot(&mut self, id: u64) {
        let mut config = Config::lan(NodeId(id), Origin(self.rng.word() | 1), self.rng.word());
        config.defect = self.defect;
        let records = self
            .disk(id)
            .read()
            .into_iter()
            .map(|(key, content)| Record {
                key,
                content: Some(content),
            });
        self.bring_back(
            id,
            Store::new(config, records.collect()).expect("its own records"),
        );
    }

    /// Takes a store out of the world, with its memory as it is.
    pub(super) fn take_out(&mut self, id: u64) -> Store {
        self.world.kill(self.host(id)).expect("it runs")
    }

    pub(super) fn bring_back(&mut self, id: u64, store: Store) {
        self.world.start(self.host(id), store);
    }

    /// Tells every running store that exactly the running ones are its peers.
    pub(super) fn connect_all(&mut self) {
        let addresses = self.world.nodes().map(|(host, _)| self.world.address(host));
        let all: Vec<NodeId> = addresses.map(id_at).map(NodeId).collect();
        for id in &all {
            let (live, frontier) = (all.clone(), all.clone());
            self.give(id.0, Input::Peers { live, frontier });
        }
    }

    pub(super) const fn lose(&mut self, percent: u64) {
        self.world.network.default.loss = percent * 10;
    }

    /// The bytes that a store has sent so far.
    pub(super) fn sent(&self, id: u64) -> u64 {
        self.world.network.sent(self.host(id)).total()
    }

    pub(super) fn give(&mut self, id: u64, input: Input) {
        let host = self.host(id);
        let mut said = self.world.act(host, |store, now| store.call(now, input));
        said.extend(self.world.sync(host));
        self.note(said);
    }

    fn note(&mut self, said: Vec<Output>) {
        for output in said {
            if let Output::Confirmed(version) = output {
                self.confirmed.push(version);
            }
        }
    }

    pub(super) fn run(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while let Some(step) = self.world.step_until(end) {
            self.note(step.observed);
        }
    }

    pub(super) fn deliver(&mut self, packet: Packet) {
        let from = NodeId(id_at(packet.from));
        self.give(
            id_at(packet.to),
            Input::Received(from, packet.way, packet.bytes),
        );
    }

    /// Of all that is under way only the news arrives.
    pub(super) fn deliver_news(&mut self) {
        for packet in self.world.intercept() {
            if is_news(&packet) {
                self.deliver(packet);
            }
        }
    }

    /// One exchange in both directions, and nobody else hears it.
    pub(super) fn join(&mut self, a: u64, b: u64) {
        self.world.intercept();
        let asker = self.world.node_mut(self.host(a)).expect("it runs");
        let pull = Message::Pull(asker.hash()).encode();
        // Exchanges that were begun before are over by now.
        self.world.skip(Duration::from_secs(11));
        self.give(b, Input::Received(NodeId(a), Way::Datagram, pull));
        let takes_part = |address| [a, b].contains(&id_at(address));
        loop {
            let mut packets = self.world.intercept();
            packets.retain(|p| takes_part(p.from) && takes_part(p.to) && !is_news(p));
            if packets.is_empty() {
                return;
            }
            packets.into_iter().for_each(|packet| self.deliver(packet));
        }
    }

    pub(super) fn put(&mut self, id: u64, key: &str, value: &str) {
        self.give(id, Input::Put(key.into(), value.into()));
    }

    pub(super) fn delete(&mut self, id: u64, key: &str) {
        self.give(id, Input::Delete(key.into()));
    }

    pub(super) fn get(&self, id: u64, key: &str) -> Option<String> {
        let value = self.store(id).get(key.as_bytes())?;
        Some(String::from_utf8(value.to_vec()).expect("text"))
    }

    /// All that every store shows.
    pub(super) fn shown(&self) -> Vec<BTreeMap<Vec<u8>, Vec<u8>>> {
        let of = |store: &Store| {
            let keys = store.iter().map(|(key, _)| key.to_vec());
            keys.filter_map(|key| Some((key.clone(), store.get(&key)?.to_vec())))
                .collect()
        };
        self.stores().map(of).collect()
    }

    pub(super) fn are_equal(&self) -> bool {
        let shown = self.shown();
        shown.windows(2).all(|two| two[0] == two[1])
    }
}
