//! Valid encodings to start from.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Origin, Time, Wall, Way};
use health::ProbeSpec;
use health::{CheckResult, Config, Definition, Input, Key, Node, Output, Probed, Reason, Write};
use transport::{Body, Frame, Header, Keyring, Packet, Seal};

/// One valid encoding.
pub type Piece = Vec<u8>;

/// Definitions with everything that a definition can have.
pub(crate) fn definitions() -> Vec<Piece> {
    let plain = web();
    let paused = Definition {
        paused: true,
        name: "ünïcode name / with everything".into(),
        group: None,
        labels: Box::default(),
        ..plain.clone()
    };
    [plain, paused]
        .iter()
        .map(health::encode_definition)
        .collect()
}

pub(crate) fn web() -> Definition {
    Definition {
        labels: Box::new([("team".into(), "pay".into()), ("env".into(), "prod".into())]),
        group: Some("shop".into()),
        ..Definition::new("web", ProbeSpec::http_get("http://127.0.0.1/"))
    }
}

/// The status records that a node writes while a target repeatedly goes down and up.
pub(crate) fn statuses() -> Vec<Piece> {
    let mut node = Node::new(Config::default()).expect("the default is valid");
    let mut now = Time(1_000_000);
    let mut pieces = Vec::new();
    let first = [
        Input::WallClock(Wall(1_700_000_000_000)),
        Input::Restored(Vec::new()),
        Input::Load(vec![Arc::new(web())].into()),
    ];
    let mut inputs: Vec<Input> = first.into();
    for _ in 0..5_000 {
        for input in std::mem::take(&mut inputs) {
            node.handle(now, input);
        }
        while let Some(output) = node.poll() {
            match output {
                Output::Probe(check) => {
                    let result = if now.0 % 80_000_000 < 40_000_000 {
                        CheckResult::Passed
                    } else {
                        CheckResult::Failed(Reason::Refused)
                    };
                    inputs.push(Input::Probed(Probed {
                        slot: check.slot,
                        ticket: check.ticket,
                        result,
                        late: Duration::ZERO,
                        timeout: Duration::from_secs(2),
                        local: true,
                        address: None,
                        transit: health::Transit::default(),
                        latency: None,
                        expiry: None,
                        cert_lifetime: None,
                        asset_name: None,
                        excerpt: None,
                        container: None,
                        detail: Some("connection refused".into()),
                    }));
                }
                Output::Persist { batch, writes, .. } => {
                    for write in writes {
                        if let Write::Set(Key::Status(_), value) = write {
                            pieces.push(value);
                        }
                    }
                    inputs.push(Input::Persisted(batch));
                }
                _ => {}
            }
        }
        inputs.push(Input::Tick);
        // A node that is woken late skips its scheduled checks.
        now = node.deadline().expect("a target is due").max(now);
    }
    pieces.dedup();
    pieces.truncate(64);
    pieces
}

/// A store that knows a peer and holds something.
pub(crate) fn store(id: u64) -> store::Store {
    let config = store::Config::lan(NodeId(id), Origin(id), id);
    let mut store = store::Store::new(config, Vec::new()).expect("the preset is valid");
    let peers = store::Input::Peers {
        live: vec![NodeId(3 - id)],
        frontier: vec![NodeId(3 - id)],
    };
    store.handle(Time(1), peers);
    store.handle(
        Time(1),
        store::Input::Put(b"key".to_vec(), b"value".to_vec()),
    );
    store.handle(Time(1), store::Input::Persisted(store::FlushId(9)));
    store
}

/// The messages between two stores that write, delete and synchronize.
pub(crate) fn store_messages() -> Vec<Piece> {
    synchronize().0
}

/// The records that those stores write, each as its key followed by its content.
pub(crate) fn store_records() -> Vec<Piece> {
    synchronize().1
}

fn synchronize() -> (Vec<Piece>, Vec<Piece>) {
    let mut stores = [store(1), store(2)];
    let (mut sent, mut written) = (Vec::new(), Vec::new());
    for round in 0..40_u64 {
        let now = Time(round * 500_000 + 2);
        for at in 0..2 {
            let key = format!("k{}", round % 3).into_bytes();
            let input = match round % 4 {
                0 => store::Input::Put(key, vec![7; 9]),
                3 => store::Input::Delete(key),
                _ => store::Input::Tick,
            };
            let mut inputs = vec![(at, input)];
            while let Some((at, input)) = inputs.pop() {
                stores[at].handle(now, input);
                while let Some(output) = stores[at].poll() {
                    match output {
                        store::Output::Send(_, way, bytes) => {
                            sent.push(bytes.clone());
                            let from = NodeId(at as u64 + 1);
                            inputs.push((1 - at, store::Input::Received(from, way, bytes)));
                        }
                        store::Output::Persist(flush, records) => {
                            for record in records {
                                if let Some(content) = record.content {
                                    written.push([record.key, content].concat());
                                }
                            }
                            inputs.push((at, store::Input::Persisted(flush)));
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    sent.truncate(80);
    written.truncate(80);
    (sent, written)
}

/// The address of a node in the corpus.
pub(crate) fn address(id: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, id], 7718))
}

/// A membership that has just begun.
pub(crate) fn member(id: u8) -> membership::Membership {
    let me = membership::Member {
        id: NodeId(u64::from(id)),
        name: format!("node-{id}").into(),
        address: address(id),
        state: membership::State::Alive,
        incarnation: membership::Incarnation(1_700_000_000_000),
        meta: membership::Meta {
            zone: "eu".into(),
            weight: 1,
            wire: (1, 1),
            standing: membership::Standing::Usable,
        },
    };
    let config = membership::Config::lan(me, u64::from(id));
    membership::Membership::new(config).expect("the preset is valid")
}

/// The packets between three members in their first seconds.
pub(crate) fn membership_packets() -> Vec<Piece> {
    let mut members = [member(1), member(2), member(3)];
    let mut sent = Vec::new();
    for round in 0..60_u64 {
        let now = Time(round * 100_000 + 1);
        for at in 0..3 {
            let first = match round {
                0 => membership::Input::Join(vec![address(1)]),
                _ => membership::Input::Tick,
            };
            let mut inputs = vec![(at, first)];
            while let Some((at, input)) = inputs.pop() {
                members[at].handle(now, input);
                while let Some(output) = members[at].poll() {
                    if let membership::Output::Send(to, way, bytes) = output {
                        sent.push(bytes.clone());
                        let lost = round > 40 && way == Way::Datagram;
                        let peer = (1..=3_u8).position(|id| address(id) == to);
                        let from = address(u8::try_from(at + 1).expect("three"));
                        if let Some(peer) = peer.filter(|_| !lost) {
                            let input = membership::Input::Received(from, way, bytes);
                            inputs.push((peer, input));
                        }
                    }
                }
            }
        }
    }
    sent.truncate(120);
    sent
}

/// Every kind of datagram and frame, opened.
pub(crate) fn cluster_contents() -> Vec<Piece> {
    let header = Header {
        session: 0x0123_4567_89ab_cdef,
        number: 77,
        to: 3,
    };
    let message = b"a message of the node";
    let packet = |body| {
        let mut out = Vec::new();
        Packet { header, body }.encode(&mut out);
        out
    };
    let frame = |frame: Frame<'_>| {
        let mut out = Vec::new();
        frame.encode(&mut out);
        out
    };
    vec![
        packet(Body::Message(message)),
        packet(Body::Resend(76)),
        frame(Frame::Hello(address(1))),
        frame(Frame::Hello(SocketAddr::from(([0; 16], 7718)))),
        frame(Frame::Message(message)),
    ]
}

/// The same contents as nodes without a key send them.
pub(crate) fn cluster_sealed() -> Vec<Piece> {
    let seal = Seal::new("fuzz", Keyring::plain());
    let closed = |content: Piece| {
        let mut out = Vec::new();
        seal.close(b"d", &mut out, |out| out.extend_from_slice(&content));
        out
    };
    cluster_contents().into_iter().map(closed).collect()
}
