//! The work on a message about many targets is split into slices, and survives what happens between
//! two of them.

use super::*;
use crate::alerts::{Act, DeliveryRecord, Item};
use crate::incidents::journal::Selection;

/// Writing their records, one per turn, takes longer than a message waits for a write.
const TARGETS: usize = 120;
/// The target that is last to be recorded as delivered.
const LAST: &str = "t99";

/// Returns three nodes with slices of one target, whose targets have all just begun to fail.
fn failing_cluster() -> TestCluster {
    let mut cluster = TestCluster::with_agents(3, numbered(TARGETS, 0), |_, agent| {
        agent.slice = Some(1);
    });
    // The outages are unrelated, so only a common message gives them one key.
    cluster.has_subnet_per_target = true;
    (0..3).for_each(|at| cluster.add_sink(at));
    cluster.run(15);

    (0..3).for_each(|at| cluster.set_all_results(at, REFUSED));
    cluster
}

fn sender(cluster: &TestCluster) -> usize {
    let mut senders = cluster.node(0).incidents.alerts().senders();
    senders.next().unwrap()[1..].parse().unwrap()
}

fn key_of(name: &str) -> Vec<u8> {
    alerts::Key::Delivery("oncall".into(), name.into()).to_bytes()
}

/// The delivery records on a node's disk, by target.
fn records(cluster: &TestCluster, at: usize) -> Vec<Vec<DeliveryRecord>> {
    let of_target = |definition: &Arc<Definition>| {
        let entries = cluster.store(at).entries(&key_of(&definition.name));
        DeliveryRecord::decode_all(entries.iter().filter_map(|entry| entry.value))
    };
    cluster.file.iter().map(of_target).collect()
}

fn stored_count(cluster: &TestCluster, at: usize) -> usize {
    records(cluster, at).iter().flatten().count()
}

fn delivered_count(cluster: &TestCluster, at: usize) -> usize {
    let records = records(cluster, at).into_iter().flatten();
    records.filter(|record| record.is_delivered).count()
}

/// Runs until `count` of the sender's records is about halfway between none and all.
fn run_until_halfway(cluster: &mut TestCluster, count: fn(&TestCluster, usize) -> usize) {
    let sender = sender(cluster);
    let halfway = TARGETS / 3..TARGETS * 2 / 3;
    cluster.run_until(20, 3_000, |cluster| {
        halfway.contains(&count(cluster, sender))
    });
}

/// What the messages of all nodes have said about the targets.
fn items(cluster: &TestCluster, act: Act) -> Vec<&Item> {
    let messages = cluster.hosts.iter().flat_map(|host| &host.alerts);
    let items = messages
        .filter(|message| message.act == act)
        .flat_map(|message| &message.items);
    items.filter(|item| !item.subject.is_node).collect()
}

/// Each target that the sink has heard of, with each key under which it has.
fn keys(cluster: &TestCluster, act: Act) -> BTreeSet<(Arc<str>, u64)> {
    let key = |item: &Item| (Arc::clone(&item.subject.name), item.group);
    items(cluster, act).into_iter().map(key).collect()
}

fn recover(cluster: &mut TestCluster) {
    cluster.seen.clear();
    cluster.run(60);
}

#[track_caller]
fn assert_one_key_for_all_alerts_and_recoveries(cluster: &TestCluster) {
    let alerted = keys(cluster, Act::Begins);
    assert_eq!(alerted.len(), TARGETS);

    let groups = BTreeSet::from_iter(alerted.iter().map(|(_, group)| group));
    assert_eq!(groups.len(), 1);
    assert_eq!(keys(cluster, Act::Ends), alerted);
}

#[test]
fn alerts_and_recoveries_are_sorted_and_stored_a_slice_per_turn() {
    let mut cluster = failing_cluster();
    let sender = sender(&cluster);
    let sorted = |cluster: &TestCluster| cluster.node(sender).incidents.alerts().sorted();

    let mut sorted_before = sorted(&cluster);
    let mut version_before = cluster.store(sender).version();
    let mut records_before = records(&cluster, sender);
    let mut observe = |cluster: &TestCluster| {
        // A turn may reach all four passes, whose slices have four alerts each.
        assert!(sorted(cluster) - sorted_before <= 4 * 4);
        sorted_before = sorted(cluster);

        let version = cluster.store(sender).version();
        if version == std::mem::replace(&mut version_before, version) {
            return;
        }
        let records = records(cluster, sender);
        let pairs = records.iter().zip(&records_before);
        assert!(pairs.filter(|(now, before)| now != before).count() <= 2);
        records_before = records;
    };
    cluster.run_observed(20_000, &mut observe);
    cluster.seen.clear();
    cluster.run_observed(20_000, &mut observe);

    let messages = cluster.hosts[sender].alerts.iter();
    let sizes = Vec::from_iter(messages.map(|message| (message.act, message.items.len())));
    assert_eq!(sizes, [(Act::Begins, TARGETS), (Act::Ends, TARGETS)]);
    assert_eq!(stored_count(&cluster, sender), 0);
}

#[test]
fn a_message_waits_for_its_last_record_however_long_the_writes_take() {
    let mut cluster = failing_cluster();
    let sender = sender(&cluster);
    cluster.run_until(1, 30_000, |cluster| {
        !cluster.hosts[sender].alerts.is_empty()
    });

    let peers = [(sender + 1) % 3, (sender + 2) % 3];
    let copies = peers.map(|peer| stored_count(&cluster, peer));
    assert!(copies.contains(&TARGETS), "{copies:?}");
}

#[test]
fn a_sender_that_dies_while_it_stores_the_first_records_loses_no_alert() {
    let mut cluster = failing_cluster();
    run_until_halfway(&mut cluster, stored_count);
    assert!(items(&cluster, Act::Begins).is_empty());

    cluster.kill(sender(&cluster));
    cluster.run(60);
    recover(&mut cluster);
    assert_one_key_for_all_alerts_and_recoveries(&cluster);
    assert_eq!(items(&cluster, Act::Begins).len(), TARGETS);
}

#[test]
fn a_sender_that_dies_while_it_stores_a_delivery_causes_no_second_key() {
    let mut cluster = failing_cluster();
    run_until_halfway(&mut cluster, delivered_count);

    cluster.kill(sender(&cluster));
    cluster.run(60);
    recover(&mut cluster);
    assert_one_key_for_all_alerts_and_recoveries(&cluster);
}

#[test]
fn a_sender_that_dies_while_it_deletes_records_leaves_none_behind() {
    let mut cluster = failing_cluster().after(20);
    cluster.seen.clear();
    run_until_halfway(&mut cluster, stored_count);

    let sender = sender(&cluster);
    cluster.kill(sender);
    cluster.run(60);
    assert_one_key_for_all_alerts_and_recoveries(&cluster);
    assert_eq!(stored_count(&cluster, (sender + 1) % 3), 0);
}

#[test]
fn a_peer_takes_over_only_after_the_records_of_a_refused_message_are_deleted() {
    let mut cluster = failing_cluster();
    let sender = sender(&cluster);
    cluster.hosts[sender].failure = Some(alerts::Answer::Refused("refused".into()));
    cluster.run_until(1, 30_000, |cluster| {
        !cluster.hosts[sender].alerts.is_empty()
    });

    let peer = (sender + 1) % 3;
    let failure = alerts::Key::Failure("oncall".into(), format!("n{sender}").into()).to_bytes();
    cluster.run_until(1, 30_000, |cluster| {
        !cluster.store(peer).entries(&failure).is_empty()
    });
    // The next sender may have begun to write its own records.
    assert!(stored_count(&cluster, peer) < TARGETS / 10);

    cluster.run(60);
    recover(&mut cluster);
    assert_one_key_for_all_alerts_and_recoveries(&cluster);
}

#[test]
fn a_shutdown_stores_the_queued_records_so_that_no_alert_is_repeated() {
    let mut cluster = failing_cluster();
    run_until_halfway(&mut cluster, delivered_count);

    let sender = sender(&cluster);
    cluster.handle(sender, Input::Stop);
    cluster.run_ms(20);
    assert_eq!(delivered_count(&cluster, sender), TARGETS);

    cluster.boot(sender);
    cluster.run(30);
    assert_eq!(items(&cluster, Act::Begins).len(), TARGETS);
}

#[test]
fn a_record_of_a_peer_and_a_queued_change_of_the_same_target_are_both_kept() {
    let mut cluster = failing_cluster();
    run_until_halfway(&mut cluster, delivered_count);

    // The peer has sent the same outage under another key, as it may during a partition.
    let peer = (sender(&cluster) + 1) % 3;
    let of_sender = records(&cluster, peer).swap_remove(99).remove(0);
    assert!(!of_sender.is_delivered);
    let of_peer = DeliveryRecord {
        group: 7,
        is_delivered: true,
        delivery_count: 1,
        ..of_sender.clone()
    };
    let value = DeliveryRecord::encode_all(&[of_peer]);
    cluster.write(peer, key_of(LAST), Some(value));

    cluster.run(10);
    recover(&mut cluster);
    let recovered = keys(&cluster, Act::Ends);
    for group in [of_sender.group, 7] {
        assert!(recovered.contains(&(LAST.into(), group)), "{group}");
    }
}

#[test]
fn the_journal_records_a_delivered_message_over_several_turns() {
    let mut cluster = failing_cluster();
    let sender = sender(&cluster);
    let journal_is_behind =
        |cluster: &TestCluster| cluster.node(sender).journal.has_unrecorded_deliveries();

    let mut turns_behind = 0;
    cluster.run_observed(20_000, &mut |cluster| {
        turns_behind += usize::from(journal_is_behind(cluster));
    });
    assert!(turns_behind >= TARGETS - 1, "{turns_behind}");

    let selection = Selection {
        limit: usize::MAX,
        ..Selection::default()
    };
    let journal = &cluster.hosts[sender].journal;
    let incidents = journal.incidents(cluster.view(sender), &selection);
    let notified = incidents
        .iter()
        .filter(|incident| incident.notifications.len() == 1);
    assert_eq!(notified.count(), TARGETS);
}
