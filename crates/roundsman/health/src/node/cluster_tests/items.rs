//! Config items from the API across crashes and partitions.

use super::*;
use crate::{ApiItem, ItemId};

/// Writes or deletes an item, and runs until the response arrives.
fn write(cluster: &mut TestCluster, at: usize, name: &str, content: Option<&str>) -> Answer {
    let id = ItemId {
        section: "alerts".into(),
        name: name.into(),
    };
    let item = content.map(|content| ApiItem {
        content: content.as_bytes().into(),
        at: cluster
            .node(at)
            .shared
            .clock
            .wall(cluster.node(at).shared.now),
        ..ApiItem::default()
    });
    cluster.request(at, Input::Item(Request(1), id, item.map(Arc::new)))
}

fn shown(cluster: &TestCluster, at: usize) -> String {
    let all = cluster.hosts[at].items.iter();
    let all =
        all.map(|(id, item)| format!("{}={}", id.name, String::from_utf8_lossy(&item.content)));
    Vec::from_iter(all).join(" ")
}

#[test]
fn a_confirmed_write_survives_the_loss_of_its_node_and_a_restart_of_the_others() {
    let mut cluster = TestCluster::new(3, 0).after(8);
    assert!(matches!(
        write(&mut cluster, 0, "a", Some("1")),
        Answer::Created(_)
    ));
    assert_eq!(shown(&cluster, 0), "a=1", "the writer sees its own write");
    assert!(matches!(
        write(&mut cluster, 0, "a", Some("2")),
        Answer::Replaced(_)
    ));
    write(&mut cluster, 0, "b", Some("1"));
    assert!(matches!(
        write(&mut cluster, 0, "b", None),
        Answer::Deleted(_)
    ));
    cluster.kill(0);
    (1..3).for_each(|at| cluster.boot(at));
    cluster.run(15);
    assert_eq!([1, 2].map(|at| shown(&cluster, at)), ["a=2", "a=2"]);
    assert_eq!(write(&mut cluster, 1, "b", None), Answer::NotFound);
}

#[test]
fn writes_on_both_sides_of_a_partition_converge() {
    let mut cluster = TestCluster::new(2, 0).after(8);
    write(&mut cluster, 0, "revoked", Some("1"));
    cluster.partition(0, 1);
    write(&mut cluster, 0, "revoked", None);
    for (at, content) in [(0, "left"), (1, "right")] {
        write(&mut cluster, at, "both", Some(content));
        write(&mut cluster, at, content, Some("1"));
    }
    cluster.heal();
    cluster.run(40);
    assert_eq!(shown(&cluster, 0), shown(&cluster, 1));
    let either = ["both=left left=1 right=1", "both=right left=1 right=1"];
    assert!(
        either.contains(&&*shown(&cluster, 0)),
        "{}",
        shown(&cluster, 0)
    );
}

#[test]
fn a_full_section_accepts_only_replacements() {
    let mut cluster = TestCluster::new(1, 0).after(8);
    let huge = "x".repeat(store::VALUE_MAX);
    assert_eq!(write(&mut cluster, 0, "huge", Some(&huge)), Answer::Full);
    for number in 0..ApiItem::COUNT_MAX {
        write(&mut cluster, 0, &number.to_string(), Some("1"));
    }
    assert_eq!(write(&mut cluster, 0, "more", Some("1")), Answer::Full);
    assert!(matches!(
        write(&mut cluster, 0, "7", Some("2")),
        Answer::Replaced(_)
    ));
}

#[test]
fn of_two_concurrent_writes_of_an_item_or_a_target_the_later_one_applies() {
    for order in [[0, 1], [1, 0]] {
        let mut cluster = TestCluster::new(2, 0).after(8);
        cluster.isolate(0);
        for (at, (content, confirm)) in order.into_iter().zip([("old", 1), ("new", 0)]) {
            write(&mut cluster, at, "a", Some(content));
            cluster.handle(at, Input::Put(Request(2), target("web", confirm)));
            cluster.run(5);
            cluster.hosts[at].replies.clear();
        }
        cluster.heal();
        cluster.run(30);
        for at in 0..2 {
            assert_eq!(shown(&cluster, at), "a=new");
            assert_eq!(cluster.view(at).get("web").unwrap().definition().confirm, 0);
        }
    }
}
