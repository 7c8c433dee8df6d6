//! Arbitrary packets and store entries from an authenticated peer, such as a buggy node or one of
//! another release.

use super::*;
use crate::cluster::Section;
use crate::cluster::StatsRequest;
use crate::cluster::StatsResponse;
use crate::cluster::Streak;
use crate::cluster::VoteReply;
use crate::cluster::VoteRequest;
use crate::cluster::Watermark;
use crate::cluster::definition_key;
use crate::cluster::gone_key;
use crate::cluster::manifest_key;
use crate::cluster::origins_key;
use crate::cluster::pack;
use crate::cluster::status_key;
use crate::cluster::unable_key;
use crate::config::files::revision::Manifest;
use crate::targets::StatusEntry;
use base::Rng;
use model::Status;

/// A random number of any magnitude, often close to 0 or `u64::MAX`.
fn number(rng: &mut Rng) -> u64 {
    match rng.below(4) {
        0 => rng.below(5),
        1 => u64::MAX - rng.below(3),
        2 => rng.word() >> rng.below(64),
        _ => 1 << rng.below(64),
    }
}

fn name(rng: &mut Rng) -> Arc<str> {
    match rng.below(12) {
        0 => "".into(),
        1 => "x".repeat(900).into(),
        2 => "a\0b".into(),
        3 => "n1".into(),
        at => format!("t{}", at - 4).into(),
    }
}

fn section(rng: &mut Rng, cluster: &TestCluster) -> Section {
    let small = |rng: &mut Rng| number(rng) as u16;
    match rng.below(7) {
        0 => {
            let target = name(rng);
            let known = cluster.file.iter().find(|d| d.name == target);
            let sum = known.map_or(1, |d| base::hash64(&model::definition::encode(d)));
            let vote_round = number(rng);
            Section::VoteRequest(VoteRequest {
                vote_round,
                target,
                sum,
            })
        }
        1 => Section::VoteReply(VoteReply {
            vote_round: number(rng),
            result: REFUSED,
            members: small(rng),
        }),
        2 => Section::Streak(Streak {
            is_checking: false,
            onset: Some(model::Onset {
                passed_at: Wall(number(rng) as i64),
                failed_at: Wall(number(rng) as i64),
                address: None,
            }),
            target: name(rng),
            transition: number(rng) as u32,
            failures: small(rng),
            successes: small(rng),
            window: number(rng),
        }),
        3 | 4 => Section::Watermarks(
            (0..rng.below(4))
                .map(|_| Watermark {
                    owner: NodeId(rng.below(4)),
                    interval: Duration::from_millis(number(rng)),
                    basis: crate::cluster::Basis::Settled,
                    age: Duration::from_millis(number(rng) % 1_000_000),
                    sum: number(rng),
                    version: Version {
                        origin: Origin(number(rng)),
                        seq: number(rng),
                    },
                    except: (0..rng.below(5)).map(|_| number(rng)).collect(),
                })
                .collect(),
        ),
        5 => Section::StatsRequest(StatsRequest {
            number: number(rng),
            target: name(rng),
        }),
        _ => Section::StatsResponse(StatsResponse {
            number: number(rng),
            owner_stats: Some(vec![1, 2, 3]),
        }),
    }
}

fn entry(rng: &mut Rng, cluster: &TestCluster) -> (Vec<u8>, Option<Vec<u8>>) {
    let state = [State::Up, State::Down, State::Unknown, State::Paused];
    let mut status = Status::new(Wall(number(rng) as i64));
    for _ in 0..rng.below(4) {
        let to = state[usize::try_from(rng.below(4)).unwrap()];
        status = status.changed(
            to,
            Wall(number(rng) as i64),
            Reason::Refused,
            None,
            number(rng),
        );
    }
    status.transition = number(rng) as u32;
    let of = name(rng);
    let mut definition = Definition::clone(&cluster.file[usize::try_from(rng.below(6)).unwrap()]);
    definition.paused = rng.chance(30);
    definition.rule.fall = u16::try_from(rng.below(4)).unwrap();
    definition.interval = Duration::from_millis(number(rng));
    if rng.chance(50) {
        definition.interval = Duration::from_secs(1 + rng.below(3));
    }
    let of_definition = Arc::clone(&definition.name);
    let encoded = model::definition::encode(&definition);
    let (key, mut value) = match rng.below(8) {
        0 | 1 => {
            let entry = StatusEntry {
                status,
                by: name(rng),
                votes: None,
                is_chosen: rng.chance(20),
            };
            (status_key(&of), entry.encode())
        }
        2 => (definition_key(Source::File, &of_definition), encoded),
        3 => (definition_key(Source::Api, &of_definition), encoded),
        4 => {
            let manifest = Manifest::default();
            let sum = (number(rng), number(rng));
            let mut next = manifest.next(number(rng), number(rng), sum, "n1".into());
            next.root.id = number(rng);
            next.root.since = number(rng);
            let part = if rng.chance(50) { "targets" } else { "alerts" };
            (manifest_key(part), next.encode())
        }
        5 => (unable_key(&name(rng), &of), Vec::new()),
        6 => (origins_key(NodeId(rng.below(4))), vec![1, 3, 0, 0, 0]),
        _ => (gone_key(NodeId(9)), Vec::new()),
    };
    if rng.chance(15) && !value.is_empty() {
        let at = usize::try_from(rng.below(value.len() as u64)).unwrap();
        value[at] = rng.word() as u8;
    }
    (key, (!rng.chance(20)).then_some(value))
}

fn run_scenario(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut cluster = TestCluster::new(3, 6).after(9);
    for _ in 0..60 {
        let sent = section(&mut rng, &cluster);
        let bytes = pack(NodeId(2), &sent.encode());
        cluster.handle(0, Input::Received(address(1), Way::Stream, bytes));
        let (key, value) = entry(&mut rng, &cluster);
        if key.len() < store::KEY_MAX {
            cluster.write(1, key, value);
        }
        if rng.chance(20) {
            let of = format!("t{}", rng.below(6));
            let at = usize::try_from(rng.below(3)).expect("one of three");
            let passes = rng.chance(50);
            cluster.sees(at, &of, if passes { CheckResult::Passed } else { REFUSED });
        }
        cluster.run_ms(rng.below(400));
    }
    cluster.run(5);
    for at in 0..3 {
        let view = cluster.view(at);
        for row in view.rows(None) {
            let _ = (row.open(), view.freshness(row, cluster.now()));
        }
    }
}

/// Peers send extreme numbers here, so this test fails if arithmetic on a peer's number can overflow.
#[test]
fn random_packets_and_writes_from_an_authenticated_peer_crash_no_node() {
    for seed in 0..60 {
        let outcome = std::panic::catch_unwind(|| run_scenario(seed));
        assert!(outcome.is_ok(), "seed {seed}");
    }
}
