//! Pins the bytes that release 0.5.0 sends and stores, so that no change of a type, ours or openraft's, alters them.

use std::collections::BTreeMap;
use std::fmt::Debug;

use openraft::{BasicNode, EntryPayload, Membership};

use super::*;
use crate::log::snapshot::Meta;
use crate::log::{Entry, StoredMembership};

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn frame(hex: &str) -> Vec<u8> {
    let length = u32::try_from(hex.len() / 2).unwrap();
    [&length.to_be_bytes()[..], &bytes(hex)].concat()
}

async fn assert_sent_as<T: Message + Debug>(message: T, hex: &str) {
    assert_eq!(encode(&message).unwrap(), frame(hex), "{message:?}");
    let received: T = receive(&mut &frame(hex)[..]).await.unwrap();
    assert_eq!(format!("{received:?}"), format!("{message:?}"));
}

fn assert_stored_as<T: Serialize + DeserializeOwned + Debug>(record: &T, hex: &str) {
    assert_eq!(postcard::to_vec(record).unwrap(), bytes(hex), "{record:?}");
    let read: T = postcard::from_bytes(&bytes(hex)).unwrap();
    assert_eq!(format!("{read:?}"), format!("{record:?}"));
}

fn id(term: u64, leader: u64, index: u64) -> LogId {
    LogId::new(Vote::new(term, leader).leader_id, index)
}

/// A joint configuration with a learner.
fn membership() -> Membership<u64, BasicNode> {
    let nodes = [(7, "a:1"), (9, "c:3"), (300, "b:2")];
    let nodes = BTreeMap::from(nodes.map(|(id, address)| (id, BasicNode::new(address))));
    Membership::new(vec![[7].into(), [7, 300].into()], nodes).unwrap()
}

fn meta() -> Meta {
    Meta {
        last_log_id: Some(id(2, 300, 5)),
        last_membership: StoredMembership::new(Some(id(1, 7, 4)), membership()),
        id: "T2-N300-5".to_owned(),
    }
}

fn entries() -> Vec<Entry> {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Op::Read { prefix: "k".into() }),
        EntryPayload::Membership(membership()),
    ];
    let entry = |(index, payload)| Entry {
        log_id: id(2, 300, index),
        payload,
    };
    (5..).zip(payloads).map(entry).collect()
}

#[test]
fn stored_records_keep_their_bytes() {
    assert_stored_as(&Vote::new(2, 300), "02ac0200");
    assert_stored_as(&id(2, 300, 5), "02ac0205");
    assert_stored_as(
        &(meta(), vec![1_u8, 2, 3]),
        "0102ac0205010107040201070207ac02030703613a310903633a33ac0203623a320954322d4e3330302d3503010203",
    );
    let entries = entries();
    assert_stored_as(&entries[0], "02ac020500");
    assert_stored_as(&entries[1], "02ac02060101016b");
    assert_stored_as(
        &entries[2],
        "02ac0207020201070207ac02030703613a310903633a33ac0203623a32",
    );
}

#[tokio::test]
async fn raft_requests_keep_their_bytes() {
    let vote = Vote::new_committed(2, 300);
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(id(1, 7, 4)),
        entries: entries(),
        leader_commit: Some(id(1, 7, 3)),
    };
    let hex = "0002ac0201010107040302ac02050002ac02060101016b02ac0207020201070207ac02030703613a310903633a33ac0203623a3201010703";
    assert_sent_as(Request::Append(append), hex).await;

    let candidacy = Request::Vote {
        vote: Vote::new(2, 300),
        last_entry: Some(id(1, 7, 4)),
    };
    assert_sent_as(candidacy, "0102ac020001010704").await;

    let chunk = Chunk {
        vote,
        meta: meta(),
        offset: 8,
        data: vec![1, 2, 3],
        is_last: true,
    };
    let hex = "0202ac02010102ac0205010107040201070207ac02030703613a310903633a33ac0203623a320954322d4e3330302d35080301020301";
    assert_sent_as(Request::Snapshot(chunk), hex).await;
}

#[tokio::test]
async fn raft_responses_keep_their_bytes() {
    let vote = Vote::new_committed(2, 300);
    let hint = Some(vec![id(1, 7, 4)]);
    for (appended, hex) in [
        (Appended::All, "0000"),
        (Appended::Upto(Some(id(2, 300, 5))), "00010102ac0205"),
        (Appended::Conflict { hint: None }, "0002"),
        // The trailer is an addition, which that release ignores.
        (Appended::Conflict { hint }, "000201010704"),
        (Appended::HigherVote(vote), "000302ac0201"),
    ] {
        assert_sent_as(Response::Append(appended), hex).await;
    }

    let granted = VoteResponse::new(Vote::new(2, 300), Some(id(1, 7, 4)), true);
    assert_sent_as(Response::Vote(granted), "0102ac02000101010704").await;

    assert_sent_as(Response::Snapshot(Ok(vote)), "020002ac0201").await;
    let mismatch = Mismatch {
        expected: ("s".to_owned(), 0),
        received: ("s".to_owned(), 8),
    };
    assert_sent_as(Response::Snapshot(Err(mismatch)), "0201017300017308").await;
}

#[tokio::test]
async fn trailers_keep_their_bytes() {
    let servers = vec![Listed {
        id: 7,
        address: "a:1".to_owned(),
        is_voter: true,
        is_reachable: false,
    }];
    let caller = Some(Caller {
        id: 300,
        log: Some(11),
        dialed: "a:1".to_owned(),
        servers: servers.clone(),
    });
    assert_sent_as(
        Request::Greet { caller },
        "03ac02010b03613a31010703613a310100",
    )
    .await;

    let status = Status {
        log: Some(11),
        leader: Some(7),
        is_ready: true,
        has_live_leader: false,
        last_entry: Some(id(2, 300, 5)),
        membership: Some(id(1, 7, 4)),
        servers,
        named: vec![7],
        problem: Some("p".to_owned()),
        disk: Box::new(DiskStatus {
            was_stalled: true,
            warnings: vec!["w".to_owned()],
        }),
    };
    let greeting = Greeting {
        id: 300,
        formed: true,
        wanted: vec!["b:2".to_owned()],
        status,
    };
    let hex = "03ac02010103623a32010b010701000102ac020501010704010703613a310100010701017001010177";
    assert_sent_as(Response::Greeted(greeting), hex).await;
    assert_sent_as(Response::Overloaded("w".to_owned()), "08000177").await;

    // Without the trailer of the status, and without the status.
    for incomplete in [&hex[..hex.len() - 8], &hex[..18]] {
        let error = receive::<Response>(&mut &frame(incomplete)[..])
            .await
            .unwrap_err();
        assert!(error.to_string().contains("to 0.5.0 first"), "{error}");
    }
}

#[tokio::test]
async fn recorded_messages_keep_their_meaning_and_their_bytes() {
    async fn round_trip<T: Message + Debug>(frame: &[u8]) -> (String, Vec<u8>) {
        let message: T = receive(&mut &*frame).await.unwrap();
        (format!("{message:?}"), encode(&message).unwrap())
    }

    for line in include_str!("messages.txt").lines() {
        let [direction, kind, hex] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let (text, encoded) = match direction {
            "request" => round_trip::<Request>(&frame(hex)).await,
            _ => round_trip::<Response>(&frame(hex)).await,
        };
        assert!(text.starts_with(kind), "{line}: {text}");
        assert_eq!(encoded, frame(hex), "{line}");
    }
}
