//! Scripted membership scenarios, each run with a few seeds.

use std::collections::BTreeSet;

use ::membership::{Member, Meta, State};
use base::{Duration, NodeId, Time};
use sim_protocols::membership::{Call, Observation, Peer};
use world::{DiskAfter, Fault, Happened, Host, Link, Plan, Step, World};

const MINUTE: Duration = Duration::from_secs(60);

/// Nodes that join through host 0 when they boot. Host 0 joins through host 1.
struct Cluster {
    world: World<Peer>,
    observed: Vec<(Time, Host, Observation)>,
}

impl Cluster {
    fn new(seed: u64, hosts: u32, link: Link) -> Self {
        let mut plan = Plan::fault_free(seed, hosts, MINUTE * 60);
        plan.link = link;
        Self {
            world: World::new(plan, |boot| Peer::new(&boot, None)),
            observed: Vec::new(),
        }
    }

    fn until(&mut self, seconds: u64) -> &mut Self {
        while self.world.now() < Time(seconds * 1_000_000) {
            let Some(step) = self.world.step() else {
                break;
            };
            self.follow(step);
        }
        self
    }

    fn follow(&mut self, step: Step<Peer>) {
        let Some(host) = step.host else {
            return;
        };
        if step.what == Happened::Booted {
            let other = Host(u32::from(host == Host(0)));
            let join = Call::Join(vec![self.world.address(other)]);
            self.world.call_at(step.at, host, join);
        }
        for observation in step.observed {
            if matches!(observation, Observation::Refused(_) | Observation::Left) {
                let stop = Fault::Crash(host, Duration::from_secs(3), DiskAfter::Kept);
                self.world.fault_at(step.at, stop);
            }
            self.observed.push((step.at, host, observation));
        }
    }

    fn fault(&mut self, fault: Fault) -> &mut Self {
        self.world.fault_at(self.world.now(), fault);
        self
    }

    fn call(&mut self, host: u32, call: Call) -> &mut Self {
        self.world.call_at(self.world.now(), Host(host), call);
        self
    }

    fn id(&self, host: u32) -> NodeId {
        self.world.node(Host(host)).expect("it runs").id()
    }

    fn seen(&self, at: u32, id: NodeId) -> Option<Member> {
        let core = self.world.node(Host(at)).and_then(Peer::core)?;
        core.members().find(|member| member.id == id).cloned()
    }

    /// The states in which the other running nodes list this identity.
    fn states(&self, id: NodeId) -> BTreeSet<Option<State>> {
        let others = self.world.nodes().filter(|(_, peer)| peer.id() != id);
        let seen = others.map(|(host, _)| self.seen(host.0, id));
        seen.map(|member| member.map(|m| m.state)).collect()
    }

    fn reported(&self, wanted: impl Fn(&Observation) -> bool) -> usize {
        self.observed
            .iter()
            .filter(|(.., observation)| wanted(observation))
            .count()
    }
}

fn only(state: State) -> BTreeSet<Option<State>> {
    BTreeSet::from([Some(state)])
}

#[test]
fn a_member_that_leaves_is_listed_as_left_everywhere_and_never_as_dead() {
    for seed in 0..30 {
        let mut cluster = Cluster::new(seed, 5, Link::lossy(100));
        cluster.until(10);
        let gone = cluster.id(3);
        cluster.call(3, Call::Leave).until(12);
        assert_eq!(cluster.states(gone), only(State::Left), "seed {seed}");
        let dead = |observation: &Observation| matches!(observation, Observation::Changed(m) if m.state == State::Dead);
        assert_eq!(cluster.reported(dead), 0, "seed {seed}");
        cluster.until(30);
        assert_eq!(
            cluster.states(gone),
            only(State::Alive),
            "seed {seed}: back"
        );
    }
}

#[test]
fn new_metadata_and_a_new_address_reach_every_node() {
    for seed in 0..30 {
        let mut cluster = Cluster::new(seed, 5, Link::lossy(100));
        cluster.until(10);
        let id = cluster.id(2);
        let meta = Meta {
            weight: 7,
            ..cluster.seen(2, id).expect("itself").meta
        };
        let call = Call::Describe(meta.clone());
        cluster.call(2, call).fault(Fault::Move(Host(2))).until(13);
        let there = cluster.world.address(Host(2));
        for at in 0..5 {
            let member = cluster.seen(at, id).expect("known");
            assert_eq!(
                (&member.meta, member.address),
                (&meta, there),
                "seed {seed} at {at}"
            );
        }
    }
}

#[test]
fn a_joining_node_with_a_duplicate_name_is_refused() {
    for seed in 0..30 {
        let plan = Plan::fault_free(seed, 4, MINUTE);
        let make = |boot: world::Boot| {
            let name = if boot.host == Host(3) { 1 } else { boot.host.0 };
            Peer::named(&boot, format!("n{name}").into(), None)
        };
        let mut world = World::empty(plan, make);
        for host in 0..3 {
            world.boot_at(Time(0), Host(host));
        }
        world.boot_at(Time(10_000_000), Host(3));
        let observed = Vec::new();
        let mut cluster = Cluster { world, observed };
        cluster.until(30);
        let refused: BTreeSet<Host> = cluster
            .observed
            .iter()
            .filter(|(.., observation)| matches!(observation, Observation::Refused(_)))
            .map(|(_, host, _)| *host)
            .collect();
        assert_eq!(refused, BTreeSet::from([Host(3)]), "seed {seed}");
        let holder = cluster.id(1);
        assert_eq!(cluster.states(holder), only(State::Alive), "seed {seed}");
    }
}

#[test]
fn a_node_that_lost_its_disk_reuses_its_name_once_the_old_identity_is_dead() {
    for seed in 0..30 {
        let mut cluster = Cluster::new(seed, 5, Link::lan());
        cluster.until(10);
        let old = cluster.id(4);
        let wiped = Fault::Crash(Host(4), Duration::from_secs(1), DiskAfter::Wiped);
        cluster.fault(wiped).until(40);
        let new = cluster.id(4);
        assert_ne!(old, new, "seed {seed}");
        assert_eq!(cluster.states(new), only(State::Alive), "seed {seed}");
        let still = cluster.states(old);
        let living = still.contains(&Some(State::Alive)) || still.contains(&Some(State::Suspect));
        assert!(!living, "seed {seed}: {still:?}");
    }
}

#[test]
fn a_forgotten_member_stays_forgotten() {
    for seed in 0..30 {
        let mut cluster = Cluster::new(seed, 5, Link::lossy(100));
        cluster.until(10);
        let gone = cluster.id(4);
        let permanent = Fault::Crash(Host(4), MINUTE * 600, DiskAfter::Kept);
        cluster.fault(permanent).until(40);
        assert_eq!(cluster.states(gone), only(State::Dead), "seed {seed}");
        cluster.call(1, Call::Forget(gone)).until(60);
        assert_eq!(cluster.states(gone), BTreeSet::from([None]), "seed {seed}");
    }
}

#[test]
fn a_dead_member_is_remembered_for_a_day_and_no_longer() {
    let mut cluster = Cluster::new(1, 3, Link::lan());
    let mut plan = Plan::fault_free(1, 3, MINUTE * 60 * 26);
    plan.link = Link::lan();
    cluster.world = World::new(plan, |boot| Peer::new(&boot, None));
    cluster.until(10);
    let gone = cluster.id(2);
    let permanent = Fault::Crash(Host(2), MINUTE * 60 * 100, DiskAfter::Kept);
    cluster.fault(permanent).until(23 * 3_600);
    assert_eq!(cluster.states(gone), only(State::Dead));
    cluster.until(25 * 3_600);
    assert_eq!(cluster.states(gone), BTreeSet::from([None]));
}

#[test]
fn nodes_that_all_restart_at_once_find_each_other() {
    for seed in 0..30 {
        let mut cluster = Cluster::new(seed, 12, Link::lan());
        cluster.until(10);
        cluster
            .fault(Fault::CrashAll(Duration::from_secs(5)))
            .until(25);
        for host in 0..12 {
            let id = cluster.id(host);
            assert_eq!(cluster.states(id), only(State::Alive), "seed {seed}");
        }
    }
}
