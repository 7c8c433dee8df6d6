//! Scripted tests that feed inputs to one node and check its exact outputs.

use std::net::SocketAddr;

use base::{NodeId, Time, Way};
use membership::message::{Claim, Message, encode};
use membership::{
    Config, Defect, Incarnation, Input, Member, Membership, Meta, Output, Packet, Standing, State,
    decode,
};

const ALICE: NodeId = NodeId(1);
const BOB: NodeId = NodeId(2);
const CAROL: NodeId = NodeId(3);
const DAVE: NodeId = NodeId(4);

fn at(id: NodeId) -> SocketAddr {
    let last = u8::try_from(id.0).expect("few nodes");
    SocketAddr::from(([10, 0, 0, last], 7_000))
}

fn member(id: NodeId, state: State, incarnation: u64) -> Member {
    Member {
        id,
        name: format!("node-{}", id.0).into(),
        address: at(id),
        state,
        incarnation: Incarnation(incarnation),
        meta: Meta {
            zone: "a".into(),
            weight: 100,
            wire: (1, 1),
            standing: Standing::Usable,
        },
    }
}

fn about(id: NodeId, state: State, incarnation: u64, accusers: &[NodeId]) -> Claim {
    let member = member(id, state, incarnation);
    Claim::About {
        member,
        born: Incarnation(100),
        accusers: accusers.to_vec(),
        age_s: 0,
    }
}

/// The node under test, Alice, and the current time.
struct Script {
    alice: Membership,
    now: u64,
}

/// A node's outputs other than packets.
type Events = Vec<Output>;
/// The packets that a node sends, with their destinations.
type Sent = Vec<(SocketAddr, Way, Packet)>;

impl Script {
    /// Creates the node under test, Alice, with Bob, Carol and Dave in her member table.
    fn new(defect: Defect) -> Self {
        let mut config = Config::lan(member(ALICE, State::Alive, 100), 1);
        config.defect = defect;
        let alice = Membership::new(config).expect("settings within their bounds");
        let mut script = Self { alice, now: 1_000 };
        script.alice.handle(Time(script.now), Input::Tick);
        let claims = [BOB, CAROL, DAVE].map(|id| about(id, State::Alive, 100, &[]));
        script.gossip(CAROL, &claims);
        script
    }

    /// Creates Alice and her peers as [`Self::new`] does, without a defect, and runs until she is idle.
    fn with_others() -> Self {
        let mut script = Self::new(Defect::None);
        // Wait until Alice has finished gossiping about her peers, so that she sends the next update at once.
        script.advance(50);
        script
    }

    fn receive(&mut self, sender: NodeId, message: Message, claims: &[Claim]) -> (Events, Sent) {
        let packet = Packet {
            sender,
            message,
            claims: claims.to_vec(),
        };
        let input = Input::Received(at(sender), Way::Datagram, encode(&packet));
        self.alice.handle(Time(self.now), input);
        self.drain()
    }

    fn gossip(&mut self, sender: NodeId, claims: &[Claim]) -> (Events, Sent) {
        self.receive(sender, Message::Gossip, claims)
    }

    fn advance(&mut self, ms: u64) -> (Events, Sent) {
        let until = self.now + ms * 1_000;
        while let Some(due) = self.alice.deadline().filter(|due| due.0 <= until) {
            self.now = due.0;
            self.alice.handle(due, Input::Tick);
        }
        self.now = until;
        self.drain()
    }

    fn drain(&mut self) -> (Events, Sent) {
        let (mut events, mut sent) = (Vec::new(), Vec::new());
        while let Some(output) = self.alice.poll() {
            match output {
                Output::Send(to, way, bytes) => {
                    sent.push((to, way, decode(&bytes).expect("sent packets decode")));
                }
                other => events.push(other),
            }
        }
        (events, sent)
    }

    fn state_of(&self, id: NodeId) -> Option<(State, u64)> {
        self.alice.member(id).map(|m| (m.state, m.incarnation.0))
    }
}

#[test]
fn an_alive_claim_with_the_same_incarnation_does_not_refute_a_suspicion() {
    let mut script = Script::with_others();
    script.gossip(CAROL, &[about(BOB, State::Suspect, 100, &[CAROL])]);
    let (events, _) = script.gossip(BOB, &[about(BOB, State::Alive, 100, &[])]);
    assert_eq!(events, []);
    assert_eq!(script.state_of(BOB), Some((State::Suspect, 100)));
}

#[test]
fn late_gossip_does_not_revive_a_refuted_suspicion() {
    let mut script = Script::with_others();
    script.gossip(CAROL, &[about(BOB, State::Suspect, 100, &[CAROL])]);
    script.gossip(BOB, &[about(BOB, State::Alive, 101, &[])]);
    let again = about(BOB, State::Suspect, 100, &[CAROL, DAVE]);
    let (events, _) = script.gossip(DAVE, &[again]);
    assert_eq!(events, []);
    assert_eq!(script.state_of(BOB), Some((State::Alive, 101)));
}

#[test]
fn each_accuser_is_reported_once_with_the_suspected_incarnation() {
    let mut script = Script::with_others();
    let claim = about(BOB, State::Suspect, 100, &[CAROL]);
    let (events, _) = script.gossip(CAROL, std::slice::from_ref(&claim));
    let accused = |by| Output::Accused {
        member: BOB,
        by,
        incarnation: Incarnation(100),
    };
    let suspect = member(BOB, State::Suspect, 100);
    assert_eq!(events, [Output::Changed(suspect), accused(CAROL)]);
    assert_eq!(script.gossip(CAROL, &[claim]).0, []);
    let more = about(BOB, State::Suspect, 100, &[CAROL, DAVE]);
    assert_eq!(script.gossip(DAVE, &[more]).0, [accused(DAVE)]);
}

#[test]
fn a_new_suspect_is_pinged_immediately() {
    let mut script = Script::with_others();
    let claim = about(BOB, State::Suspect, 100, &[CAROL]);
    let (_, sent) = script.gossip(CAROL, &[claim]);
    let pinged = sent.iter().find(|(to, _, packet)| {
        *to == at(BOB) && matches!(packet.message, Message::Ping { to: BOB, .. })
    });
    let (_, _, packet) = pinged.expect("Bob is pinged");
    // The ping's first claim tells Bob that he is suspected (the "buddy system" of the Lifeguard paper).
    assert_eq!(packet.claims[0].id(), BOB);
}

#[test]
fn a_node_refutes_wrong_gossip_about_itself_with_a_higher_incarnation() {
    for (state, incarnation, higher) in [
        (State::Suspect, 100, 101),
        (State::Dead, 100, 101),
        (State::Left, 100, 101),
        (State::Dead, 70_000, 70_001),
        (State::Alive, 70_000, 70_001),
    ] {
        let mut script = Script::with_others();
        let claim = about(ALICE, state, incarnation, &[]);
        let (events, sent) = script.gossip(BOB, &[claim]);
        assert_eq!(
            events,
            [Output::Changed(member(ALICE, State::Alive, higher))]
        );
        let mut gossiped = sent.iter().flat_map(|packet| &packet.2.claims);
        assert!(gossiped.any(|claim| claim.rank() == (Incarnation(higher), 0)));
    }
}

#[test]
fn a_node_refutes_gossip_that_lists_it_at_a_wrong_address() {
    let mut script = Script::with_others();
    let mut claim = about(ALICE, State::Alive, 100, &[]);
    if let Claim::About { member, .. } = &mut claim {
        member.address = at(DAVE);
    }
    script.gossip(BOB, &[claim]);
    assert_eq!(script.state_of(ALICE), Some((State::Alive, 101)));
}

#[test]
fn a_node_does_not_refute_correct_or_outdated_gossip_that_it_is_alive() {
    let mut script = Script::with_others();
    let (events, _) = script.gossip(BOB, &[about(ALICE, State::Alive, 100, &[])]);
    assert_eq!(events, []);
    let old = about(ALICE, State::Alive, 40, &[]);
    assert_eq!(script.gossip(BOB, &[old]).0, []);
}

#[test]
fn a_member_that_is_considered_dead_learns_of_its_death_from_the_ack_to_its_ping() {
    let mut script = Script::with_others();
    script.gossip(CAROL, &[about(BOB, State::Dead, 100, &[])]);
    let ping = Message::Ping {
        seq: 9,
        to: ALICE,
        digest: 0,
    };
    let (_, sent) = script.receive(BOB, ping, &[]);
    let (to, _, answer) = sent.last().expect("an answer");
    assert_eq!(*to, at(BOB));
    assert!(matches!(answer.message, Message::Ack { seq: 9, .. }));
    assert_eq!(answer.claims[0], about(BOB, State::Dead, 100, &[]));
}

#[test]
fn a_ping_for_another_node_is_not_acknowledged() {
    let mut script = Script::with_others();
    let ping = Message::Ping {
        seq: 9,
        to: DAVE,
        digest: 0,
    };
    assert_eq!(script.receive(BOB, ping, &[]).1, []);
}

#[test]
fn local_health_worsens_when_no_peer_responds() {
    let mut script = Script::with_others();
    script.advance(1_500);
    assert!(script.alice.health() > 0);
}

/// A node with a high (bad) health score probes more slowly. This is a regression test: the score once stayed
/// high after a partition, so that detecting a failure took twelve seconds.
#[test]
fn local_health_recovers_within_seconds_once_acks_arrive_in_time() {
    let mut script = Script::with_others();
    script.advance(3_000);
    let score = script.alice.health();
    assert!(score >= 4, "{score}");
    let mut tenths = 0;
    while script.alice.health() > 0 {
        tenths += 1;
        assert!(
            tenths <= 10 * (u32::from(score) + 4),
            "{tenths} tenths of a second"
        );
        for _ in 0..20 {
            let (_, sent) = script.advance(5);
            for (_, _, packet) in sent {
                let Message::Ping {
                    seq, to: sender, ..
                } = packet.message
                else {
                    continue;
                };

                let digest = script.alice.digest();
                let settled = true;
                let ack = Message::Ack {
                    seq,
                    digest,
                    settled,
                };
                script.receive(sender, ack, &[]);
            }
        }
    }
}

#[test]
fn with_the_no_nacks_defect_the_local_health_score_stays_zero() {
    let mut script = Script::new(Defect::NoNacks);
    script.advance(5_000);
    assert_eq!(script.alice.health(), 0);
}

#[test]
fn an_indirect_probe_request_is_answered_with_a_nack_if_the_target_does_not_respond() {
    let mut script = Script::with_others();

    let indirect = Message::Ask {
        seq: 5,
        target: BOB,
        address: at(BOB),
        patience_ms: 200,
    };
    let (_, sent) = script.receive(CAROL, indirect, &[]);
    assert!(
        sent.iter()
            .any(|l| l.0 == at(BOB) && matches!(l.2.message, Message::Ping { .. }))
    );
    let (_, sent) = script.advance(250);
    let nack =
        |l: &(SocketAddr, Way, Packet)| l.0 == at(CAROL) && l.2.message == Message::Nack { seq: 5 };
    assert!(sent.iter().any(nack));
}

#[test]
fn a_dead_member_is_remembered_for_a_day_and_no_longer() {
    let mut script = Script::with_others();
    let mut claim = about(BOB, State::Dead, 100, &[]);
    if let Claim::About { age_s, .. } = &mut claim {
        *age_s = 86_400 - 2;
    }
    script.gossip(CAROL, &[about(CAROL, State::Left, 100, &[]), claim]);
    let (events, _) = script.advance(2_500);
    assert!(events.contains(&Output::Forgotten(BOB)), "{events:?}");
    assert_eq!(script.state_of(CAROL), Some((State::Left, 100)));
}

#[test]
fn stale_gossip_does_not_restore_a_member_that_left() {
    let mut script = Script::with_others();
    script.gossip(BOB, &[about(BOB, State::Left, 101, &[])]);
    for old in [
        about(BOB, State::Alive, 101, &[]),
        about(BOB, State::Dead, 101, &[]),
    ] {
        assert_eq!(script.gossip(CAROL, &[old]).0, []);
    }
    script.gossip(BOB, &[about(BOB, State::Alive, 102, &[])]);
    assert_eq!(script.state_of(BOB), Some((State::Alive, 102)));
}

#[test]
fn a_live_member_listed_as_dead_in_a_peers_table_only_becomes_a_suspect() {
    let mut script = Script::with_others();
    let exchange = Message::Sync {
        mask: u64::MAX,
        reply: false,
    };
    script.receive(CAROL, exchange, &[about(BOB, State::Dead, 100, &[])]);
    assert_eq!(script.state_of(BOB), Some((State::Suspect, 100)));
}

#[test]
fn a_suspicion_does_not_time_out_while_the_local_node_is_stalled() {
    let suspect = about(
        BOB,
        State::Suspect,
        100,
        &[CAROL, DAVE, NodeId(5), NodeId(6)],
    );
    let outcome = |defect| {
        let mut script = Script::new(defect);
        script.gossip(CAROL, std::slice::from_ref(&suspect));
        script.now += 5_000_000;
        script.alice.handle(Time(script.now), Input::Tick);
        (script.state_of(BOB), script.alice.counters().stalls)
    };
    assert_eq!(outcome(Defect::None), (Some((State::Suspect, 100)), 1));
    assert_eq!(
        outcome(Defect::IgnoresOwnStalls),
        (Some((State::Dead, 100)), 0)
    );
}

#[test]
fn a_late_first_tick_is_not_counted_as_a_stall() {
    let config = Config::lan(member(ALICE, State::Alive, 100), 1);
    let mut alice = Membership::new(config).expect("settings within their bounds");
    assert_eq!(alice.deadline(), Some(Time::ZERO));
    alice.handle(Time(7_000_000_000), Input::Tick);
    assert_eq!(alice.counters().stalls, 0);
    assert!(
        alice
            .deadline()
            .is_some_and(|due| due > Time(7_000_000_000))
    );
}
