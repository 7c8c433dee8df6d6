//! Requests for a target's recent results and counters. Only its owner has these statistics, so other nodes
//! forward the request.

use super::*;
use crate::cluster::{StatsRequest, StatsResponse};

impl TestCluster {
    /// Requests a target's statistics on one node. Returns the latency and the response.
    pub(super) fn owner_stats(
        &mut self,
        at: usize,
        name: &str,
    ) -> (Duration, Result<OwnerStats, Missing>) {
        let request = Request(1_000 + self.hosts[at].stats.len() as u64);
        let from = self.now();
        self.handle(at, Input::StatsRequest(request, name.into()));
        self.run_until(1, 5_001, |it| {
            it.hosts[at].stats.last().is_some_and(|t| t.1 == request)
        });
        let (when, _, stats) = self.hosts[at].stats.last().unwrap().clone();
        (when.since(from), stats)
    }
}

fn request(number: u64, target: &str) -> Section {
    let target = target.into();
    Section::StatsRequest(StatsRequest { number, target })
}

fn response(number: u64, owner_stats: Option<Vec<u8>>) -> Section {
    Section::StatsResponse(StatsResponse {
        number,
        owner_stats,
    })
}

#[test]
fn every_node_returns_the_owners_statistics_for_every_target() {
    let mut cluster = TestCluster::settled(3, 12);
    for i in 0..12 {
        let name = format!("t{i}");
        let owner = cluster.owner_host(&name);
        let found = cluster.results(owner, &name).recent;
        assert!(found.len() > 3, "{name}");
        for at in 0..3 {
            let (took, stats) = cluster.owner_stats(at, &name);
            let stats = stats.unwrap_or_else(|why| panic!("{name} on n{at}: {why:?}"));
            assert!(took <= Duration::from_millis(3), "{took:?}");
            assert_eq!(*stats.by, *format!("n{owner}"));
            let common = found.len().min(stats.results.recent.len());
            assert_eq!(stats.results.recent[..common], found[..common]);
            let explanation = stats.explanation;
            assert_eq!(explanation.state, State::Up);
            let due = explanation.next_due.expect("it is checked");
            assert!(due.since(cluster.now()) <= Duration::from_secs(1));
        }
    }
}

#[test]
fn short_and_long_history_messages_reach_only_the_named_node() {
    let mut cluster = TestCluster::settled(3, 3);
    for payload in [vec![7; 10], vec![8; 200_000]] {
        cluster.handle(0, Input::Post("n2".into(), payload.clone()));
        cluster.handle(0, Input::Post("nobody".into(), payload.clone()));
        cluster.run_ms(5);
        assert_eq!(
            cluster.hosts[2].history_messages.pop(),
            Some(("n0".into(), payload))
        );
        assert!((1..3).all(|at| cluster.hosts[at].history_messages.is_empty()));
    }
}

#[test]
fn the_failure_count_of_a_pending_verdict_is_available_on_other_nodes() {
    let mut cluster = TestCluster::settled(3, 6);
    let owner = cluster.owner_host("t1");
    cluster.sees(owner, "t1", REFUSED);
    cluster.run_ms(1_500);
    let (_, stats) = cluster.owner_stats((owner + 1) % 3, "t1");
    let failures = stats.expect("its owner answers").explanation.failures;
    assert!((1..=2).contains(&failures), "{failures}");
}

#[test]
fn stats_requests_for_a_dead_owners_target_time_out_until_another_node_takes_over() {
    let mut cluster = TestCluster::settled(3, 6);
    let owner = cluster.owner_host("t0");
    let reader = (owner + 1) % 3;
    cluster.kill(owner);
    let (took, stats) = cluster.owner_stats(reader, "t0");
    let silent = Missing::Silent(format!("n{owner}").into());
    assert_eq!(stats, Err(silent));
    assert!(took >= Duration::from_millis(500) && took < Duration::from_millis(520));
    cluster.run(12);
    let successor = cluster.owner(reader, "t0");
    let (_, stats) = cluster.owner_stats(reader, "t0");
    let stats = stats.expect("the successor answers");
    assert_eq!(*stats.by, *successor);
    assert!(!stats.results.recent.is_empty());
}

#[test]
fn a_lost_stats_request_is_retried_before_the_timeout() {
    let mut cluster = TestCluster::settled(2, 4);
    let name = cluster.first_owned_by(0);
    cluster.isolate(0);
    cluster.handle(1, Input::StatsRequest(Request(5), name.as_str().into()));
    cluster.run_ms(200);
    assert!(cluster.hosts[1].stats.is_empty());
    cluster.heal();
    cluster.run_ms(100);
    let stats = &cluster.hosts[1].stats[0].2;
    assert!(stats.is_ok(), "{stats:?}");
}

#[test]
fn a_node_that_does_not_own_the_target_responds_without_statistics() {
    let mut cluster = TestCluster::settled(3, 6);
    let owner = cluster.owner_host("t0");
    let (one, other) = ((owner + 1) % 3, (owner + 2) % 3);
    for target in ["t0", "nowhere"] {
        cluster.inject(one, other, &request(7, target));
    }
    cluster.run_ms(5);
    // Node `one` never sent the injected requests, so it drops both responses.
    assert_eq!(cluster.node(one).dropped().all_stats, 2);
    let (_, stats) = cluster.owner_stats(one, "nowhere");
    assert_eq!(stats, Err(Missing::NoTarget));
    // Inject an empty response, as from an owner that has just handed the target over.
    let owner_name = format!("n{owner}");
    cluster.hosts[owner].ignores_stats_requests = true;
    cluster.handle(one, Input::StatsRequest(Request(9), "t0".into()));
    let waiting = &cluster.node(one).stats;
    let number = waiting.numbers()[0];
    cluster.inject(owner, one, &response(number, None));
    let stats = &cluster.hosts[one].stats.last().expect("it has responded").2;
    assert_eq!(*stats, Err(Missing::Disowned(owner_name.as_str().into())));
}

#[test]
fn an_unsolicited_or_malformed_stats_response_is_dropped_and_counted() {
    let mut cluster = TestCluster::settled(3, 6);
    let owner = cluster.owner_host("t0");
    let (reader, other) = ((owner + 1) % 3, (owner + 2) % 3);
    cluster.hosts[owner].ignores_stats_requests = true;
    cluster.handle(reader, Input::StatsRequest(Request(9), "t0".into()));
    let waiting = &cluster.node(reader).stats;
    let number = waiting.numbers()[0];
    let forged = crate::explain::tests::owner_stats().encode(cluster.now());
    let broken = forged[..forged.len() - 1].to_vec();
    for (from, number, owner_stats) in [
        (other, number, &forged),
        (owner, number + 1, &forged),
        (owner, number, &broken),
    ] {
        cluster.inject(from, reader, &response(number, Some(owner_stats.clone())));
    }
    assert_eq!(cluster.node(reader).dropped().all_stats, 3);
    cluster.run_ms(600);
    let stats = &cluster.hosts[reader].stats[0].2;
    assert!(matches!(stats, Err(Missing::Silent(_))), "{stats:?}");
}

#[test]
fn stats_requests_are_rejected_while_too_many_are_pending() {
    let mut cluster = TestCluster::settled(2, 4);
    let name: Arc<str> = cluster.first_owned_by(0).into();
    cluster.kill(0);
    let from = cluster.now();
    for n in 0..1_500 {
        cluster.handle(1, Input::StatsRequest(Request(n), Arc::clone(&name)));
    }
    let refused = cluster.hosts[1].stats.len();
    assert_eq!(refused, 1_500 - 1_024);
    assert_eq!(cluster.node(1).dropped().stats_queries, refused as u64);
    let all = cluster.hosts[1].stats.iter();
    assert!(all.clone().all(|t| t.2 == Err(Missing::TooMany)));
    cluster.run_ms(600);
    assert_eq!(cluster.hosts[1].stats.len(), 1_500);
    let last = cluster.hosts[1].stats.last().expect("many").0;
    assert!(last.since(from) < Duration::from_millis(520));
    // The pending requests have timed out, so a new request is accepted instead of being rejected at once.
    cluster.handle(1, Input::StatsRequest(Request(9_999), name));
    assert_eq!(cluster.hosts[1].stats.len(), 1_500);
}

#[test]
fn stats_requests_from_a_peer_are_rate_limited() {
    let mut cluster = TestCluster::settled(2, 4);
    for number in 0..3_000 {
        cluster.inject(1, 0, &request(number, "t0"));
    }
    assert_eq!(cluster.node(0).dropped().stats_queries, 1_000);
    cluster.run(2);
    let before = cluster.node(0).dropped().stats_queries;
    cluster.inject(1, 0, &request(1, "t0"));
    assert_eq!(cluster.node(0).dropped().stats_queries, before);
}

#[test]
fn a_stats_response_that_is_too_long_for_a_datagram_uses_a_stream() {
    let mut cluster = TestCluster::settled(2, 4);
    let mut long = crate::explain::tests::owner_stats().results;
    long.detail = Some("x".repeat(2_000).into());
    long.recent = long.recent.repeat(16);
    for (results, way) in [
        (long, Way::Stream),
        (RecentResults::default(), Way::Datagram),
    ] {
        let query = StatsQuery {
            slot: Slot(0),
            requester: requests::Requester::There(NodeId(2), 5),
        };
        let now = cluster.now();
        let node = cluster.node_mut(0);
        node.handle(now, Input::RecentResults(query, Box::new(results)));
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
fn a_standalone_node_serves_stats_requests_itself() {
    let mut node = Node::new(Config::default()).expect("the default is valid");
    node.handle(Time(1), Input::Restored(Vec::new()));
    node.handle(Time(2), Input::WallClock(Wall(1)));
    node.handle(Time(3), Input::Load(vec![target("web", 0)].into()));
    while node.poll().is_some() {}
    node.handle(Time(4), Input::StatsRequest(Request(1), "web".into()));
    let wanted = std::iter::from_fn(|| node.poll()).find_map(|output| match output {
        Output::RecentResultsWanted(query, slot) => Some((query, slot)),
        _ => None,
    });
    let (query, slot) = wanted.expect("the agent is queried for recent results");
    assert_eq!(slot, Slot(0));
    node.handle(Time(5), Input::RecentResults(query, Box::default()));
    let stats = std::iter::from_fn(|| node.poll())
        .any(|output| matches!(output, Output::StatsResponse(Request(1), Ok(_))));
    assert!(stats);
}

#[test]
fn the_cluster_view_names_a_member_that_suspected_a_dead_node() {
    let mut cluster = TestCluster::settled(3, 6);
    cluster.kill(2);
    cluster.run(12);
    for at in 0..2 {
        let accusations = cluster.cluster_view(at).accusations.iter();
        let accusers = accusations.filter(|a| &*a.member == "n2");
        let accusers: BTreeSet<&str> = accusers.map(|a| &*a.by).collect();
        assert!(accusers.contains("n0") || accusers.contains("n1"), "n{at}");
    }
}
