//! The config files, operations and queries that many tests of a [`TestCluster`] share.

use store::Store;

use super::*;
use crate::alerts::{Plan, Sink};
use crate::cluster::{ClusterView, pack};

/// Returns `count` targets named `t0`, `t1` and so on.
pub(super) fn numbered(count: usize, confirm: u8) -> Vec<Arc<Definition>> {
    let define = |i| target(&format!("t{i}"), confirm);
    (0..count).map(define).collect()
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
        let mut cluster = Self::new(hosts, targets);
        cluster.run(10);
        cluster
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

    /// Makes node `on` forget the dead node `name`.
    pub(super) fn forget(&mut self, on: usize, name: &str) -> Answer {
        let request = Request(77);
        self.handle(on, Input::Forget(request, name.into()));
        self.run_ms(50);
        let reply = self.hosts[on].replies.iter().rfind(|it| it.0 == request);
        reply.expect("the node has responded").1
    }

    /// Delivers a section to node `to` at once, in a datagram that appears to come from node `from`.
    pub(super) fn inject(&mut self, from: usize, to: usize, section: &Section) {
        let bytes = pack(
            WIRE,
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

    /// The events in a host's log that `select` accepts.
    pub(super) fn logged(&self, at: usize, select: impl Fn(&LogEvent) -> bool) -> Vec<&LogEvent> {
        let log_events = self.hosts[at].log_events.iter();
        log_events.filter(|it| select(it)).collect()
    }
}
