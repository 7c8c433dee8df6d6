//! Tests of which timeouts count as failures, for each kind of witness: a server or peer whose
//! response proves that the uplink works.

use super::*;

const PUBLIC: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 1)));
const OTHER: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 2)));
const PRIVATE: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)));

/// An uplink whose tests complete at once. Servers named `lan…` have private addresses.
#[derive(Default)]
struct Harness {
    uplink: Uplink,
    now: Time,
    silent: Vec<Witness>,
    refuses: bool,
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

impl Harness {
    fn with(inputs: impl IntoIterator<Item = Input>) -> Self {
        let mut harness = Self::default();
        inputs.into_iter().for_each(|input| harness.handle(input));
        harness.wait(10);
        harness
    }

    fn handle(&mut self, input: Input) {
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
                        false if self.refuses => Connection::Refused(scope),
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
            self.handle(Input::Tick);
        }
    }

    fn times_out(&mut self, address: Option<IpAddr>, mut responses: Responses) -> Proof {
        let attempt = Attempt {
            started: self.now + Duration::from_millis(1),
            since: self.now + Duration::from_millis(1),
            failing_since: self.now - Duration::from_secs(2),
            location: location(address),
            address,
            interval: Duration::from_secs(2),
            is_up: true,
            is_refusal: false,
        };
        self.wait(1);
        if self.uplink.evaluate(self.now, &attempt, &mut responses) == Proof::Pending {
            self.handle(Input::Suspicion);
        }
        self.uplink.evaluate(self.now, &attempt, &mut responses)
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
fn only_the_highest_ranked_witnesses_prove_the_uplink_for_a_public_target() {
    let mut harness = Harness::with([sinks(&["chat", "pager", "lan-mail"]), ZONES]);
    harness.silent = vec![server("chat")];
    assert!(harness.counts(PUBLIC));
    harness.silent.push(server("pager"));
    assert!(!harness.counts(PUBLIC) && harness.counts(PRIVATE));
    harness.silent.push(Witness::OtherZone);
    assert!(!harness.counts(PRIVATE));
}

#[test]
fn configured_servers_prove_the_uplink_for_all_targets() {
    let mut harness = Harness::with([sinks(&["chat"]), Input::Configured(vec!["vpn".into()])]);
    harness.silent = vec![server("chat")];
    assert!(harness.counts(PUBLIC) && harness.counts(PRIVATE));
    harness.silent = vec![server("vpn")];
    assert!(!harness.counts(PUBLIC) && !harness.counts(PRIVATE));
}

#[test]
fn a_timeout_counts_if_its_target_kept_responding_while_the_witnesses_were_silent() {
    let mut harness = Harness::with([sinks(&["chat"])]);
    harness.silent = vec![server("chat")];
    let mut responses = Responses::default();
    harness
        .uplink
        .responded(harness.now, location(PRIVATE), None, &mut responses);
    for _ in 0..RESPONSES_MIN {
        assert_eq!(harness.times_out(PRIVATE, responses), Proof::Missing);
        harness.wait(5);
        harness
            .uplink
            .responded(harness.now, location(PRIVATE), None, &mut responses);
    }
    assert_eq!(harness.times_out(PRIVATE, responses), Proof::Given);
    // The earlier responses do not count for the next uplink outage, which may have another cause.
    harness.silent.clear();
    harness.wait(10);
    harness.silent = vec![server("chat")];
    assert_eq!(harness.times_out(PRIVATE, responses), Proof::Missing);
}

#[test]
fn a_timeout_counts_after_a_minute_if_the_only_sink_has_never_responded() {
    let (mut harness, mut responses) = (Harness::default(), Responses::default());
    harness.silent = vec![server("chat")];
    harness
        .uplink
        .responded(harness.now, location(PUBLIC), None, &mut responses);
    harness.handle(sinks(&["chat"]));
    assert_eq!(harness.times_out(PUBLIC, responses), Proof::Missing);
    harness.wait(60);
    assert_eq!(harness.times_out(PUBLIC, responses), Proof::Given);
}

#[test]
fn without_witnesses_a_timeout_counts_only_while_no_second_host_times_out() {
    let mut harness = Harness::with([sinks(&["lan-mail"])]);
    assert!((0..20).all(|_| harness.counts(PUBLIC)));
    harness.uplink.responded(
        harness.now,
        location(PRIVATE),
        None,
        &mut Responses::default(),
    );
    assert!(!harness.counts(OTHER) && !harness.counts(PUBLIC));
    harness.uplink.responded(
        harness.now,
        location(OTHER),
        None,
        &mut Responses::default(),
    );
    assert!(harness.counts(PUBLIC));
}

#[test]
fn a_sink_gets_no_notifications_for_a_while_after_the_uplink_returns() {
    let mut harness = Harness::with([sinks(&["chat"])]);
    harness.silent = vec![server("chat")];
    assert!(!harness.counts(PUBLIC));
    harness.wait(30);
    harness.silent.clear();
    harness.wait(15);
    assert!(harness.counts(PUBLIC) && harness.unreachable.len() == 1);
    harness.wait(10);
    assert_eq!(harness.unreachable, []);
}

#[test]
fn sinks_are_tested_when_the_configured_servers_stop_responding() {
    let mut harness = Harness::with([sinks(&["chat"]), Input::Configured(vec!["far".into()])]);
    harness.silent = vec![server("chat"), server("far")];
    harness.wait(10);
    assert!(harness.unreachable.contains(&"chat".into()));
}

#[test]
fn reachable_sinks_are_tested_only_once_while_no_check_times_out() {
    let mut harness = Harness::with([sinks(&["chat", "chat", "pager"])]);
    harness.wait(3_600);
    assert_eq!(harness.tests, 2);
}

#[test]
fn a_silent_sink_means_a_lost_uplink_only_if_the_sink_responded_before_the_restart() {
    let before = Harness::with([sinks(&["chat"])]).uplink.responded_servers();
    for (sink, is_disconnected) in [("chat", true), ("blocked", false)] {
        let mut harness = Harness {
            silent: vec![server(sink)],
            ..Harness::default()
        };
        harness.handle(Input::Inherited(before.expect("the sink has responded")));
        harness.handle(sinks(&[sink]));
        harness.wait(10);
        assert_eq!(harness.uplink.is_disconnected(), is_disconnected, "{sink}");
    }
}

#[test]
fn a_refusal_by_a_server_that_never_accepted_connections_proves_that_the_uplink_is_back() {
    let mut harness = Harness {
        refuses: true,
        ..Harness::default()
    };
    harness.handle(Input::Configured(vec!["closed".into()]));
    harness.silent = vec![server("closed")];
    harness.wait(20);
    assert!(!harness.counts(PUBLIC));
    harness.silent.clear();
    harness.wait(20);
    assert!(harness.counts(PUBLIC));
}
