//! A simulated cluster of stores for tests. Disk writes complete immediately.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base::{Duration, NodeId, Origin, Rng, Time, Version, Way};
use world::{Disk, Effect, Host, Link, Node, Packet, World};

use crate::{Config, Defect, FlushId, Input, Message, Output, Record, Store};

/// Returns the address of store `id`, which has the id as its port.
fn address(id: u64) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], u16::try_from(id).expect("a few stores")))
}

fn id_at(address: SocketAddr) -> u64 {
    address.port().into()
}

/// Creates a store outside any cluster, so that the test decides when its disk confirms a write.
pub(super) fn lone_store() -> Store {
    Store::new(Config::lan(NodeId(1), Origin(1), 1), Vec::new()).expect("valid settings")
}

/// Returns an input that makes `ids` both the live peers and the peers that garbage collection waits for.
pub(super) fn peers(ids: &[u64]) -> Input {
    let live: Vec<NodeId> = ids.iter().copied().map(NodeId).collect();
    let frontier = live.clone();
    Input::Peers { live, frontier }
}

pub(super) fn datagram(from: u64, message: &Message) -> Input {
    Input::Received(NodeId(from), Way::Datagram, message.encode())
}

pub(super) fn is_push(packet: &Packet) -> bool {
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
        // The cached hash and garbage collection state must equal freshly computed ones. This once
        // caught a hash that was not updated after a local write.
        let cached = self.hash_of_claims();
        let each = self.origins.iter().map(|known| self.hash_of_origin(known));
        assert_eq!(cached, each.fold(0, u64::wrapping_add));
        let cached = self.gc_state();
        assert_eq!(cached.closings, self.closings());
        assert_eq!(cached.floors, self.floors_of(|known| !known.is_closed()));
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

/// A simulated cluster of stores, whose ids start at 1.
pub(super) struct TestCluster {
    pub(super) world: World<Store>,
    pub(super) confirmed: Vec<Version>,
    rng: Rng,
    defect: Option<Defect>,
}

impl TestCluster {
    pub(super) fn new(size: u64, seed: u64) -> Self {
        Self::with_defect(size, seed, None)
    }

    pub(super) fn with_defect(size: u64, seed: u64, defect: Option<Defect>) -> Self {
        let mut cluster = Self {
            world: World::scripted(seed, Link::distant(0)),
            confirmed: Vec::new(),
            rng: Rng::new(seed),
            defect,
        };
        for id in 1..=size {
            cluster.world.host_at(address(id));
            cluster.disk(id).latency = Some(Duration::ZERO);
            cluster.boot(id);
        }
        cluster.connect_all();
        cluster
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

    /// Starts or restarts a store from its disk.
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
        self.bring_online(
            id,
            Store::new(config, records.collect()).expect("its own records"),
        );
    }

    /// Takes a store offline and returns it with its in-memory state.
    pub(super) fn take_offline(&mut self, id: u64) -> Store {
        self.world.kill(self.host(id)).expect("it runs")
    }

    pub(super) fn bring_online(&mut self, id: u64, store: Store) {
        self.world.start(self.host(id), store);
    }

    /// Sets every running store's peers to exactly the running stores.
    pub(super) fn connect_all(&mut self) {
        let addresses = self.world.nodes().map(|(host, _)| self.world.address(host));
        let all: Vec<u64> = addresses.map(id_at).collect();
        for &id in &all {
            self.input(id, peers(&all));
        }
    }

    pub(super) const fn set_loss(&mut self, percent: u64) {
        self.world.network.default.loss = percent * 10;
    }

    /// Returns the number of bytes that a store has sent so far.
    pub(super) fn sent(&self, id: u64) -> u64 {
        self.world.network.sent(self.host(id)).total()
    }

    pub(super) fn input(&mut self, id: u64, input: Input) {
        let host = self.host(id);
        let mut outputs = self.world.act(host, |store, now| store.call(now, input));
        outputs.extend(self.world.sync(host));
        self.record(outputs);
    }

    fn record(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            if let Output::Confirmed(version) = output {
                self.confirmed.push(version);
            }
        }
    }

    pub(super) fn run(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while let Some(step) = self.world.step_until(end) {
            self.record(step.observed);
        }
    }

    pub(super) fn deliver(&mut self, packet: Packet) {
        let from = NodeId(id_at(packet.from));
        self.input(
            id_at(packet.to),
            Input::Received(from, packet.way, packet.bytes),
        );
    }

    /// Delivers the pushes in flight, and drops all other packets.
    pub(super) fn deliver_pushes(&mut self) {
        for packet in self.world.intercept() {
            if is_push(&packet) {
                self.deliver(packet);
            }
        }
    }

    /// Syncs `a` and `b` once in both directions, and drops all other traffic.
    pub(super) fn join(&mut self, a: u64, b: u64) {
        self.world.intercept();
        let requester = self.world.node_mut(self.host(a)).expect("it runs");
        let pull = Message::Pull(requester.hash_of_claims());
        // A store requests no new sync while an earlier one is pending, so let earlier syncs time out.
        self.world.skip(Duration::from_secs(11));
        self.input(b, datagram(a, &pull));
        let takes_part = |address| [a, b].contains(&id_at(address));
        loop {
            let mut packets = self.world.intercept();
            packets.retain(|p| takes_part(p.from) && takes_part(p.to) && !is_push(p));
            if packets.is_empty() {
                return;
            }
            packets.into_iter().for_each(|packet| self.deliver(packet));
        }
    }

    pub(super) fn put(&mut self, id: u64, key: &str, value: &str) {
        self.input(id, Input::Put(key.into(), value.into()));
    }

    pub(super) fn delete(&mut self, id: u64, key: &str) {
        self.input(id, Input::Delete(key.into()));
    }

    pub(super) fn get(&self, id: u64, key: &str) -> Option<String> {
        let value = self.store(id).get(key.as_bytes())?;
        Some(String::from_utf8(value.to_vec()).expect("text"))
    }

    /// The visible keys and values of each store.
    pub(super) fn contents(&self) -> Vec<BTreeMap<Vec<u8>, Vec<u8>>> {
        let of = |store: &Store| {
            let keys = store.iter().map(|(key, _)| key.to_vec());
            keys.filter_map(|key| Some((key.clone(), store.get(&key)?.to_vec())))
                .collect()
        };
        self.stores().map(of).collect()
    }

    pub(super) fn are_equal(&self) -> bool {
        let contents = self.contents();
        contents.windows(2).all(|two| two[0] == two[1])
    }
}
