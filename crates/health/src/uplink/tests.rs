//! Which timeouts count, for each kind of witness.

use super::*;

const PUBLIC: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 1)));
const OTHER: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 2)));
const PRIVATE: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)));

/// An uplink whose tests are answered at once. Servers named `lan…` have private addresses.
#[derive(Default)]
struct Rig {
    uplink: Uplink,
    now: Time,
    silent: Vec<Witness>,
    tests: usize,
    unreachable: Vec<Arc<str>>,
}

fn location(address: Option<IpAddr>) -> Location {
    match address == PRIVATE {
        true => Location::Private,
        false => Location::Public,
    }
}

fn server(name: &str) -> Witness {
    Witness::Server(name.into())
}

impl Rig {
    fn with(inputs: impl IntoIterator<Item = Input>) -> Self {
        let mut rig = Self::default();
        inputs.into_iter().for_each(|input| rig.give(input));
        rig.wait(10);
        rig
    }

    fn give(&mut self, input: Input) {
        self.uplink.handle(self.now, input);
        while let Some(output) = self.uplink.poll() {
            match output {
                Output::Test(witness) => {
                    let scope = match &witness {
                        Witness::Server(name) if name.starts_with("lan") => Scope::Private,
                        _ => Scope::Public,
                    };
                    let result = match self.silent.contains(&witness) {
                        true => Connection::Failed(Some(scope), "timeout".into()),
                        false => Connection::Prompt(scope),
                    };
                    self.tests += 1;
                    self.uplink.handle(self.now, Input::Tested(witness, result));
                }
                Output::Avoid(servers) => {
                    self.unreachable = servers.unreachable.into_keys().collect()
                }
                Output::Progress | Output::Lost(_) => {}
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.give(Input::Tick);
        }
    }

    fn times_out(&mut self, address: Option<IpAddr>, mut responses: Responses) -> Proof {
        let attempt = Attempt {
            started: self.now + Duration::from_millis(1),
            since: self.now + Duration::from_millis(1),
            location: location(address),
            address,
            interval: Duration::from_secs(2),
            is_up: true,
            is_refusal: false,
        };
        self.wait(1);
        if self.uplink.judge(self.now, &attempt, &mut responses) == Proof::Pending {
            self.give(Input::Suspicion);
        }
        self.uplink.judge(self.now, &attempt, &mut responses)
    }

    fn counts(&mut self, address: Option<IpAddr>) -> bool {
        self.times_out(address, Responses::default()) == Proof::Given
    }
}

fn sinks(names: &[&str]) -> Input {
    Input::Sinks(names.iter().map(|name| Arc::from(*name)).collect())
}

const ZONES: Input = Input::Peers {
    any: true,
    other_zones: true,
};

#[test]
fn only_the_best_kind_of_witness_proves_the_path_to_a_public_target() {
    let mut rig = Rig::with([sinks(&["chat", "pager", "lan-mail"]), ZONES]);
    rig.silent = vec![server("chat")];
    assert!(rig.counts(PUBLIC));
    rig.silent.push(server("pager"));
    assert!(!rig.counts(PUBLIC) && rig.counts(PRIVATE));
    rig.silent.push(Witness::OtherZone);
    assert!(!rig.counts(PRIVATE));
}

#[test]
fn configured_servers_decide_for_all_targets() {
    let mut rig = Rig::with([sinks(&["chat"]), Input::Configured(vec!["vpn".into()])]);
    rig.silent = vec![server("chat")];
    assert!(rig.counts(PUBLIC) && rig.counts(PRIVATE));
    rig.silent = vec![server("vpn")];
    assert!(!rig.counts(PUBLIC) && !rig.counts(PRIVATE));
}

#[test]
fn a_target_that_responds_while_the_witnesses_are_silent_needs_none() {
    let mut rig = Rig::with([sinks(&["chat"])]);
    rig.silent = vec![server("chat")];
    let mut responses = Responses::default();
    rig.uplink
        .responded(rig.now, location(PRIVATE), &mut responses);
    for _ in 0..RESPONSES_MIN {
        assert_eq!(rig.times_out(PRIVATE, responses), Proof::Missing);
        rig.wait(5);
        rig.uplink
            .responded(rig.now, location(PRIVATE), &mut responses);
    }
    assert_eq!(rig.times_out(PRIVATE, responses), Proof::Given);
    // The next loss of the uplink may be of another kind.
    rig.silent.clear();
    rig.wait(10);
    rig.silent = vec![server("chat")];
    assert_eq!(rig.times_out(PRIVATE, responses), Proof::Missing);
}

#[test]
fn a_sink_behind_a_firewall_hides_no_outage() {
    let (mut rig, mut responses) = (Rig::default(), Responses::default());
    rig.silent = vec![server("chat")];
    rig.uplink
        .responded(rig.now, location(PUBLIC), &mut responses);
    rig.give(sinks(&["chat"]));
    // At first, the link may be lossy instead.
    assert_eq!(rig.times_out(PUBLIC, responses), Proof::Missing);
    rig.wait(60);
    assert_eq!(rig.times_out(PUBLIC, responses), Proof::Given);
}

#[test]
fn without_witnesses_one_silent_host_is_down_and_several_are_the_uplink() {
    let mut rig = Rig::with([sinks(&["lan-mail"])]);
    assert!((0..20).all(|_| rig.counts(PUBLIC)));
    rig.uplink
        .responded(rig.now, location(PRIVATE), &mut Responses::default());
    assert!(!rig.counts(OTHER) && !rig.counts(PUBLIC));
    rig.uplink
        .responded(rig.now, location(OTHER), &mut Responses::default());
    assert!(rig.counts(PUBLIC));
}

#[test]
fn a_sink_is_avoided_until_the_node_has_caught_up_after_its_return() {
    let mut rig = Rig::with([sinks(&["chat"])]);
    rig.silent = vec![server("chat")];
    assert!(!rig.counts(PUBLIC));
    rig.wait(30);
    rig.silent.clear();
    rig.wait(15);
    assert!(rig.counts(PUBLIC) && rig.unreachable.len() == 1);
    rig.wait(10);
    assert_eq!(rig.unreachable, []);
}

#[test]
fn sinks_are_tested_when_the_configured_servers_stop_responding() {
    let mut rig = Rig::with([sinks(&["chat"]), Input::Configured(vec!["far".into()])]);
    rig.silent = vec![server("chat"), server("far")];
    rig.wait(10);
    assert!(rig.unreachable.contains(&"chat".into()));
}

#[test]
fn working_sinks_are_not_contacted_without_a_reason() {
    let mut rig = Rig::with([sinks(&["chat", "chat", "pager"])]);
    rig.wait(3_600);
    assert_eq!(rig.tests, 2);
}

#[test]
fn a_restarted_node_knows_that_its_servers_have_responded_unless_they_have_changed() {
    let before = Rig::with([sinks(&["chat"])]).uplink.responded_servers();
    for (sink, is_disconnected) in [("chat", true), ("blocked", false)] {
        let mut rig = Rig {
            silent: vec![server(sink)],
            ..Rig::default()
        };
        rig.give(Input::Inherited(before.expect("the sink has responded")));
        rig.give(sinks(&[sink]));
        rig.wait(10);
        assert_eq!(rig.uplink.is_disconnected(), is_disconnected, "{sink}");
    }
}
