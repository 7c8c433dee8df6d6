//! Counts the requests that a target with a `retry_interval` receives from a real node. The
//! simulator and the core's tests cover the other rules of retries.
//!
//! A *round* is a scheduled check and its retries. It is written with one letter per request, so
//! `FFP` stands for two failures and a pass.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use testkit::Wait;
use testkit::fixtures::{read_request, serve};
use testkit::http::empty;
use testkit::webhook::Webhook;

use crate::support::node::Node;

/// The retries of a round end long before the next round, even on a busy machine.
const SETTINGS: &str = "interval: 8s, retry_interval: 300ms, timeout: 5s, fall: 3, rise: 2";
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// A longer pause between two requests separates two rounds.
const BETWEEN_ROUNDS: Duration = Duration::from_secs(4);

const PASS: char = 'P';

/// A request at the server.
#[derive(Clone, Debug)]
struct Request {
    at: SystemTime,
    response: char,
}

#[derive(Default)]
struct State {
    responses: Vec<char>,
    requests: Vec<Request>,
}

/// Serves one target. All checks pass until it is given other responses.
struct Server {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl State {
    fn respond(&mut self, mut stream: TcpStream) {
        let next = self.responses.get(self.requests.len());
        let response = next.or(self.responses.last()).copied().unwrap_or(PASS);
        let at = SystemTime::now();
        self.requests.push(Request { at, response });

        let status = if response == PASS { 200 } else { 503 };
        drop(stream.write_all(empty(status).as_bytes()));
    }
}

impl Server {
    fn start() -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let address = serve(move |mut stream| {
            // A node that tests its network connects without sending a request.
            let text = read_request(&mut stream);
            if !text.is_empty() {
                shared.lock().expect("no panic").respond(stream);
            }
        });
        Self { address, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    /// Forgets the requests so far, gives these responses in order, and then repeats the last one.
    fn play(&self, responses: &str) {
        let mut state = self.state();
        state.responses = responses.chars().collect();
        state.requests.clear();
    }

    fn rounds(&self) -> Vec<Vec<Request>> {
        let requests = self.state().requests.clone();
        let rounds = requests.chunk_by(|first, second| pause(first, second) < BETWEEN_ROUNDS);
        rounds.map(<[Request]>::to_vec).collect()
    }

    /// Returns the first `count` rounds, once the next one has begun.
    fn wait_rounds(&self, count: usize) -> Vec<Vec<Request>> {
        Wait::secs(90).until(
            "the rounds are complete",
            || self.rounds().len() > count,
            || format!("{:#?}", self.rounds()),
        );
        self.rounds()[..count].to_vec()
    }
}

fn pause(first: &Request, second: &Request) -> Duration {
    second.at.duration_since(first.at).unwrap_or_default()
}

/// One node with the target `t0`, which is up.
struct SingleNode {
    server: Server,
    webhook: Webhook,
    node: Node,
}

impl SingleNode {
    fn start() -> Self {
        let server = Server::start();
        let (webhook, hook) = Webhook::start();
        let node = Node::start(&format!(
            "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n\
             defaults: {{ {SETTINGS} }}\n\
             targets: [{{ name: t0, http: 'http://{}/' }}]\n",
            server.address
        ));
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
        let rounds = self.server.wait_rounds(expected.len());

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
fn a_recovering_target_is_retried_only_until_it_is_up() {
    let single = SingleNode::start();
    single.assert_rounds(&["FFF", "PP", "P"]);
    single.assert_notified(1, 1);
}

#[test]
fn a_lossy_target_that_is_down_is_retried_only_until_a_check_fails() {
    let single = SingleNode::start();
    single.assert_rounds(&["FFF", "PF", "PF"]);
    single.assert_notified(1, 0);
}
