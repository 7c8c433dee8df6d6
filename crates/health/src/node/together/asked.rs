//! What owners are asked by readers of other nodes, and what becomes of the question.

use super::*;
use crate::cluster::{Inquire, Section, Tell, WIRE, pack};

impl Scene {
    /// Asks one node for a target's account; what it says, and how long that took.
    fn account(&mut self, at: usize, name: &str) -> (Duration, Result<Account, Missing>) {
        let request = Request(1_000 + self.hosts[at].told.len() as u64);
        let from = self.now();
        self.give(at, Input::Inquire(request, name.into()));
        while self.hosts[at].told.last().is_none_or(|t| t.1 != request) {
            assert!(self.now().since(from) < Duration::from_secs(5), "no word");
            self.run_ms(1);
        }
        let (when, _, told) = self.hosts[at].told.last().expect("it was told").clone();
        (when.since(from), told)
    }

    fn cut_off(&mut self, one: usize) {
        for other in (0..self.hosts.len()).filter(|other| *other != one) {
            self.sever(one, other);
        }
    }

    fn packet(&mut self, from: usize, to: usize, section: &Section) {
        let id = self.node(from).cluster.me;
        let bytes = pack(WIRE, id, &section.encode());
        let input = Input::Received(address(from), Way::Datagram, bytes);
        self.give(to, input);
    }
}

#[test]
fn every_node_tells_of_every_target_what_its_owner_found() {
    let mut scene = Scene::new(3, 12);
    scene.run(10);
    for i in 0..12 {
        let name = format!("t{i}");
        let owner = scene.owner_host(&name);
        let found = scene.findings(owner, &name).recent;
        assert!(found.len() > 3, "{name}");
        for at in 0..3 {
            let (took, told) = scene.account(at, &name);
            let told = told.unwrap_or_else(|why| panic!("{name} on n{at}: {why:?}"));
            assert!(took <= Duration::from_millis(3), "{took:?}");
            assert_eq!(*told.by, *format!("n{owner}"));
            let common = found.len().min(told.findings.recent.len());
            assert_eq!(told.findings.recent[..common], found[..common]);
            let explanation = told.explanation;
            assert_eq!(explanation.state, State::Up);
            let due = explanation.next_due.expect("it is checked");
            assert!(due.since(scene.now()) <= Duration::from_secs(1));
        }
    }
}

#[test]
fn what_one_memory_says_reaches_that_of_the_node_that_it_names_short_or_long() {
    let mut scene = Scene::new(3, 3);
    scene.run(10);
    for words in [vec![7; 10], vec![8; 200_000]] {
        scene.give(0, Input::Post("n2".into(), words.clone()));
        scene.give(0, Input::Post("nobody".into(), words.clone()));
        scene.run_ms(5);
        assert_eq!(scene.hosts[2].posted.pop(), Some(("n0".into(), words)));
        assert!(scene.hosts[1].posted.is_empty() && scene.hosts[2].posted.is_empty());
    }
}

#[test]
fn counters_of_a_verdict_in_the_making_are_told_elsewhere() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let owner = scene.owner_host("t1");
    scene.sees(owner, "t1", REFUSED);
    scene.run_ms(1_500);
    let (_, told) = scene.account((owner + 1) % 3, "t1");
    let failures = told.expect("its owner answers").explanation.failures;
    assert!((1..=2).contains(&failures), "{failures}");
}

#[test]
fn an_owner_that_cant_be_reached_is_waited_for_half_a_second_and_then_its_successor_is_asked() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let owner = scene.owner_host("t0");
    let reader = (owner + 1) % 3;
    scene.kill(owner);
    let (took, told) = scene.account(reader, "t0");
    let silent = Missing::Silent(format!("n{owner}").into());
    assert_eq!(told, Err(silent));
    assert!(took >= Duration::from_millis(500) && took < Duration::from_millis(520));
    scene.run(12);
    let successor = scene.owner(reader, "t0");
    let (_, told) = scene.account(reader, "t0");
    let told = told.expect("the successor answers");
    assert_eq!(*told.by, *successor);
    assert!(!told.findings.recent.is_empty());
}

#[test]
fn a_question_that_was_lost_is_asked_again_within_the_half_second() {
    let mut scene = Scene::new(2, 4);
    scene.run(10);
    let name = (0..4)
        .map(|i| format!("t{i}"))
        .find(|n| scene.owner_host(n) == 0);
    let name = name.expect("it owns some");
    scene.cut_off(0);
    scene.give(1, Input::Inquire(Request(5), name.as_str().into()));
    scene.run_ms(200);
    assert!(scene.hosts[1].told.is_empty());
    scene.heal();
    scene.run_ms(100);
    let told = &scene.hosts[1].told[0].2;
    assert!(told.is_ok(), "{told:?}");
}

#[test]
fn whoever_is_asked_and_does_not_own_the_target_says_so() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let owner = scene.owner_host("t0");
    let (one, other) = ((owner + 1) % 3, (owner + 2) % 3);
    for target in ["t0", "nowhere"] {
        let inquire = Inquire {
            number: 7,
            target: target.into(),
        };
        scene.packet(one, other, &Section::Inquire(inquire));
    }
    scene.run_ms(5);
    // Nobody on `one` waits for what came back.
    assert_eq!(scene.node(one).dropped().accounts, 2);
    let (_, told) = scene.account(one, "nowhere");
    assert_eq!(told, Err(Missing::NoTarget));
    // An owner that has just given the target away, as the reader does not know yet.
    let whom = format!("n{owner}");
    scene.hosts[owner].is_mute = true;
    scene.give(one, Input::Inquire(Request(9), "t0".into()));
    let waiting = &scene.node(one).inquiries;
    let number = waiting.numbers()[0];
    let account = None;
    scene.packet(owner, one, &Section::Tell(Tell { number, account }));
    let told = &scene.hosts[one].told.last().expect("it was told").2;
    assert_eq!(*told, Err(Missing::Disowned(whom.as_str().into())));
}

#[test]
fn an_account_that_was_not_asked_of_its_sender_or_cant_be_read_is_dropped_and_counted() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let owner = scene.owner_host("t0");
    let (reader, other) = ((owner + 1) % 3, (owner + 2) % 3);
    scene.hosts[owner].is_mute = true;
    scene.give(reader, Input::Inquire(Request(9), "t0".into()));
    let waiting = &scene.node(reader).inquiries;
    let number = waiting.numbers()[0];
    let forged = crate::account::tests::account().encode(scene.now());
    let broken = forged[..forged.len() - 1].to_vec();
    for (from, number, account) in [
        (other, number, &forged),
        (owner, number + 1, &forged),
        (owner, number, &broken),
    ] {
        let account = Some(account.clone());
        scene.packet(from, reader, &Section::Tell(Tell { number, account }));
    }
    assert_eq!(scene.node(reader).dropped().accounts, 3);
    scene.run_ms(600);
    let told = &scene.hosts[reader].told[0].2;
    assert!(matches!(told, Err(Missing::Silent(_))), "{told:?}");
}

#[test]
fn questions_beyond_the_bound_are_not_asked_and_counted_and_those_that_wait_all_end() {
    let mut scene = Scene::new(2, 4);
    scene.run(10);
    let name = (0..4)
        .map(|i| format!("t{i}"))
        .find(|n| scene.owner_host(n) == 0);
    let name: Arc<str> = name.expect("it owns some").into();
    scene.kill(0);
    let from = scene.now();
    for n in 0..1_500 {
        scene.give(1, Input::Inquire(Request(n), Arc::clone(&name)));
    }
    let refused = scene.hosts[1].told.len();
    assert_eq!(refused, 1_500 - 1_024);
    assert_eq!(scene.node(1).dropped().inquiries, refused as u64);
    let all = scene.hosts[1].told.iter();
    assert!(all.clone().all(|t| t.2 == Err(Missing::TooMany)));
    scene.run_ms(600);
    assert_eq!(scene.hosts[1].told.len(), 1_500);
    let last = scene.hosts[1].told.last().expect("many").0;
    assert!(last.since(from) < Duration::from_millis(520));
    // There is room again.
    scene.give(1, Input::Inquire(Request(9_999), name));
    assert_eq!(scene.hosts[1].told.len(), 1_500);
}

#[test]
fn a_node_that_asks_too_much_is_answered_only_so_often() {
    let mut scene = Scene::new(2, 4);
    scene.run(10);
    for number in 0..3_000 {
        let target = "t0".into();
        scene.packet(1, 0, &Section::Inquire(Inquire { number, target }));
    }
    assert_eq!(scene.node(0).dropped().inquiries, 1_000);
    scene.run(2);
    let before = scene.node(0).dropped().inquiries;
    let target = "t0".into();
    scene.packet(1, 0, &Section::Inquire(Inquire { number: 1, target }));
    assert_eq!(scene.node(0).dropped().inquiries, before);
}

#[test]
fn what_is_too_long_for_a_datagram_goes_over_a_stream() {
    let mut scene = Scene::new(2, 4);
    scene.run(10);
    let mut long = crate::account::tests::account().findings;
    long.detail = Some("x".repeat(2_000).into());
    long.recent = long.recent.repeat(16);
    for (findings, way) in [(long, Way::Stream), (Findings::default(), Way::Datagram)] {
        let inquiry = crate::input::Inquiry {
            slot: Slot(0),
            asker: crate::input::Asker::There(NodeId(2), 5),
        };
        let now = scene.now();
        let node = scene.node_mut(0);
        node.handle(now, Input::Tell(inquiry, Box::new(findings)));
        let sent = std::iter::from_fn(|| node.poll()).filter_map(|output| match output {
            Output::Send(_, way, bytes) => Some((way, bytes.len())),
            _ => None,
        });
        let sent: Vec<(Way, usize)> = sent.collect();
        assert!(sent.iter().any(|(by, _)| *by == way), "{sent:?}");
        let fits = |(way, len): &(Way, usize)| *way == Way::Stream || *len <= 1_300;
        assert!(sent.iter().all(fits), "{sent:?}");
    }
}

#[test]
fn a_node_alone_tells_of_its_targets_itself() {
    let mut node = Node::new(Config::default()).expect("the default is valid");
    node.handle(Time(1), Input::Restored(Vec::new()));
    node.handle(Time(2), Input::WallClock(Wall(1)));
    node.handle(Time(3), Input::Load(vec![target("web", 0)].into()));
    while node.poll().is_some() {}
    node.handle(Time(4), Input::Inquire(Request(1), "web".into()));
    let asked = std::iter::from_fn(|| node.poll()).find_map(|output| match output {
        Output::Inquired(inquiry, slot) => Some((inquiry, slot)),
        _ => None,
    });
    let (inquiry, slot) = asked.expect("it is asked what it found");
    assert_eq!(slot, Slot(0));
    node.handle(Time(5), Input::Tell(inquiry, Box::default()));
    let told = std::iter::from_fn(|| node.poll())
        .any(|output| matches!(output, Output::Told(Request(1), Ok(_))));
    assert!(told);
}

#[test]
fn who_accused_a_dead_owner_is_seen_by_readers() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    scene.kill(2);
    scene.run(12);
    for at in 0..2 {
        let fleet = scene.node(at).view().fleet().expect("a cluster's view");
        let accusers = fleet.accusations.iter().filter(|a| &*a.member == "n2");
        let accusers: BTreeSet<&str> = accusers.map(|a| &*a.by).collect();
        assert!(accusers.contains("n0") || accusers.contains("n1"), "n{at}");
    }
}
