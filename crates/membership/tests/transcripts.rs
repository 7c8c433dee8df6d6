//! Scripts: what one node is told, and exactly what it does.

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

/// Alice and all that she has done since she was last asked.
struct Script {
    alice: Membership,
    now: u64,
}

/// What a node does, without what it sends.
type Deeds = Vec<Output>;
/// What a node sends, and to whom.
type Letters = Vec<(SocketAddr, Way, Packet)>;

impl Script {
    fn new(defect: Defect) -> Self {
        let mut config = Config::lan(member(ALICE, State::Alive, 100), 1);
        config.defect = defect;
        let alice = Membership::new(config).expect("settings within their bounds");
        let mut script = Self { alice, now: 1_000 };
        script.alice.handle(Time(script.now), Input::Tick);
        script.drain();
        script
    }

    /// Alice, who has heard of Bob, Carol and Dave.
    fn with_others() -> Self {
        let mut script = Self::new(Defect::None);
        let claims = [BOB, CAROL, DAVE].map(|id| about(id, State::Alive, 100, &[]));
        script.hear(CAROL, Message::Gossip, &claims);
        // The round of news in which she tells of them is over; the next may follow at once.
        script.pass(50);
        script
    }

    fn hear(&mut self, sender: NodeId, message: Message, claims: &[Claim]) -> (Deeds, Letters) {
        let packet = Packet {
            sender,
            message,
            claims: claims.to_vec(),
        };
        let input = Input::Received(at(sender), Way::Datagram, encode(&packet));
        self.alice.handle(Time(self.now), input);
        self.drain()
    }

    fn pass(&mut self, ms: u64) -> (Deeds, Letters) {
        let until = self.now + ms * 1_000;
        while let Some(due) = self.alice.deadline().filter(|due| due.0 <= until) {
            self.now = due.0;
            self.alice.handle(due, Input::Tick);
        }
        self.now = until;
        self.drain()
    }

    fn drain(&mut self) -> (Deeds, Letters) {
        let (mut deeds, mut letters) = (Vec::new(), Vec::new());
        while let Some(output) = self.alice.poll() {
            match output {
                Output::Send(to, way, bytes) => {
                    letters.push((to, way, decode(&bytes).expect("what is sent can be read")));
                }
                other => deeds.push(other),
            }
        }
        (deeds, letters)
    }

    fn believes(&self, id: NodeId) -> Option<(State, u64)> {
        self.alice.member(id).map(|m| (m.state, m.incarnation.0))
    }
}

#[test]
fn equal_incarnation_does_not_refute_a_suspicion() {
    let mut script = Script::with_others();
    script.hear(
        CAROL,
        Message::Gossip,
        &[about(BOB, State::Suspect, 100, &[CAROL])],
    );
    let (deeds, _) = script.hear(BOB, Message::Gossip, &[about(BOB, State::Alive, 100, &[])]);
    assert_eq!(deeds, []);
    assert_eq!(script.believes(BOB), Some((State::Suspect, 100)));
}

#[test]
fn a_refuted_suspicion_never_becomes_death() {
    let mut script = Script::with_others();
    script.hear(
        CAROL,
        Message::Gossip,
        &[about(BOB, State::Suspect, 100, &[CAROL])],
    );
    script.hear(BOB, Message::Gossip, &[about(BOB, State::Alive, 101, &[])]);
    let again = about(BOB, State::Suspect, 100, &[CAROL, DAVE]);
    let (deeds, _) = script.hear(DAVE, Message::Gossip, &[again]);
    assert_eq!(deeds, []);
    assert_eq!(script.believes(BOB), Some((State::Alive, 101)));
}

#[test]
fn each_accuser_is_said_once_with_the_life_it_accuses() {
    let mut script = Script::with_others();
    let claim = about(BOB, State::Suspect, 100, &[CAROL]);
    let (deeds, _) = script.hear(CAROL, Message::Gossip, std::slice::from_ref(&claim));
    let accused = |by| Output::Accused {
        member: BOB,
        by,
        incarnation: Incarnation(100),
    };
    let suspect = member(BOB, State::Suspect, 100);
    assert_eq!(deeds, [Output::Changed(suspect), accused(CAROL)]);
    assert_eq!(script.hear(CAROL, Message::Gossip, &[claim]).0, []);
    let more = about(BOB, State::Suspect, 100, &[CAROL, DAVE]);
    assert_eq!(
        script.hear(DAVE, Message::Gossip, &[more]).0,
        [accused(DAVE)]
    );
}

#[test]
fn a_suspicion_is_looked_into_at_once() {
    let mut script = Script::with_others();
    let claim = about(BOB, State::Suspect, 100, &[CAROL]);
    let (_, letters) = script.hear(CAROL, Message::Gossip, &[claim]);
    let pinged = letters.iter().find(|(to, _, packet)| {
        *to == at(BOB) && matches!(packet.message, Message::Ping { to: BOB, .. })
    });
    let (_, _, packet) = pinged.expect("Bob is asked");
    // The buddy system: Bob hears first of what he is accused of.
    assert_eq!(packet.claims[0].id(), BOB);
}

#[test]
fn any_claim_about_oneself_is_gone_past() {
    for (state, incarnation, past) in [
        (State::Suspect, 100, 101),
        (State::Dead, 100, 101),
        (State::Left, 100, 101),
        (State::Dead, 70_000, 70_001),
        (State::Alive, 70_000, 70_001),
    ] {
        let mut script = Script::with_others();
        let claim = about(ALICE, state, incarnation, &[]);
        let (deeds, letters) = script.hear(BOB, Message::Gossip, &[claim]);
        assert_eq!(deeds, [Output::Changed(member(ALICE, State::Alive, past))]);
        let told = letters.iter().flat_map(|letter| &letter.2.claims);
        assert!(
            told.into_iter()
                .any(|claim| claim.rank() == (Incarnation(past), 0))
        );
    }
}

#[test]
fn another_address_for_oneself_is_corrected_too() {
    let mut script = Script::with_others();
    let mut elsewhere = member(ALICE, State::Alive, 100);
    elsewhere.address = at(DAVE);
    let born = Incarnation(100);
    let claim = Claim::About {
        member: elsewhere,
        born,
        accusers: Vec::new(),
        age_s: 0,
    };
    script.hear(BOB, Message::Gossip, &[claim]);
    assert_eq!(script.believes(ALICE), Some((State::Alive, 101)));
}

#[test]
fn what_one_says_of_oneself_needs_no_answer() {
    let mut script = Script::with_others();
    let (deeds, _) = script.hear(
        BOB,
        Message::Gossip,
        &[about(ALICE, State::Alive, 100, &[])],
    );
    assert_eq!(deeds, []);
    let old = about(ALICE, State::Alive, 40, &[]);
    assert_eq!(script.hear(BOB, Message::Gossip, &[old]).0, []);
}

#[test]
fn who_is_held_for_dead_hears_so_in_the_answer() {
    let mut script = Script::with_others();
    script.hear(CAROL, Message::Gossip, &[about(BOB, State::Dead, 100, &[])]);
    let question = Message::Ping {
        seq: 9,
        to: ALICE,
        digest: 0,
    };
    let (_, letters) = script.hear(BOB, question, &[]);
    let (to, _, answer) = letters.last().expect("an answer");
    assert_eq!(*to, at(BOB));
    assert!(matches!(answer.message, Message::Ack { seq: 9, .. }));
    assert_eq!(answer.claims[0], about(BOB, State::Dead, 100, &[]));
}

#[test]
fn a_question_meant_for_another_is_not_answered() {
    let mut script = Script::with_others();
    let question = Message::Ping {
        seq: 9,
        to: DAVE,
        digest: 0,
    };
    assert_eq!(script.hear(BOB, question, &[]).1, []);
}

#[test]
fn silence_everywhere_is_blamed_on_oneself_before_others() {
    let mut script = Script::with_others();
    script.pass(1_500);
    assert!(script.alice.health() > 0);
}

/// Broken once: after a cut it was asked so rarely that a death was noticed after twelve seconds.
#[test]
fn whoever_is_answered_again_in_time_is_well_within_seconds() {
    let mut script = Script::with_others();
    script.pass(3_000);
    let sick = script.alice.health();
    assert!(sick >= 4, "{sick}");
    let mut tenths = 0;
    while script.alice.health() > 0 {
        tenths += 1;
        assert!(
            tenths <= 10 * (u32::from(sick) + 4),
            "{tenths} tenths of a second"
        );
        for _ in 0..20 {
            let (_, letters) = script.pass(5);
            for (to, _, letter) in letters {
                let Message::Ping { seq, .. } = letter.message else {
                    continue;
                };
                let sender = NodeId(match to {
                    SocketAddr::V4(to) => to.ip().octets()[3].into(),
                    SocketAddr::V6(_) => unreachable!("all have addresses of four bytes"),
                });
                let digest = script.alice.digest();
                let settled = true;
                let ack = Message::Ack {
                    seq,
                    digest,
                    settled,
                };
                script.hear(sender, ack, &[]);
            }
        }
    }
}

#[test]
fn without_nacks_in_mind_the_health_stays_perfect() {
    let mut script = Script::new(Defect::NoNacks);
    let claims = [BOB, CAROL, DAVE].map(|id| about(id, State::Alive, 100, &[]));
    script.hear(CAROL, Message::Gossip, &claims);
    script.pass(5_000);
    assert_eq!(script.alice.health(), 0);
}

#[test]
fn an_indirect_probe_is_made_and_its_failure_is_said() {
    let mut script = Script::with_others();
    let patience_ms = 200;
    let indirect = Message::Ask {
        seq: 5,
        target: BOB,
        address: at(BOB),
        patience_ms,
    };
    let (_, letters) = script.hear(CAROL, indirect, &[]);
    assert!(
        letters
            .iter()
            .any(|l| l.0 == at(BOB) && matches!(l.2.message, Message::Ping { .. }))
    );
    let (_, letters) = script.pass(250);
    let nack =
        |l: &(SocketAddr, Way, Packet)| l.0 == at(CAROL) && l.2.message == Message::Nack { seq: 5 };
    assert!(letters.iter().any(nack));
}

#[test]
fn a_dead_member_is_remembered_for_a_day_and_no_longer() {
    let mut script = Script::with_others();
    let mut claim = about(BOB, State::Dead, 100, &[]);
    if let Claim::About { age_s, .. } = &mut claim {
        *age_s = 86_400 - 2;
    }
    script.hear(
        CAROL,
        Message::Gossip,
        &[about(CAROL, State::Left, 100, &[]), claim],
    );
    let (deeds, _) = script.pass(2_500);
    assert!(deeds.contains(&Output::Forgotten(BOB)), "{deeds:?}");
    assert_eq!(script.believes(CAROL), Some((State::Left, 100)));
}

#[test]
fn who_left_is_not_brought_back_by_older_news() {
    let mut script = Script::with_others();
    script.hear(BOB, Message::Gossip, &[about(BOB, State::Left, 101, &[])]);
    for old in [
        about(BOB, State::Alive, 101, &[]),
        about(BOB, State::Dead, 101, &[]),
    ] {
        assert_eq!(script.hear(CAROL, Message::Gossip, &[old]).0, []);
    }
    script.hear(BOB, Message::Gossip, &[about(BOB, State::Alive, 102, &[])]);
    assert_eq!(script.believes(BOB), Some((State::Alive, 102)));
}

#[test]
fn an_old_table_makes_nobody_dead_who_lives_here() {
    let mut script = Script::with_others();
    let exchange = Message::Sync {
        mask: u64::MAX,
        reply: false,
    };
    script.hear(CAROL, exchange, &[about(BOB, State::Dead, 100, &[])]);
    assert_eq!(script.believes(BOB), Some((State::Suspect, 100)));
}

#[test]
fn a_stall_is_noticed_and_delays_every_verdict() {
    let suspect = about(
        BOB,
        State::Suspect,
        100,
        &[CAROL, DAVE, NodeId(5), NodeId(6)],
    );
    let outcome = |defect| {
        let mut script = Script::new(defect);
        let claims = [BOB, CAROL, DAVE].map(|id| about(id, State::Alive, 100, &[]));
        script.hear(CAROL, Message::Gossip, &claims);
        script.hear(CAROL, Message::Gossip, std::slice::from_ref(&suspect));
        script.now += 5_000_000;
        script.alice.handle(Time(script.now), Input::Tick);
        (script.believes(BOB), script.alice.counters().stalls)
    };
    assert_eq!(outcome(Defect::None), (Some((State::Suspect, 100)), 1));
    assert_eq!(
        outcome(Defect::IgnoresOwnStalls),
        (Some((State::Dead, 100)), 0)
    );
}

#[test]
fn the_first_deadline_is_now_and_any_start_will_do() {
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
