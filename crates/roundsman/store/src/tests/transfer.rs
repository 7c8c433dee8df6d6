//! Tests of the cost of replication on slow and broken links.

use base::{Duration, Time};
use world::{Link, Packet};

use super::SECOND;
use super::cluster::{TestCluster, datagram, lone_store, peers};
use crate::exchange::PART_MAX;
use crate::{Input, Message, Output, Store};

const MILLI: Duration = Duration::from_millis(1);

fn link(delay_ms: u64, kbits: u64) -> Link {
    Link {
        bytes_per_second: kbits * 125,
        ..Link::distant(delay_ms)
    }
}

/// Creates two stores, of which the second has missed `count` values of `size` bytes. If `resets` is true,
/// that store has also missed a delete whose tombstone was garbage-collected, so it needs a full resync.
fn backlog(link: Link, count: usize, size: usize, resets: bool) -> TestCluster {
    let mut cluster = TestCluster::new(2, 1);
    let away = cluster.take_offline(2);
    cluster.connect_all();
    for n in 0..count {
        cluster.put(1, &format!("{n:05}"), &"x".repeat(size));
    }
    if resets {
        cluster.put(1, "gone", "x");
        cluster.delete(1, "gone");
    }
    cluster.run(4 * SECOND);
    cluster.world.network.default = link;
    cluster.bring_online(2, away);
    cluster.connect_all();
    cluster
}

fn has_converged(cluster: &TestCluster) -> bool {
    cluster.store(1).vector() == cluster.store(2).vector()
}

/// Runs until the stores agree, calling `each` every 100 ms. Returns how long that took.
fn converge(cluster: &mut TestCluster, mut each: impl FnMut(&mut TestCluster, u32)) -> Duration {
    for step in 0..3_000 {
        if has_converged(cluster) {
            assert!(cluster.are_equal());
            return 100 * step * MILLI;
        }
        each(cluster, step);
        cluster.run(100 * MILLI);
    }
    panic!("no convergence after {} bytes", cluster.sent(1));
}

fn part_number(packet: &Packet) -> Option<u32> {
    match Message::decode(&packet.bytes) {
        Ok(Message::Part { number, .. }) => Some(number),
        _ => None,
    }
}

/// Delivers what is in flight, and the responses, except for the packets that `is_lost` selects.
fn deliver_except(cluster: &mut TestCluster, mut is_lost: impl FnMut(&Packet) -> bool) {
    loop {
        let packets = cluster.world.intercept();
        if packets.is_empty() {
            return;
        }
        for packet in packets.into_iter().filter(|packet| !is_lost(packet)) {
            cluster.deliver(packet);
        }
    }
}

#[test]
fn a_backlog_is_transferred_at_close_to_the_speed_of_the_link() {
    for (delay, kbits) in [(20, 100), (75, 3_000), (300, 1_000), (1, 100_000)] {
        for (count, size, resets) in [(2_000, 500, false), (2_000, 500, true), (16, 62_500, true)] {
            let mut cluster = backlog(link(delay, kbits), count, size, resets);
            let took = converge(&mut cluster, |_, _| {});
            let case = format!(
                "{kbits} kbit/s, {size} bytes: {took:?}, {}",
                cluster.sent(1)
            );
            assert!(cluster.sent(1) < 1_300_000, "{case}");
            let limit = 10_500_000 / kbits + 16 * delay + 500;
            assert!(took < Duration::from_millis(limit), "{case}");
            assert_eq!(cluster.store(2).counters().resets > 0, resets, "{case}");
        }
    }
}

#[test]
fn a_large_backlog_is_transferred_with_at_most_32768_entries_queued_at_a_time() {
    for is_overwritten in [false, true] {
        let mut cluster = backlog(link(20, 2_000), 80_000, 4, false);
        let mut most = 0;
        converge(&mut cluster, |cluster, step| {
            let queued = cluster.store(1).queued_for_transfers();
            // The sender queues 32,768 entries at a time. Overwrite the entries around the first batch's end.
            if is_overwritten && most == 0 && queued > 0 {
                (32_700..32_800)
                    .for_each(|n| cluster.put(1, &format!("{n:05}"), &step.to_string()));
            }
            most = most.max(queued);
        });
        assert!((1..=32_768).contains(&most), "{most}");
    }
}

#[test]
fn a_full_resync_whose_list_of_dots_needs_several_messages_drops_only_deleted_entries() {
    let mut cluster = TestCluster::new(2, 1);
    cluster.put(1, "stale", "x");
    cluster.run(4 * SECOND);
    let away = cluster.take_offline(2);
    cluster.connect_all();
    for n in 0..PART_MAX {
        cluster.put(1, &n.to_string(), "");
    }
    cluster.delete(1, "stale");
    cluster.run(4 * SECOND);
    cluster.bring_online(2, away);
    cluster.connect_all();
    let mut has_lost_one = false;
    converge(&mut cluster, |cluster, _| {
        cluster.input(2, datagram(1, &Message::Pull(0)));
        deliver_except(cluster, |packet| {
            assert!(packet.bytes.len() <= PART_MAX);
            let is_live = matches!(Message::decode(&packet.bytes), Ok(Message::Part { marker: Some(it), .. }) if it.is_piece());
            is_live && !std::mem::replace(&mut has_lost_one, true)
        });
    });
    assert!(has_lost_one && cluster.store(2).counters().resets > 0);
    assert_eq!(cluster.store(2).get(b"stale"), None);
}

#[test]
fn a_large_full_resync_is_not_downloaded_twice_when_two_peers_can_send_it() {
    let mut cluster = TestCluster::new(3, 1);
    let away = cluster.take_offline(3);
    cluster.connect_all();
    for n in 0..400 {
        cluster.put(1, &n.to_string(), &"x".repeat(50_000));
    }
    cluster.put(1, "gone", "x");
    cluster.delete(1, "gone");
    cluster.run(10 * SECOND);
    let before = cluster.sent(1) + cluster.sent(2);
    cluster.world.network.default = link(20, 20_000);
    cluster.bring_online(3, away);
    cluster.connect_all();
    cluster.run(30 * SECOND);
    assert!(cluster.are_equal() && cluster.store(3).counters().resets > 0);
    let sent = cluster.sent(1) + cluster.sent(2) - before;
    assert!(sent < 27_000_000, "{sent}");
}

#[test]
fn a_backlog_is_not_fetched_again_while_it_waits_for_the_disk() {
    let mut cluster = TestCluster::new(2, 1);
    cluster.connect_all();
    cluster.run(2 * SECOND);
    cluster.disk(2).latency = Some(3 * SECOND);
    for n in 0..1_000 {
        cluster.put(1, &n.to_string(), &"x".repeat(1_000));
    }
    cluster.run(20 * SECOND);
    assert!(cluster.are_equal());
    assert!(cluster.sent(1) < 1_300_000, "{}", cluster.sent(1));
}

#[test]
fn a_slow_link_has_at_most_three_seconds_of_data_queued() {
    for kbits in [100, 200, 400, 1_000] {
        let mut cluster = backlog(link(20, kbits), 4_000, 100, false);
        converge(&mut cluster, |cluster, step| {
            let carried = u64::from(step) * kbits * 125 / 10;
            let queued = cluster.sent(1).saturating_sub(carried);
            assert!(queued <= 3 * kbits * 125, "{kbits} kbit/s: {queued}");
        });
    }
}

#[test]
fn frequent_anti_entropy_rounds_do_not_restart_a_slow_transfer() {
    let mut cluster = backlog(link(600, 1_000), 2_000, 500, false);
    converge(&mut cluster, |cluster, _| {
        cluster.input(2, datagram(1, &Message::Pull(0)));
    });
    assert!(cluster.sent(1) < 1_400_000, "{}", cluster.sent(1));
}

#[test]
fn a_transfer_resumes_after_each_broken_connection() {
    for resets in [false, true] {
        let mut cluster = backlog(link(20, 200), 2_000, 500, resets);
        let mut breaks = 0;
        let took = converge(&mut cluster, |cluster, step| {
            if step % 80 == 79 {
                breaks += u64::from(!cluster.world.intercept().is_empty());
            }
        });
        let sent = cluster.sent(1);
        assert!(breaks >= 5 && took < 100 * SECOND, "{breaks}, {took:?}");
        assert!(sent < 1_100_000 + breaks * 40_000, "{breaks}, {sent}");
    }
}

#[test]
fn a_lost_final_part_of_a_full_resync_is_resent_without_the_earlier_parts() {
    let mut cluster = backlog(link(1, 0), 2_000, 500, true);
    deliver_except(&mut cluster, |packet| {
        let message = Message::decode(&packet.bytes);
        matches!(message, Ok(Message::Part { marker, .. }) if marker.is_some())
    });
    assert!(cluster.store(2).is_empty());
    assert!(converge(&mut cluster, |_, _| {}) < 4 * SECOND);
    assert!(cluster.sent(1) < 1_200_000, "{}", cluster.sent(1));
}

#[test]
fn a_small_busy_cluster_sends_each_value_less_than_twice_per_receiving_node() {
    let mut cluster = TestCluster::new(6, 1);
    cluster.run(5 * SECOND);
    for n in 0..1_000 {
        cluster.put(1 + n % 6, &format!("key {n}"), &"x".repeat(200));
        cluster.run(SECOND / 200);
    }
    cluster.run(3 * SECOND);
    assert!(cluster.are_equal());
    let sent: u64 = (1..=6).map(|id| cluster.sent(id)).sum();
    assert!(sent < 1_000 * 200 * 5 * 2, "{sent}");
}

#[test]
fn a_sync_with_a_lost_part_merges_the_other_parts_without_completing() {
    let mut cluster = backlog(link(1, 0), 25, 500, false);
    deliver_except(&mut cluster, |packet| part_number(packet) == Some(1));
    assert_eq!(cluster.store(2).len(), 17);
    assert!(!has_converged(&cluster));
}

#[test]
fn a_transfer_completes_within_six_seconds_after_its_sender_restarts() {
    let mut cluster = backlog(link(20, 1_000), 2_000, 500, false);
    cluster.run(7 * SECOND);
    assert!(!has_converged(&cluster));
    cluster.boot(1);
    cluster.connect_all();
    assert!(converge(&mut cluster, |_, _| {}) < 6 * SECOND);
}

/// The sender's control messages are lost, so it never resends the lost part.
#[test]
fn a_stalled_transfer_is_requested_again_if_its_sender_cannot_resume_it() {
    let mut cluster = backlog(link(1, 0), 2_000, 500, true);
    deliver_except(&mut cluster, |packet| part_number(packet) == Some(5));
    for _ in 0..13 {
        cluster.world.skip(SECOND);
        (1..=2).for_each(|id| cluster.input(id, Input::Tick));
        deliver_except(&mut cluster, |packet| part_number(packet) >= Some(1 << 31));
    }
    assert!(has_converged(&cluster));
}

/// Feeds a store a message at `millis`, and returns the id of the sync request that it sends, if any.
fn request_after(store: &mut Store, millis: u64, message: &Message) -> Option<u32> {
    store.handle(Time(millis * 1_000), datagram(2, message));
    let outputs: Vec<Output> = std::iter::from_fn(|| store.poll()).collect();
    outputs.iter().find_map(|output| match output {
        Output::Send(_, _, bytes) => match Message::decode(bytes) {
            Ok(Message::Vector { exchange, .. }) => Some(exchange),
            _ => None,
        },
        _ => None,
    })
}

#[test]
fn the_request_timeout_rises_and_falls_with_the_latency() {
    let mut store = lone_store();
    store.handle(Time::ZERO, peers(&[2]));
    let pull = Message::Pull(1);
    let mut now = 0;
    let mut timeout_after = |latencies: &[u64]| {
        for latency in latencies {
            now += 11_000;
            let response = Message::Part {
                exchange: request_after(&mut store, now, &pull).unwrap(),
                number: 0,
                whole: false,
                entries: Vec::new(),
                marker: Some(Box::default()),
            };
            now += latency;
            request_after(&mut store, now, &response);
        }
        request_after(&mut store, now, &pull).unwrap();
        (1..).find(|wait| request_after(&mut store, now + wait, &pull).is_some())
    };
    assert_eq!(timeout_after(&[700]), Some(1_400));
    assert_eq!(timeout_after(&[1, 1, 1, 1]), Some(20));
}

#[test]
fn under_continuous_writes_a_node_sends_on_average_at_most_800_bytes_per_entry() {
    for (nodes, limit) in [(3, 300), (6, 800)] {
        let mut cluster = TestCluster::new(nodes, 1);
        cluster.world.network.default = Link::lan();
        for n in 0..2_000 {
            cluster.put(n % nodes + 1, &format!("{n:020}"), &"x".repeat(80));
            cluster.run(2 * MILLI);
        }
        cluster.run(2 * SECOND);
        assert!(cluster.stores().all(|store| store.len() == 2_000));
        let each = (1..=nodes).map(|id| cluster.sent(id)).sum::<u64>() / nodes / 2_000;
        assert!(each <= limit, "{nodes} nodes: {each} bytes");
    }
}
