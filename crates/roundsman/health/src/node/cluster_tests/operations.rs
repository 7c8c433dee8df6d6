//! The config files, operations and queries that many tests of a [`TestCluster`] share.

use store::Store;

use super::*;
use crate::alerts::{Plan, Sink};
use crate::cluster::{ClusterView, pack};
use crate::incidents::journal::{Incident, Selection};

/// Returns `count` targets named `t0`, `t1` and so on.
pub(super) fn numbered(count: usize, confirm: u8) -> Vec<Arc<Definition>> {
    let define = |i| target(&format!("t{i}"), confirm);
    (0..count).map(define).collect()
}

/// A target with `confirm: 2` and an interval of `seconds`.
pub(super) fn every(seconds: u64, name: &str) -> Arc<Definition> {
    let interval = Duration::from_secs(seconds);
    changed(target(name, 2), |it| it.interval = interval)
}

/// A target with `confirm: 2` that is checked from these locations.
pub(super) fn located(name: &str, from: model::Locations) -> Arc<Definition> {
    changed(target(name, 2), |it| it.from = Some(from))
}

/// The targets `t0`, `t1` and so on, with `confirm: 2` and an interval of `seconds`.
pub(super) fn numbered_every(count: usize, seconds: u64) -> Vec<Arc<Definition>> {
    let interval = Duration::from_secs(seconds);
    edited(numbered(count, 2), |it| it.interval = interval)
}

/// Applies `change` to every target of a file.
pub(super) fn edited(
    mut file: Vec<Arc<Definition>>,
    change: impl Fn(&mut Definition),
) -> Vec<Arc<Definition>> {
    file.iter_mut().for_each(|it| change(Arc::make_mut(it)));
    file
}

impl TestCluster {
    /// A cluster that has run for ten seconds, which is enough to form and to check all targets.
    pub(super) fn settled(hosts: usize, targets: usize) -> Self {
        Self::new(hosts, targets).after(10)
    }

    /// The cluster after it has run for `seconds`.
    pub(super) fn after(mut self, seconds: u64) -> Self {
        self.run(seconds);
        self
    }

    /// Kills a node and erases its disk.
    pub(super) fn wipe(&mut self, at: usize) {
        self.kill(at);
        self.disk(at).wipe();
    }

    /// Drops all packets between one host and the others.
    pub(super) fn isolate(&mut self, at: usize) {
        for other in (0..self.hosts.len()).filter(|other| *other != at) {
            self.partition(at, other);
        }
    }

    /// Makes every check on one host give `result`, for all targets of the file.
    pub(super) fn set_all_results(&mut self, at: usize, result: CheckResult) {
        for definition in self.file.clone() {
            self.sees(at, &definition.name, result);
        }
    }

    pub(super) fn load_file(&mut self, at: usize, file: Vec<Arc<Definition>>) {
        self.handle(at, Input::Load(file.into()));
    }

    pub(super) fn add_sink(&mut self, at: usize) {
        let plan = Plan {
            sinks: vec![Sink::new("oncall")],
            ..Plan::default()
        };
        self.handle(at, Input::Alerting(Arc::new(plan)));
    }

    pub(super) fn create_target(&mut self, at: usize, name: &str) {
        self.handle(at, Input::Put(Request(500), target(name, 2)));
    }

    /// Handles a request, and runs until its response arrives.
    pub(super) fn request(&mut self, at: usize, input: Input) -> Answer {
        self.handle(at, input);
        self.run_until(1, 4_000, |it| !it.hosts[at].replies.is_empty());
        self.hosts[at].replies.pop().expect("a response").1
    }

    /// Runs in steps of `step_ms` until `is_done` holds, which it must in fewer than `steps` steps.
    #[track_caller]
    pub(super) fn run_until(&mut self, step_ms: u64, steps: u32, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..steps {
            if is_done(self) {
                return;
            }
            self.run_ms(step_ms);
        }
        panic!("the condition never holds");
    }

    /// Makes node `on` forget the dead node `name`.
    pub(super) fn forget(&mut self, on: usize, name: &str) -> Answer {
        let request = Request(77);
        self.handle(on, Input::Forget(request, name.into()));
        self.run_ms(50);
        let reply = self.hosts[on].replies.iter().rfind(|it| it.0 == request);
        reply.expect("the node has responded").1
    }

    /// Writes an entry directly to a node's store.
    pub(super) fn write(&mut self, at: usize, key: Vec<u8>, value: Option<Vec<u8>>) {
        let now = self.now();
        self.node_mut(at).shared.cluster.write(now, key, value);
        self.handle(at, Input::Tick);
    }

    /// Delivers a section to node `to` at once, in a datagram that appears to come from node `from`.
    pub(super) fn inject(&mut self, from: usize, to: usize, section: &Section) {
        let bytes = pack(
            self.node(from).shared.cluster.members().me,
            &section.encode(),
        );
        self.handle(to, Input::Received(address(from), Way::Datagram, bytes));
    }

    pub(super) fn view(&self, at: usize) -> &Arc<View> {
        self.node(at).view()
    }

    pub(super) fn cluster_view(&self, at: usize) -> &ClusterView {
        self.view(at).cluster_view().expect("a cluster's view")
    }

    pub(super) fn store(&self, at: usize) -> &Store {
        &self.node(at).shared.cluster.store
    }

    /// How many of the config file's targets are in a node's store.
    pub(super) fn stored_targets(&self, at: usize) -> usize {
        let cluster = &self.node(at).shared.cluster;
        cluster.names_under(b"f".into()).count()
    }

    /// A node's own idea of the wall time.
    pub(super) fn wall(&self, at: usize) -> Wall {
        self.node(at).shared.clock.wall(self.now())
    }

    pub(super) fn has_target(&self, at: usize, name: &str) -> bool {
        self.view(at).get(name).is_some()
    }

    #[track_caller]
    pub(super) fn row(&self, at: usize, name: &str) -> &Row {
        self.view(at).get(name).expect("the target is defined")
    }

    pub(super) fn is_stale(&self, at: usize, name: &str) -> bool {
        let freshness = self.view(at).freshness(self.row(at, name), self.now());
        freshness.expect("a cluster's view").is_stale
    }

    /// The names of the targets that a node shows as stale.
    pub(super) fn stale_targets(&self, at: usize) -> Vec<&str> {
        let names = self.view(at).rows(None).map(Row::name);
        names.filter(|name| self.is_stale(at, name)).collect()
    }

    /// Asserts that a node shows every target of the file with this state and transition number.
    #[track_caller]
    pub(super) fn assert_all_targets(&self, at: usize, expected: (State, u32)) {
        for name in self.file.iter().map(|it| &it.name) {
            assert_eq!(self.state(at, name), expected, "{name} on n{at}");
        }
    }

    /// The name of the first target in the file that this host owns.
    pub(super) fn first_owned_by(&self, at: usize) -> String {
        let owned = self.file.iter().find(|it| self.owner_host(&it.name) == at);
        owned.expect("the host owns a target").name.to_string()
    }

    /// The start times of a target's checks on any node, since `from`.
    pub(super) fn starts(&self, name: &str, from: Time) -> Vec<Time> {
        let probes = self.probes.iter();
        let probes = probes.filter(|(at, _, of)| &**of == name && *at >= from);
        probes.map(|(at, ..)| *at).collect()
    }

    pub(super) fn probes_of(&self, name: &str, from: Time, to: Time) -> usize {
        let starts = self.starts(name, from);
        starts.iter().filter(|at| **at < to).count()
    }

    /// The newest incidents that a node lists.
    pub(super) fn incidents(&self, at: usize) -> Vec<Incident> {
        let selection = Selection {
            limit: 9,
            ..Selection::default()
        };
        self.hosts[at].journal.incidents(self.view(at), &selection)
    }

    /// The events in a host's log that `select` accepts.
    pub(super) fn logged(&self, at: usize, select: impl Fn(&LogEvent) -> bool) -> Vec<&LogEvent> {
        let log_events = self.hosts[at].log_events.iter();
        log_events.filter(|it| select(it)).collect()
    }
}
