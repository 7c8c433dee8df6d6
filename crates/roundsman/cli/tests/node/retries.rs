//! Counts the requests that targets with a `retry_interval` receive from real nodes.
//!
//! A *round* is a scheduled check and its retries. It is written with one letter per request, so
//! `FFP` stands for two failures and a pass.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use testkit::Wait;
use testkit::fixtures::{header, read_request, serve};
use testkit::http::empty;
use testkit::webhook::Webhook;

use crate::cluster::Cluster;
use crate::support::client::column;
use crate::support::node::Node;

/// The retries of a round end long before the next round, even on a busy machine.
const SETTINGS: &str = "interval: 8s, retry_interval: 300ms, timeout: 5s, fall: 3, rise: 2";
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// A longer pause between two requests separates two rounds.
const BETWEEN_ROUNDS: Duration = Duration::from_secs(4);

/// Each node has a zone of its own name, which it sends in the header `X-By`.
const MEMBERS: [(&str, &str); 3] = [("n0", "n0"), ("n1", "n1"), ("n2", "n2")];

const PASS: char = 'P';
const FAIL: char = 'F';
const HANG: char = 'H';

#[derive(Clone, Debug)]
struct Request {
    at: SystemTime,
    target: String,
    node: String,
    response: char,
    /// Whether a node was still waiting for the response to an earlier request.
    is_overlapping: bool,
}

/// Chooses the response to a request, given the earlier ones.
type Script = Box<dyn Fn(&Request, &[Request]) -> char + Send>;

#[derive(Default)]
struct State {
    script: Option<Script>,
    requests: Vec<Request>,
    hanging: Vec<TcpStream>,
}

/// Serves any number of targets. All checks pass until it is given a script.
struct Server {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl State {
    fn respond(&mut self, mut stream: TcpStream, text: &str) {
        let mut request = Request {
            at: SystemTime::now(),
            target: header(text, "X-Target").to_owned(),
            node: header(text, "X-By").to_owned(),
            response: PASS,
            is_overlapping: self.hanging.iter().any(is_open),
        };
        if let Some(script) = &self.script {
            request.response = script(&request, &self.requests);
        }

        match request.response {
            PASS => drop(stream.write_all(empty(200).as_bytes())),
            FAIL => drop(stream.write_all(empty(503).as_bytes())),
            _ => self.hanging.push(stream),
        }
        self.requests.push(request);
    }
}

fn is_open(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).expect("a socket");
    let peeked = stream.peek(&mut [0]);
    peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

impl Server {
    fn start() -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let address = serve(move |mut stream| {
            // A node that tests its network connects without sending a request.
            let text = read_request(&mut stream);
            if !text.is_empty() {
                shared.lock().expect("no panic").respond(stream, &text);
            }
        });
        Self { address, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    /// A config with a webhook, and `count` targets named `t0`, `t1` and so on.
    fn config(&self, count: usize, settings: &str, hook: SocketAddr) -> String {
        let mut config = format!(
            "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n\
             defaults: {{ {settings} }}\ntargets:\n"
        );
        for index in 0..count {
            let headers = format!("{{ X-Target: t{index}, X-By: '${{SITE}}' }}");
            let probe = format!("{{ url: 'http://{}/', headers: {headers} }}", self.address);
            config += &format!("- {{ name: t{index}, http: {probe} }}\n");
        }
        config
    }

    /// Forgets the requests so far, and lets `script` choose the next responses.
    fn follow(&self, script: impl Fn(&Request, &[Request]) -> char + Send + 'static) {
        let mut state = self.state();
        state.script = Some(Box::new(script));
        state.requests.clear();
    }

    /// Gives these responses in order, and then repeats the last one.
    fn play(&self, responses: &str) {
        let responses = Vec::from_iter(responses.chars());
        self.follow(move |_, earlier| responses[earlier.len().min(responses.len() - 1)]);
    }

    fn requests(&self) -> Vec<Request> {
        self.state().requests.clone()
    }

    fn failures(&self) -> Vec<Request> {
        let mut requests = self.requests();
        requests.retain(|request| request.response == FAIL);
        requests
    }

    fn rounds_of(&self, owner: &str) -> Vec<Vec<Request>> {
        let mut requests = self.requests();
        requests.retain(|request| request.node == owner);
        let rounds = requests.chunk_by(|first, second| pause(first, second) < BETWEEN_ROUNDS);
        rounds.map(<[Request]>::to_vec).collect()
    }

    /// Returns the first `count` rounds of a node, once the next one has begun.
    fn wait_rounds(&self, owner: &str, count: usize) -> Vec<Vec<Request>> {
        Wait::secs(90).until(
            "the rounds are complete",
            || self.rounds_of(owner).len() > count,
            || format!("{:#?}", self.requests()),
        );
        self.rounds_of(owner)[..count].to_vec()
    }
}

fn pause(first: &Request, second: &Request) -> Duration {
    second.at.duration_since(first.at).unwrap_or_default()
}

fn count_by(node: &str, requests: &[Request]) -> usize {
    let own = requests.iter().filter(|request| request.node == node);
    own.count()
}

/// One node with the target `t0`, which is up.
struct SingleNode {
    server: Server,
    webhook: Webhook,
    node: Node,
}

impl SingleNode {
    fn start(settings: &str) -> Self {
        let server = Server::start();
        let (webhook, hook) = Webhook::start();
        let node = Node::start_under(&["env", "SITE=n0"], &server.config(1, settings, hook));
        node.wait_state("t0", "up");
        Self {
            server,
            webhook,
            node,
        }
    }

    /// Gives the responses of `expected`, and requires that they are requested in these rounds.
    #[track_caller]
    fn assert_rounds(&self, expected: &[&str]) {
        self.server.play(&expected.concat());
        let rounds = self.server.wait_rounds("n0", expected.len());

        let letters = |round: &Vec<Request>| -> String {
            round.iter().map(|request| request.response).collect()
        };
        assert_eq!(Vec::from_iter(rounds.iter().map(letters)), expected);

        for pair in rounds.concat().windows(2) {
            assert!(pause(&pair[0], &pair[1]) >= RETRY_INTERVAL, "{pair:?}");
        }
    }

    /// Requires that the webhook has been notified of this many outages and recoveries.
    #[track_caller]
    fn assert_notified(&self, outages: u32, recoveries: u32) {
        self.node.wait("the webhook is notified", || {
            let (starts, ends) = self.webhook.outages("t0");
            starts >= outages && ends >= recoveries
        });
        assert_eq!(self.webhook.outages("t0"), (outages, recoveries));
    }
}

#[test]
fn a_healthy_target_gets_one_request_per_interval() {
    let single = SingleNode::start(SETTINGS);
    single.assert_rounds(&["P", "P"]);
    single.assert_notified(0, 0);
}

#[test]
fn a_failing_target_is_retried_only_until_it_is_down() {
    let single = SingleNode::start(SETTINGS);
    single.assert_rounds(&["FFF", "F"]);
    single.assert_notified(1, 0);
}

#[test]
fn a_recovering_target_is_retried_only_until_it_is_up() {
    let single = SingleNode::start(SETTINGS);
    single.assert_rounds(&["FFF", "PP", "P"]);
    single.assert_notified(1, 1);
}

#[test]
fn a_lossy_target_is_retried_only_until_a_check_passes() {
    let single = SingleNode::start(SETTINGS);
    single.assert_rounds(&["FFP", "FP", "FFP"]);
    single.assert_notified(0, 0);
}

#[test]
fn a_lossy_target_that_is_down_is_retried_only_until_a_check_fails() {
    let single = SingleNode::start(SETTINGS);
    single.assert_rounds(&["FFF", "PF", "PF"]);
    single.assert_notified(1, 0);
}

#[test]
fn the_checks_of_a_hanging_target_never_overlap() {
    // The streak lasts for two intervals, so scheduled checks become due during the retries.
    let single = SingleNode::start("interval: 3s, retry_interval: 100ms, timeout: 2s, fall: 3");
    let server = &single.server;
    server.follow(|_, _| HANG);

    single.assert_notified(1, 0);
    let node = &single.node;
    node.wait("it is checked while down", || server.requests().len() >= 5);

    let requests = server.requests();
    let has_overlap = requests.iter().any(|request| request.is_overlapping);
    assert!(!has_overlap, "{requests:#?}");
}

/// Starts three nodes, and waits until they agree that all targets are up.
fn start_cluster(config: &str) -> Cluster {
    let cluster = Cluster::in_zones(&MEMBERS, config);
    cluster.wait_until("all nodes are alive", Cluster::alive);
    cluster.wait_agreement();
    cluster
}

fn owners(cluster: &Cluster) -> BTreeMap<String, String> {
    let targets = cluster.nodes[0].targets();
    let names = column(&targets, "name").into_iter();
    names.zip(column(&targets, "owner")).collect()
}

#[test]
fn an_outvoted_owner_makes_at_most_fall_requests_per_interval() {
    let server = Server::start();
    let (webhook, hook) = Webhook::start();
    let cluster = start_cluster(&server.config(1, SETTINGS, hook));
    let owner = owners(&cluster)["t0"].clone();

    let cut_off = owner.clone();
    server.follow(move |request, _| if request.node == cut_off { FAIL } else { PASS });
    let rounds = server.wait_rounds(&owner, 2);

    assert_eq!(rounds[0].len(), 3, "{rounds:#?}");
    assert!(rounds[1].len() <= 3, "{rounds:#?}");
    assert_eq!(webhook.outages("t0"), (0, 0));
}

/// The time of the first failed check in the alert about `target`.
fn first_failure(webhook: &Webhook, target: &str) -> SystemTime {
    let messages = webhook.messages();
    let mut items = messages
        .iter()
        .flat_map(|message| message["items"].as_array().expect("items"));
    let item = items.find(|item| item["name"] == target).expect("an alert");
    let time = item["first_failure"].as_str().expect("a time");
    testkit::rfc3339::parse(time).expect("a time")
}

/// Fails one target for good: the first that is checked by its owner. In a new cluster, the
/// previous owner may check a target too.
fn fail_next_target(server: &Server, owners: BTreeMap<String, String>) {
    server.follow(move |request, earlier| {
        let first_failure = earlier.iter().find(|other| other.response == FAIL);
        let is_failing = match first_failure {
            Some(first) => request.target == first.target,
            None => request.node == owners[&request.target],
        };
        if is_failing { FAIL } else { PASS }
    });
}

#[test]
fn the_retries_continue_when_the_owner_is_killed_between_two_of_them() {
    let interval = Duration::from_secs(28);
    let retry_interval = Duration::from_secs(4);
    let timeout = Duration::from_secs(2);
    let settings = format!(
        "interval: {interval:?}, retry_interval: {retry_interval:?}, timeout: {timeout:?}, fall: 3"
    );
    let server = Server::start();
    let (webhook, hook) = Webhook::start();
    // With many targets, one is due soon.
    let mut cluster = start_cluster(&server.config(20, &settings, hook));

    fail_next_target(&server, owners(&cluster));
    cluster.wait_until("a check fails", |_| !server.failures().is_empty());
    let first = server.failures().remove(0);
    let owner = first.node.clone();

    cluster.wait_until("it is retried", |_| {
        count_by(&owner, &server.failures()) >= 2
    });
    let until_kill = server.failures();
    let position = MEMBERS.iter().position(|(name, _)| *name == owner);
    cluster.nodes.remove(position.expect("a member")).kill();

    cluster.wait_until("it is notified", |_| webhook.outages(&first.target).0 > 0);
    let until_alert = server.failures();
    cluster.wait_until("the next scheduled check follows the alert", |_| {
        server.failures().len() > until_alert.len()
    });
    let next_check = &server.failures()[until_alert.len()];
    assert!(
        pause(&first, next_check) > interval - timeout,
        "{next_check:?}"
    );

    let last = until_alert.last().expect("a request");
    assert!(pause(&first, last) < interval - timeout, "{until_alert:#?}");
    assert_eq!(count_by(&owner, &until_alert), 2, "{until_alert:#?}");
    // The third failure and a vote follow. The second is repeated if it died with the owner.
    let after_kill = until_alert.len() - until_kill.len();
    assert!((2..=3).contains(&after_kill), "{until_alert:#?}");
    assert_eq!(webhook.outages(&first.target), (1, 0));

    // The nodes' clocks are not exact, but the range excludes the retry and all later checks.
    let retry = until_kill.last().expect("a request");
    let first_check = first.at - timeout..retry.at - retry_interval / 2;
    let reported = first_failure(&webhook, &first.target);
    assert!(
        first_check.contains(&reported),
        "{reported:?}: {until_alert:#?}"
    );
}
