//! Compares the census with a pass over all rows, and counts the rows that it decodes.

use std::cell::Cell;

use base::{Rng, Version, Wall, hash64};
use membership::State as MemberState;
use model::{Definition, DownIf, Locations, Reason, Source, Status};

use super::*;
use crate::cluster::{AcceptedWatermark, Basis, ClusterView, Dated, Owned};
use crate::targets::testing::definition;
use crate::view::Group;
use crate::view::LastRun;
use crate::{Counts, OpenRow};

const NODES: [&str; 3] = ["n0", "n1", "n2"];
const ZONES: [&str; 2] = ["east", "west"];
const INTERVALS: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(60)];

/// A fake `Observer` for the node `n0`. `lookups` counts how often its check times are read.
struct TestNode {
    view: Arc<View>,
    now: Time,
    wall: Wall,
    checks: BTreeMap<Slot, Time>,
    passes: BTreeMap<Slot, Time>,
    last_run: Option<LastRun>,
    lookups: Cell<usize>,
}

impl Observer for TestNode {
    fn identity(&self) -> (&str, &str) {
        (NODES[0], ZONES[0])
    }

    fn last_check(&self, slot: Slot) -> Option<Time> {
        self.lookups.set(self.lookups.get() + 1);
        self.checks.get(&slot).copied()
    }

    fn last_pass(&self, slot: Slot) -> Option<Time> {
        self.lookups.set(self.lookups.get() + 1);
        self.passes.get(&slot).copied()
    }

    fn is_inconclusive(&self, _: Slot) -> bool {
        false
    }

    fn wall(&self) -> Wall {
        self.wall
    }

    fn last_run(&self) -> Option<LastRun> {
        self.last_run
    }
}

impl TestNode {
    fn new() -> Self {
        Self {
            view: Arc::new(View::empty()),
            now: Time(100_000_000),
            wall: Wall(1_700_000_000_000),
            checks: BTreeMap::new(),
            passes: BTreeMap::new(),
            last_run: None,
            lookups: Cell::new(0),
        }
    }

    fn wait(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
        self.wall.0 += ms.cast_signed();
    }

    fn check(&mut self, slot: Slot, has_passed: bool) {
        self.checks.insert(slot, self.now);
        if has_passed {
            self.passes.insert(slot, self.now);
        }
    }

    fn set_rows(&mut self, rows: impl IntoIterator<Item = (Slot, Option<Row>)>) {
        self.view = Arc::new(self.view.with(Version::default(), rows));
    }

    fn set_owners(&mut self, owners: impl IntoIterator<Item = (Slot, Owned)>) {
        self.view = Arc::new(View::clone(&self.view).with_owners(owners));
    }

    fn set_cluster_view(&mut self, cluster_view: ClusterView) {
        self.view = Arc::new(View::clone(&self.view).with_cluster(Arc::new(cluster_view)));
    }

    /// Returns a cluster of three live nodes, whose watermarks are current and cover all their targets.
    fn cluster_view(&self) -> ClusterView {
        let member = |name| crate::cluster::testing::member(1, name, MemberState::Alive);
        let watermark = AcceptedWatermark {
            at: Dated::of(self.now),
            epoch: 1,
            except: Vec::new(),
        };
        let keys = (0..3).flat_map(|owner| INTERVALS.map(|interval| (owner, interval)));
        ClusterView {
            me: NODES[0].into(),
            members: NODES.map(member).into(),
            names: Arc::new(NODES.map(Arc::from).into()),
            watermarks: keys
                .map(|(owner, interval)| ((owner, interval, Basis::Settled), watermark.clone()))
                .collect(),
            ..ClusterView::default()
        }
    }

    fn update(&self, census: &mut Census) -> Overview {
        self.lookups.set(0);
        census.update(&self.view, self, self.now)
    }
}

fn row(slot: Slot, definition: Definition, status: (State, Reason, Wall)) -> (Slot, Option<Row>) {
    let (state, reason, since) = status;
    let status = Status::new(since).changed(state, since, reason, None, 1);
    let row = OpenRow::new(slot, definition.into(), (Source::File, false), status, None);
    (slot, Some(row.row().clone()))
}

fn plain(name: &str) -> Definition {
    Definition::clone(&definition(name))
}

fn pick<T: Copy>(rng: &mut Rng, from: &[T]) -> T {
    from[rng.below(from.len() as u64) as usize]
}

/// Picks one of twelve slots. They are few enough for changes to collide, but span several chunks.
fn any_slot(rng: &mut Rng) -> Slot {
    Slot(rng.below(12) as u32 * 13)
}

fn change_row(node: &mut TestNode, rng: &mut Rng) {
    let target = format!("t{}", rng.below(6));
    let zone = pick(rng, &ZONES);
    let only = Some(Locations::Only(Locations::zones([zone])));
    let (name, from) = match rng.below(8) {
        0..3 => (model::zone_check_name(&target, zone).to_string(), only),
        3..5 => (target, Some(Locations::Each(None, DownIf::Any))),
        5 => (target, only),
        _ => (target, None),
    };
    let known = node.view.find(&name).map(|row| row.slot);
    let slot = known.unwrap_or_else(|| any_slot(rng));
    let definition = Definition {
        interval: pick(rng, &INTERVALS),
        timeout: Duration::from_secs(pick(rng, &[1, 9])),
        group: pick(rng, &[None, Some("a"), Some("b")]).map(Into::into),
        from,
        ..plain(&name)
    };
    let (state, reason) = match rng.below(12) {
        0 => (State::Down, Reason::Refused),
        1 => (State::Paused, Reason::None),
        2 => (State::Unknown, Reason::None),
        3 => (State::Unknown, Reason::Unconfirmed),
        4 => (State::Unknown, Reason::NoLiveNode),
        5 => (State::Unknown, Reason::Unchecked),
        _ => (State::Up, Reason::None),
    };
    let since = Wall(node.wall.0 + pick(rng, &[0, -20_000, -900_000, -900_000, 30_000]));
    if rng.chance(30) {
        node.checks.remove(&slot);
        node.passes.remove(&slot);
    }
    node.set_rows([row(slot, definition, (state, reason, since))]);
}

fn change_owner(node: &mut TestNode, rng: &mut Rng) {
    let mut owned = Owned {
        owner_and_standbys: [rng.below(4) as u16, rng.below(4) as u16, 2],
        is_yielded_by_all: rng.chance(10),
        epoch: rng.below(3) as u32,
        ..Owned::default()
    };
    if rng.chance(20) {
        owned.carried.raise(Dated::of(node.now));
    }
    node.set_owners([(any_slot(rng), owned)]);
}

fn change_cluster_view(node: &mut TestNode, rng: &mut Rng) {
    let mut cluster_view = node.cluster_view();
    cluster_view.watermarks.retain(|_| rng.chance(80));
    for ((.., basis), watermark) in &mut cluster_view.watermarks {
        *basis = if rng.chance(30) {
            Basis::Progress
        } else {
            Basis::Settled
        };
        watermark.at = Dated::ago(node.now, Duration::from_secs(rng.below(40)));
        let excepted = node.view.all_rows().filter(|_| rng.chance(15));
        watermark.except = excepted.map(|row| hash64(row.name().as_bytes())).collect();
    }
    if rng.chance(30) {
        Arc::make_mut(&mut cluster_view.members)[1].state = MemberState::Dead;
    }
    if rng.chance(5) {
        Arc::make_mut(&mut cluster_view.names).truncate(1);
    }
    let was_alone = node.view.cluster_view().is_none();
    cluster_view.is_alone = was_alone != rng.chance(15);
    cluster_view.spacing = Duration::from_secs(pick(rng, &[0, 10]));
    node.set_cluster_view(cluster_view);
}

fn change_anything(node: &mut TestNode, rng: &mut Rng) {
    match rng.below(100) {
        0..20 => change_row(node, rng),
        20..22 => node.set_rows([(any_slot(rng), None)]),
        22..35 => change_owner(node, rng),
        35..43 => change_cluster_view(node, rng),
        43..65 => node.check(any_slot(rng), rng.chance(70)),
        65 => node.wall.0 += pick(rng, &[-60_000, -400, 400, 60_000]),
        66 => {
            let (until, was_current) = (node.wall, rng.chance(50));
            node.last_run = Some(LastRun { until, was_current });
        }
        67..85 => node.wait(rng.below(1_000)),
        _ => node.wait(rng.below(15_000)),
    }
}

/// Asserts that `overview` equals the result of a pass over all rows.
fn assert_exact(node: &TestNode, overview: &Overview, context: &str) {
    let (view, recency) = (&*node.view, Recency::new(&node.view, node, node.now));
    let mut groups: BTreeMap<_, Group> = BTreeMap::new();
    let (mut counts, mut unowned) = (Counts::default(), 0);
    for row in view.rows(None) {
        let flags = overview.flags(row);
        assert_eq!(
            (flags.state(), flags.is_stale(), flags.is_outage()),
            (recency.state(row), recency.is_stale(row), row.is_outage()),
            "{context}: {}",
            row.name()
        );
        let is_checked_here = recency.is_checked_here(row);
        assert_eq!(flags.is_checked_here(), is_checked_here, "{context}");
        let name = row.group();
        let group = groups.entry((name.is_none(), name)).or_default();
        group.name = name.map(Arc::from);
        group.counts.add(recency.state(row));
        group.stale += usize::from(recency.is_stale(row));
        group.unconfirmed += usize::from(row.is_unconfirmed());
        counts.add(recency.state(row));
        let freshness = view.freshness(row, node.now);
        unowned += usize::from(freshness.map_or(row.has_no_live_node(), |it| !it.is_owned));
    }
    let groups: Vec<Group> = groups.into_values().collect();
    assert_eq!(overview.groups, groups, "{context}");
    let totals = (overview.counts, overview.unowned);
    assert_eq!(totals, (counts, unowned), "{context}");
    let outages = view.rows(None).filter(|row| row.is_outage());
    assert_eq!(overview.outages(), outages.count(), "{context}");
    for after in [None, Some("t2")] {
        let stale = Vec::from_iter(view.rows(after).filter(|row| recency.is_stale(row)));
        let found = overview.rows(after, &Flags::is_stale).map(|(row, _)| row);
        assert_eq!(Vec::from_iter(found), stale, "{context}");
        assert!(
            after.is_some() || overview.stale == stale.len(),
            "{context}"
        );
    }
}

fn assert_exact_zones(node: &TestNode, overview: &Overview, context: &str) {
    let (view, recency) = (&*node.view, Recency::new(&node.view, node, node.now));
    let mut zone_checks = BTreeMap::new();
    for row in view.zone_checks(None) {
        let owner = match view.cluster_view() {
            Some(_) => view.owners(row.slot).next().cloned(),
            None => recency.is_checked_here(row).then(|| NODES[0].into()),
        };
        if let Some(owner) = owner {
            *zone_checks.entry(owner).or_default() += 1;
        }
    }
    assert_eq!(overview.zone_checks, zone_checks, "{context}");
    let unchecked = view.all_rows().filter(|row| row.has_no_live_node());
    let named = unchecked.filter_map(|row| row.locations()?.named().cloned());
    let zones = Locations::zones(named.flat_map(|zones| zones.to_vec()));
    assert_eq!(overview.unchecked_zones, zones.to_vec(), "{context}");
}

#[test]
fn incremental_counts_equal_a_full_recount_after_random_changes() {
    for seed in world::seeds(200) {
        let (mut rng, mut node, mut census) = (Rng::new(seed), TestNode::new(), Census::default());
        for step in 0..600 {
            change_anything(&mut node, &mut rng);
            if rng.chance(60) {
                let (overview, context) = (node.update(&mut census), format!("{seed}/{step}"));
                assert_exact(&node, &overview, &context);
                assert_exact_zones(&node, &overview, &context);
            }
        }
    }
}

const TARGETS: u32 = 3_000;

fn numbered(n: u32, state: State) -> (Slot, Option<Row>) {
    let definition = plain(&format!("t{n:04}"));
    row(Slot(n), definition, (state, Reason::None, Wall(0)))
}

fn spread_over_three_nodes(node: &mut TestNode) {
    let owned = |n| Owned {
        owner_and_standbys: [(n % 3) as u16; 3],
        ..Owned::default()
    };
    node.set_owners((0..TARGETS).map(|n| (Slot(n), owned(n))));
    node.set_cluster_view(node.cluster_view());
}

#[test]
fn an_update_decodes_only_changed_or_stale_rows_while_watermarks_are_recent() {
    let (mut node, mut census) = (TestNode::new(), Census::default());
    node.set_rows((0..TARGETS).map(|n| numbered(n, State::Up)));
    spread_over_three_nodes(&mut node);
    assert_eq!(node.update(&mut census).counts.up, 3_000);
    for (n, ms) in [(1, 10), (2, 30_000), (3, 3_600_000)] {
        node.wait(ms);
        let mut cluster_view = node.cluster_view();
        cluster_view.watermarks[2].1.except = vec![hash64(b"t0100")];
        node.set_cluster_view(cluster_view);
        node.set_rows([numbered(n * 700, State::Down)]);
        let overview = node.update(&mut census);
        assert_eq!((overview.outages(), overview.stale), (n as usize, 1));
        assert_eq!((census.decoded(), node.lookups.get()), (2, 0));
    }
}

#[test]
fn a_standalone_node_rereads_check_times_only_when_the_cached_times_expire() {
    let (mut node, mut census) = (TestNode::new(), Census::default());
    node.set_rows((0..TARGETS).map(|n| numbered(n, State::Up)));
    (0..TARGETS).for_each(|n| node.check(Slot(n), true));
    node.update(&mut census);
    for lookups in [0, 0, 3_000, 0] {
        node.wait(10_000);
        (0..TARGETS).for_each(|n| node.check(Slot(n), true));
        assert_eq!(node.update(&mut census).counts.up, 3_000);
        assert_eq!((census.decoded(), node.lookups.get()), (0, lookups));
    }
}

#[test]
fn unchanged_targets_with_several_zones_are_not_decoded_in_later_updates() {
    let (mut node, mut census) = (TestNode::new(), Census::default());
    node.set_rows((0..TARGETS).map(|n| {
        let target = format!("t{}", n / 3);
        let definition = match ZONES.get(n as usize % 3) {
            Some(zone) => plain(&model::zone_check_name(&target, zone)),
            None => Definition {
                from: Some(Locations::Each(None, DownIf::Any)),
                ..plain(&target)
            },
        };
        row(Slot(n), definition, (State::Up, Reason::None, Wall(0)))
    }));
    spread_over_three_nodes(&mut node);
    node.update(&mut census);
    node.wait(60_000);
    node.set_cluster_view(node.cluster_view());
    assert_eq!(node.update(&mut census).counts.up, 1_000);
    assert_eq!(census.decoded(), 0);
}

#[test]
fn a_large_number_of_stale_targets_is_reevaluated_only_after_a_delay() {
    let (mut node, mut census) = (TestNode::new(), Census::default());
    node.set_rows((0..TARGETS).map(|n| numbered(n, State::Up)));
    spread_over_three_nodes(&mut node);
    node.wait(27_000);
    assert_eq!(node.update(&mut census).counts.up, 3_000);
    node.wait(1);
    assert_eq!(node.update(&mut census).counts.up, 0);
    node.set_cluster_view(node.cluster_view());
    node.wait(29);
    assert_eq!(
        (node.update(&mut census).stale, census.decoded()),
        (3_000, 0)
    );
    node.wait(1);
    assert_eq!(node.update(&mut census).counts.up, 3_000);
}

#[test]
fn the_placement_token_changes_only_with_definitions_owners_or_members() {
    let mut node = TestNode::new();
    node.set_rows([numbered(0, State::Up)]);
    spread_over_three_nodes(&mut node);
    let mut changes_it = |change: &dyn Fn(&mut TestNode)| {
        let before = node.view.placement().clone();
        change(&mut node);
        !before.is_same(node.view.placement())
    };
    let next_watermarks = |node: &mut TestNode| {
        let cluster_view = node
            .view
            .cluster_view()
            .map(|cluster_view| ClusterView::clone(cluster_view));
        let watermarks = Vec::new();
        node.set_cluster_view(ClusterView {
            watermarks,
            ..cluster_view.unwrap_or_default()
        });
    };
    assert!(!changes_it(
        &|node| node.set_rows([numbered(0, State::Down)])
    ));
    assert!(!changes_it(&next_watermarks));
    assert!(changes_it(&|node| node.set_rows([numbered(1, State::Up)])));
    assert!(changes_it(&|node| node.set_rows([(Slot(1), None)])));
    assert!(changes_it(
        &|node| node.set_owners([(Slot(0), Owned::default())])
    ));
    assert!(changes_it(
        &|node| node.set_cluster_view(ClusterView::default())
    ));
}

#[test]
fn a_gap_is_dated_from_the_first_missing_result_and_not_from_the_last_recovery() {
    let mut node = TestNode::new();
    let mut shop = Arc::unwrap_or_clone(definition("shop"));
    shop.interval = Duration::from_secs(60);
    node.set_rows([row(Slot(0), shop, (State::Up, Reason::None, node.wall))]);
    let unknown_for = |node: &TestNode| {
        let recency = Recency::new(&node.view, node, node.now);
        let status = recency.status(node.view.get("shop").unwrap());
        assert_eq!(status.state, State::Unknown);
        node.wall.0 - status.since.0
    };

    node.wait(3_600_000);
    node.check(Slot(0), true);
    node.wait(300_000);
    assert_eq!(unknown_for(&node), 240_000);

    node.passes.clear();
    node.last_run = Some(LastRun {
        until: node.wall,
        was_current: false,
    });
    node.wait(20_000);
    assert_eq!(unknown_for(&node), 20_000);
}
