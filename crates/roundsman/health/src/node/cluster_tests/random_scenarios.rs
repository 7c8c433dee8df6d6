//! Random scenarios in which targets are added, changed and deleted on any node while nodes
//! restart, drain and are partitioned. In the end all nodes must agree, and every target must be
//! checked once per interval.

use super::*;
use base::Rng;
use model::Status;

const HOSTS: usize = 3;

fn random_target(rng: &mut Rng, name: &str) -> Arc<Definition> {
    let confirm = u8::try_from(rng.below(3)).expect("it is small");
    let mut definition = Definition::clone(&target(name, confirm));
    definition.interval = Duration::from_secs(1 + rng.below(3));
    definition.paused = rng.chance(15);
    definition.rule.fall = 1 + u16::try_from(rng.below(3)).expect("it is small");
    definition.rule.of = definition.rule.fall;
    Arc::new(definition)
}

fn file(rng: &mut Rng) -> Vec<Arc<Definition>> {
    let names = (0..8).map(|i| format!("t{i}"));
    let some: Vec<String> = names.filter(|_| rng.chance(70)).collect();
    some.iter().map(|name| random_target(rng, name)).collect()
}

/// A test cluster and each host's config file.
struct Scenario {
    rng: Rng,
    cluster: TestCluster,
    files: Vec<Vec<Arc<Definition>>>,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let file = file(&mut rng);
        let files = vec![file.clone(); HOSTS];
        let cluster = TestCluster::with_file(HOSTS, file).after(8);
        Self {
            rng,
            cluster,
            files,
        }
    }

    fn step(&mut self) {
        let Self {
            rng,
            cluster,
            files,
        } = self;
        let at = usize::try_from(rng.below(HOSTS as u64)).expect("one of a few");
        let other = (at + 1) % HOSTS;
        let name = format!("t{}", rng.below(10));
        match rng.below(12) {
            0..=2 => cluster.handle(at, Input::Put(Request(1), random_target(rng, &name))),
            3 | 4 => cluster.handle(at, Input::Delete(Request(2), name.as_str().into())),
            5 | 6 => {
                let copies_peer = rng.chance(30);
                files[at] = if copies_peer {
                    files[other].clone()
                } else {
                    file(rng)
                };
                cluster.load_file(at, files[at].clone());
            }
            7 => {
                cluster.kill(at);
                cluster.run_ms(rng.below(2) * rng.below(9_000));
                cluster.file = files[at].clone();
                cluster.boot(at);
            }
            8 => {
                cluster.cut(at, other);
                if rng.chance(70) {
                    cluster.cut(other, at);
                }
            }
            9 => cluster.heal(),
            10 => cluster.handle(at, Input::Drain(Request(3))),
            _ => {
                let passes = rng.chance(60);
                let result = if passes { CheckResult::Passed } else { REFUSED };
                if rng.chance(50) {
                    cluster.all_see(&name, result);
                } else {
                    cluster.sees(at, &name, result);
                }
            }
        }
        // Mix bursts of steps with quiet periods.
        let ms = if rng.chance(40) { 20 } else { 4_000 };
        cluster.run_ms(rng.below(ms));
    }

    fn end(&mut self) {
        self.cluster.heal();
        self.cluster.seen.clear();
        self.cluster.run(60);
    }

    fn shown(&self, at: usize) -> Vec<(Arc<Definition>, Status, Vec<Arc<str>>)> {
        let view = self.cluster.view(at);
        let rows = view.rows(None);
        let row = |row: &Row| {
            let owners = view.owners(row.slot).cloned().collect();
            (row.definition(), row.status(), owners)
        };
        rows.map(row).collect()
    }
}

/// Fails if a target stays in the schedule after a single input has both added and removed it. The target
/// would then be checked twice, or while it is paused.
#[test]
fn after_random_changes_all_nodes_agree_and_check_each_target_once_per_interval() {
    for seed in 300..350 {
        let mut scenario = Scenario::new(seed);
        for _ in 0..5 + scenario.rng.below(25) {
            scenario.step();
        }
        scenario.end();
        let shown = scenario.shown(0);
        for at in 1..HOSTS {
            assert_eq!(scenario.shown(at), shown, "seed {seed}, n{at}");
        }
        let from = scenario.cluster.now();
        scenario.cluster.run(12);
        for (definition, status, _) in shown {
            let (name, interval) = (&definition.name, definition.interval.as_secs());
            let checks = scenario
                .cluster
                .probes_of(name, from, scenario.cluster.now());
            let (due, state) = if definition.paused {
                (0, State::Paused)
            } else {
                (12 / interval, State::Up)
            };
            assert_eq!(status.state, state, "seed {seed}, {name}");
            assert_eq!(checks as u64, due, "seed {seed}, {name}");
        }
    }
}
