//! ZooKeeper's limits: the number of nodes and the size of a request.

use registry::{Error, Refusal, Registry, open};

use crate::fixture::{Fixture, at};
use crate::steps::{delete, op, put, written};

/// Keys come and go, and each write leaves a record.
pub(crate) async fn old_records_are_deleted(fixture: &Fixture) {
    let server = format!("127.0.0.1:{}", fixture.port);
    let client = open(&format!("zookeeper://{server}/bounded")).expect("a valid URL");
    for n in 0..1_200 {
        let changes = vec![
            delete(&format!("keys/{n}")),
            put(&format!("keys/{}", n + 1), ""),
        ];
        written(&client, changes).await;
    }
    let admin = zookeeper_client::Client::connect(&server)
        .await
        .expect("a session");
    let nodes = admin
        .count_descendants_number("/bounded")
        .await
        .expect("a count");
    assert!((1_024..1_070).contains(&nodes), "{nodes} nodes");
}

/// ZooKeeper would close the connection, and the outcome would be unknown at every attempt.
pub(crate) async fn a_write_that_grows_too_large_when_escaped_is_refused(fixture: &Fixture) {
    let client = at(fixture.kind, &[fixture.port]);
    let puts = |count| {
        (0..count)
            .map(|n| put(&format!("escaped/{n}{}", "я".repeat(1_500)), ""))
            .collect()
    };
    written(&client, puts(80)).await;
    let refused = client.submit(op(Vec::new(), puts(100))).await;
    assert!(
        matches!(refused, Err(Error::Refused(Refusal::Invalid(_)))),
        "{refused:?}"
    );
}
