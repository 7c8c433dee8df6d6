//! Tests with a small node that greets all peers once a second and persists each greeting.

use std::collections::BTreeSet;

use super::*;
use crate::{DiskAfter, Link, Mix};

#[derive(Debug)]
struct Greeter {
    me: SocketAddr,
    peers: Vec<SocketAddr>,
    due: Time,
    transaction: u64,
    effects: Vec<Effect<String>>,
}

impl Greeter {
    fn new(boot: &Boot, hosts: u32) -> Self {
        Self {
            me: boot.address,
            peers: (0..hosts).map(|n| Host(n).address(0)).collect(),
            due: boot.now + Duration::from_secs(1),
            transaction: 0,
            effects: vec![Effect::Report(format!("booted with {}", boot.disk.len()))],
        }
    }
}

impl Node for Greeter {
    type Call = u8;
    type Observation = String;

    fn received(&mut self, _: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.transaction += 1;
        let received = vec![(from.to_string().into_bytes(), Some(bytes))];
        self.effects
            .push(Effect::Persist(self.transaction, received));
        self.effects
            .push(Effect::Report(format!("{way:?} from {from}")));
    }

    fn call(&mut self, _: Time, call: u8) {
        for &peer in self.peers.iter().filter(|peer| **peer != self.me) {
            self.effects
                .push(Effect::Send(peer, Way::Stream, vec![call]));
        }
    }

    fn persisted(&mut self, _: Time, transaction: u64) {
        assert!(transaction <= self.transaction);
        self.effects
            .push(Effect::Report(format!("persisted {transaction}")));
    }

    fn moved(&mut self, _: Time, to: SocketAddr) {
        self.me = to;
    }

    fn tick(&mut self, now: Time) {
        assert!(now >= self.due, "woken before the deadline");
        self.due = now + Duration::from_secs(1);
        for &peer in self.peers.iter().filter(|peer| **peer != self.me) {
            self.effects
                .push(Effect::Send(peer, Way::Datagram, vec![1; 20]));
        }
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.due)
    }

    fn poll(&mut self) -> Option<Effect<String>> {
        (!self.effects.is_empty()).then(|| self.effects.remove(0))
    }
}

fn world(plan: Plan) -> World<Greeter> {
    let hosts = plan.hosts;
    World::new(plan, move |boot| Greeter::new(&boot, hosts))
}

fn steps(plan: Plan) -> Vec<Step<Greeter>> {
    let mut world = world(plan);
    std::iter::from_fn(|| world.step()).collect()
}

/// The time, receiver and sender of each message that arrives.
fn arrivals(plan: Plan) -> Vec<(Time, Host, SocketAddr)> {
    let arrival = |step: Step<Greeter>| match step.what {
        Happened::Received(from, ..) => Some((step.at, step.host.expect("a receiver"), from)),
        _ => None,
    };
    steps(plan).into_iter().filter_map(arrival).collect()
}

fn generated(seed: u64) -> Plan {
    let (fault_phase, healthy_phase) = (Duration::from_secs(20), Duration::from_secs(5));
    Plan::generate(seed, 4, Mix::all(), fault_phase, healthy_phase)
}

#[test]
fn the_same_seed_gives_the_same_steps() {
    for seed in 0..30 {
        let run = || format!("{:?}", steps(generated(seed)));
        assert_eq!(run(), run(), "seed {seed}");
    }
}

#[test]
fn all_hosts_reach_each_other_after_the_faults_end() {
    for seed in 0..100 {
        let mut plan = generated(seed);
        plan.faults
            .retain(|(_, fault)| !matches!(fault, Fault::Move(_)));
        let healthy_from = plan.healthy_from;
        let healthy = arrivals(plan).into_iter().filter(|it| it.0 > healthy_from);
        let pairs: BTreeSet<_> = healthy.map(|(_, to, from)| (to, from)).collect();
        assert_eq!(pairs.len(), 12, "seed {seed}");
    }
}

#[test]
fn a_stalled_process_receives_its_queued_messages_when_it_resumes() {
    let mut plan = Plan::fault_free(1, 2, Duration::from_secs(10));
    let pause = Fault::Pause(Host(0), Duration::from_secs(5));
    plan.faults.push((Time(2_500_000), pause));
    let mut received = arrivals(plan);
    received.retain(|(_, to, _)| *to == Host(0));
    let waited = received.iter().filter(|it| it.0 == Time(7_500_000)).count();
    assert_eq!(waited, 5, "{received:?}");
    assert!(received.len() >= 9);
}

#[test]
fn a_stream_message_is_lost_if_its_receiver_restarts() {
    let mut plan = Plan::fault_free(1, 2, Duration::from_secs(3));
    plan.link = Link::distant(500);
    plan.faults.push((
        Time(1_200_000),
        Fault::Crash(Host(1), Duration::from_millis(1), DiskAfter::Kept),
    ));
    let mut world = world(plan);
    world.call_at(Time(1_100_000), Host(0), 9);
    let mut streams = 0;
    while let Some(step) = world.step() {
        streams += usize::from(matches!(step.what, Happened::Received(_, Way::Stream, _)));
    }
    assert_eq!(streams, 0);
}

#[test]
fn a_moved_host_is_unreachable_at_its_old_address() {
    let mut plan = Plan::fault_free(1, 2, Duration::from_secs(5));
    plan.faults.push((Time(2_500_000), Fault::Move(Host(1))));
    let mut after = arrivals(plan);
    after.retain(|(at, ..)| *at > Time(2_600_000));
    assert!(after.iter().all(|(_, to, _)| *to == Host(0)));
    assert!(after.iter().all(|(.., from)| *from == Host(1).address(1)));
    assert!(!after.is_empty());
}

#[test]
fn a_kept_disk_survives_a_crash_and_a_wiped_one_does_not() {
    for (after, expected) in [
        (DiskAfter::Kept, "booted with 1"),
        (DiskAfter::Wiped, "booted with 0"),
    ] {
        let mut plan = Plan::fault_free(1, 2, Duration::from_secs(5));
        let crash = Fault::Crash(Host(0), Duration::from_secs(1), after);
        plan.faults.push((Time(2_900_000), crash));
        let mut reports = steps(plan).into_iter().flat_map(|step| step.observed);
        assert!(reports.any(|line| line.contains(expected)), "{after:?}");
    }
}

#[test]
fn a_restart_drops_a_scheduled_reply_but_not_a_call() {
    let mut world = world(Plan::fault_free(1, 1, Duration::from_secs(1)));
    world.step().expect("it boots");
    world.reply_at(Time(10), Host(0), 1);
    world.reply_at(Time(500), Host(0), 2);
    world.call_at(Time(500), Host(0), 3);
    world.fault_at(
        Time(100),
        Fault::Crash(Host(0), Duration::ZERO, DiskAfter::Kept),
    );
    let calls = std::iter::from_fn(|| world.step()).filter_map(|step| match step.what {
        Happened::Called(call) => Some(call),
        _ => None,
    });
    assert_eq!(calls.collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn the_step_after_an_intercept_and_a_time_skip_is_the_overdue_tick() {
    let mut world = world(Plan::fault_free(1, 2, Duration::from_secs(9)));
    while world.step_until(Time(100)).is_some() {}
    assert_eq!(world.now(), Time(100));
    world.act(Host(0), |node, now| node.call(now, 7));
    let taken: Vec<_> = world
        .intercept()
        .into_iter()
        .map(|p| (p.to, p.bytes))
        .collect();
    assert_eq!(taken, [(Host(1).address(0), vec![7])]);
    world.skip(Duration::from_secs(5));
    let next = world.step().expect("a tick is overdue");
    assert_eq!((next.at, next.what), (Time(5_000_100), Happened::Ticked));
}
