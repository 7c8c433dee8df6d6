//! Members and registries that crash, sleep, come and go, judged by the resources themselves.
//!
//! Members are `rebalanser run`, registries three real servers each, and a resource sees every use with its token. After
//! each fault all resources must be used again within the bound of [`Ground::bound`]; no two processes may ever work on
//! one, and none may get a smaller token than its predecessor. Start reading at [`Ground::suffer`].
//!
//! Broken by a guard that lets its command go on past its time: two at once as soon as a member stands still.
#![cfg(all(feature = "etcd", feature = "zookeeper"))]

#[path = "../../../../bench/src/ensemble.rs"]
pub mod ensemble;
mod judge;
#[path = "../process/mod.rs"]
mod process;

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use ensemble::Ensemble;
use judge::{COMMAND, Judge};
use process::{Process, log, program};

const RESOURCES: usize = 9;
/// Every kind of fault, once.
const ALL: [Fault; 8] = [
    Fault::KillMember,
    Fault::PauseLeader,
    Fault::PauseMember,
    Fault::Join,
    Fault::KillLeader,
    Fault::FreezeMember,
    Fault::Leave,
    Fault::RestartServer,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// `kill -9` of a `rebalanser run`.
    KillMember,
    /// `run` stands still past its time to live; its commands and their guards don't.
    PauseMember,
    /// `run` stands still with all that it has started.
    FreezeMember,
    /// One member more.
    Join,
    /// SIGTERM: a member hands everything over.
    Leave,
    /// `kill -9` of the registry's leader, which starts again once all is well.
    KillLeader,
    /// The registry's leader stands still for longer than it takes to replace it.
    PauseLeader,
    /// Any server of the registry ends in peace and starts again.
    RestartServer,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Log,
    Etcd,
    ZooKeeper,
}

struct Ground {
    kind: Kind,
    ensemble: Ensemble,
    judge: Judge,
    members: Vec<(String, Process)>,
    /// How many there have ever been.
    named: usize,
    folder: TempDir,
    /// Until then a member may stay away that was taken for dead.
    rests_until: Instant,
    /// A draw of its own: the same course each time.
    seed: u64,
    /// How long after each fault all resources were used again, and how long that might take.
    took: Vec<(Fault, Duration, Duration)>,
}

impl Ground {
    fn new(kind: Kind, seed: u64) -> Result<Self> {
        let ensemble = match kind {
            Kind::Log => Ensemble::log(program().get_program().as_ref())?,
            Kind::Etcd => Ensemble::etcd()?,
            // A silent leader is replaced after 2.5 s instead of 10.
            Kind::ZooKeeper => Ensemble::zookeeper(Duration::from_millis(500))?,
        };
        let folder = TempDir::new()?;
        let mut ground = Self {
            kind,
            ensemble,
            judge: Judge::start(log(folder.path(), "judge")),
            members: Vec::new(),
            named: 0,
            folder,
            rests_until: Instant::now(),
            seed,
            took: Vec::new(),
        };
        let resources: Vec<String> = (0..RESOURCES).map(|at| format!("r {at}")).collect();
        ground.wait("the registry answers", Duration::from_secs(60), |ground| {
            let added = program()
                .args(["add", "--group", "orders", "--registry"])
                .arg(&ground.ensemble.url)
                .args(&resources)
                .output();
            added.is_ok_and(|added| added.status.success())
        });
        for _ in 0..3 {
            ground.join();
        }
        let patience = ground.bound() * 2;
        ground.wait("all are used", patience, |ground| ground.is_served());
        Ok(ground)
    }

    /// The shortest that the program takes for such a registry, and a bit.
    const fn ttl(&self) -> Duration {
        match self.kind {
            Kind::Log | Kind::Etcd => Duration::from_secs(4),
            Kind::ZooKeeper => Duration::from_secs(12),
        }
    }

    /// How long a resource may stand unused once a fault is over: the time to live, a second until it is noticed, the
    /// registry's own failover, and the start of a process on a machine that is busy with this test. A member that was
    /// taken for dead stays away for a time to live, and watches nobody meanwhile: if it is the last one, it takes longer.
    fn bound(&self) -> Duration {
        let rest = self.rests_until.saturating_duration_since(Instant::now());
        self.ttl() + Duration::from_secs(1 + 3 + 4) + rest
    }

    fn draw(&mut self, below: usize) -> usize {
        // Knuth's MMIX generator; its upper bits are the better ones.
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.seed >> 33).map_or(0, |drawn| drawn % below)
    }

    fn join(&mut self) {
        self.named += 1;
        let name = format!("m{}", self.named);
        let member = program()
            .args(["run", "--group", "orders", "--name", &name, "--registry"])
            .arg(&self.ensemble.url)
            .args(["--ttl", &format!("{}s", self.ttl().as_secs())])
            .args([
                "--log-format",
                "json",
                "--",
                "bash",
                "-c",
                COMMAND,
                "worker",
            ])
            .arg(self.judge.port.to_string())
            .stderr(log(self.folder.path(), &name))
            .spawn();
        self.members
            .push((name, Process(member.expect("the program"))));
    }

    fn is_served(&self) -> bool {
        self.judge.ledger().served() == RESOURCES
    }

    fn wait(&self, what: &str, within: Duration, mut done: impl FnMut(&Self) -> bool) {
        let begin = Instant::now();
        while !done(self) {
            let late = begin.elapsed() > within;
            assert!(
                !late,
                "{:?}: not within {within:?}: {what}\n{}",
                self.kind,
                self.story()
            );
            sleep(Duration::from_millis(50));
        }
    }

    /// Logs a fault beside the members' logs.
    fn note(&self, what: &str) {
        let fields = serde_json::json!({ "message": "fault", "what": what });
        judge::write_line(&log(self.folder.path(), "faults"), &fields);
    }

    /// The end of all logs in order, and how to read the whole.
    fn story(&self) -> String {
        let files = fs::read_dir(self.folder.path())
            .into_iter()
            .flatten()
            .flatten();
        let logs = files.map(|file| fs::read_to_string(file.path()).unwrap_or_default());
        let logs: String = logs.collect();
        let mut lines: Vec<&str> = logs.lines().collect();
        lines.sort_unstable();
        let from = lines.len().saturating_sub(200);
        let (end, folder) = (lines[from..].join("\n"), self.folder.path().display());
        format!(
            "{:?}\n{end}\nthe whole story: cargo xtask timeline {folder}",
            self.took
        )
    }

    /// One fault, from its beginning until all resources are used again.
    fn suffer(&mut self, fault: Fault) -> Result<()> {
        let past = self.ttl() + Duration::from_secs(2);
        let mut over = None;
        match fault {
            Fault::KillMember => {
                let at = self.draw(self.members.len());
                self.note(&format!("kill -9 of {}", self.members[at].0));
                self.members.remove(at).1.signal(Signal::KILL);
                over = Some(Instant::now());
                // What it ran ends within moments; then nobody works there.
                sleep(Duration::from_secs(1));
            }
            Fault::PauseMember => {
                let at = self.draw(self.members.len());
                self.note(&format!("{} stands still for {past:?}", self.members[at].0));
                self.members[at].1.signal(Signal::STOP);
                sleep(past);
                self.members[at].1.signal(Signal::CONT);
                self.rests_until = Instant::now() + self.ttl();
            }
            Fault::FreezeMember => {
                let at = self.draw(self.members.len());
                let name = &self.members[at].0;
                self.note(&format!("{name} and its commands stand still for {past:?}"));
                self.judge.puts_to_sleep(&self.members[at].0);
                let frozen = Frozen::all_of(self.members[at].1.0.id());
                sleep(past);
                drop(frozen);
                self.rests_until = Instant::now() + self.ttl();
            }
            Fault::Join => {
                self.join();
                let newest = [self.members[self.members.len() - 1].0.clone()];
                self.wait("the newcomer works", self.bound(), |ground| {
                    ground.judge.ledger().shares(&newest) != [0]
                });
            }
            Fault::Leave => {
                let at = self.draw(self.members.len());
                let (name, mut member) = self.members.remove(at);
                self.note(&format!("SIGTERM to {name}"));
                member.signal(Signal::TERM);
                self.wait(
                    &format!("{name} has left"),
                    self.bound(),
                    |_| matches!(member.0.try_wait(), Ok(Some(status)) if status.success()),
                );
            }
            Fault::KillLeader => {
                let at = self.leader();
                self.note(&format!("kill -9 of the registry's leader, server {at}"));
                self.ensemble.end(at, Signal::KILL);
                self.recover(fault, Instant::now());
                self.note(&format!("the registry's server {at} starts again"));
                self.ensemble.start(at)?;
            }
            Fault::PauseLeader => {
                let at = self.leader();
                self.note(&format!(
                    "the registry's leader, server {at}, stands still for 4s"
                ));
                self.ensemble.signal(at, Signal::STOP);
                sleep(Duration::from_secs(4));
                self.ensemble.signal(at, Signal::CONT);
            }
            Fault::RestartServer => {
                let at = self.draw(3);
                self.note(&format!("the registry's server {at} is restarted"));
                self.ensemble.end(at, Signal::TERM);
                self.ensemble.start(at)?;
            }
        }
        if fault != Fault::KillLeader {
            self.recover(fault, over.unwrap_or_else(Instant::now));
        }
        // A group of two to four, whatever was drawn.
        while self.members.len() < 2 {
            self.join();
        }
        Ok(())
    }

    fn leader(&self) -> usize {
        let mut leader = None;
        self.wait(
            "the registry has a leader",
            Duration::from_secs(30),
            |ground| {
                leader = ground.ensemble.leader();
                leader.is_some()
            },
        );
        leader.unwrap_or(0)
    }

    fn recover(&mut self, fault: Fault, over: Instant) {
        let bound = self.bound();
        let what = format!("all are used after {fault:?}");
        self.wait(&what, bound, Self::is_served);
        self.took.push((fault, over.elapsed(), bound));
        let mut all = self.members.iter_mut();
        let ended = all.find_map(|(name, member)| {
            let lives = matches!(member.0.try_wait(), Ok(None));
            (!lives).then(|| name.clone())
        });
        assert_eq!(ended, None, "it ended by itself\n{}", self.story());
        let ledger = self.judge.ledger();
        assert!(
            ledger.wrong.is_empty(),
            "{:?}: {:#?}\n{}",
            self.kind,
            ledger.wrong,
            self.story()
        );
    }

    /// Once faults have ended, the living share evenly. Says what was seen.
    fn end(self) -> String {
        let members: Vec<String> = self.members.iter().map(|(name, _)| name.clone()).collect();
        // Who was taken for dead stays away for a time to live.
        let patience = self.bound() * 2;
        self.wait("all share evenly", patience, |ground| {
            let shares = ground.judge.ledger().shares(&members);
            let most = shares.iter().max().copied().unwrap_or(0);
            let least = shares.iter().min().copied().unwrap_or(0);
            shares.iter().sum::<usize>() == RESOURCES && most - least <= 1
        });
        let ledger = self.judge.ledger();
        assert!(
            ledger.wrong.is_empty(),
            "{:?}: {:#?}\n{}",
            self.kind,
            ledger.wrong,
            self.story()
        );
        let of_bound = |(_, took, bound): &&(Fault, Duration, Duration)| {
            took.as_micros() * 1_000 / bound.as_micros()
        };
        let worst = self.took.iter().max_by_key(of_bound);
        let worst = worst
            .map(|(fault, took, bound)| format!("{took:.1?} after {fault:?}, bound {bound:.0?}"));
        format!(
            "{:?}: {} faults, {} uses, 0 by two at once, 0 with an older token taken, {} of sleepers refused; \
             all used again at the latest {}",
            self.kind,
            self.took.len(),
            ledger.uses,
            ledger.refused,
            worst.unwrap_or_default(),
        )
    }
}

impl Drop for Ground {
    /// The logs of a run that failed stay.
    fn drop(&mut self) {
        self.folder.disable_cleanup(std::thread::panicking());
    }
}

/// A process and all that it has started, standing still until this is dropped.
struct Frozen(Vec<Pid>);

impl Frozen {
    fn all_of(pid: u32) -> Self {
        let mut frozen = Self(Vec::new());
        let mut next = vec![pid];
        while let Some(pid) = next.pop() {
            let Some(process) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
                continue;
            };
            // First itself: then it starts nobody else.
            if kill_process(process, Signal::STOP).is_ok() {
                frozen.0.push(process);
            }
            let tasks = fs::read_dir(format!("/proc/{pid}/task"))
                .into_iter()
                .flatten()
                .flatten();
            for task in tasks {
                let children = fs::read_to_string(task.path().join("children")).unwrap_or_default();
                next.extend(
                    children
                        .split_whitespace()
                        .filter_map(|pid| pid.parse::<u32>().ok()),
                );
            }
        }
        frozen
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        for process in &self.0 {
            let _ = kill_process(*process, Signal::CONT);
        }
    }
}

/// A registry that isn't installed is counted as skipped.
#[expect(clippy::print_stderr, reason = "for whoever runs this by hand")]
fn stand(kind: Kind, seed: u64, course: impl Iterator<Item = usize>) {
    let ground = Ground::new(kind, seed);
    let mut ground = match ground {
        Ok(ground) => ground,
        Err(why) => return testkit::skip(&format!("{why:#}")),
    };
    for at in course {
        let fault = match ALL[at % ALL.len()] {
            Fault::Join if ground.members.len() > 3 => Fault::Leave,
            Fault::Leave if ground.members.len() < 3 => Fault::Join,
            fault => fault,
        };
        ground.suffer(fault).expect("a server starts again");
    }
    eprintln!("{}", ground.end());
}

#[test]
fn a_log_of_its_own_stands_every_fault() {
    stand(Kind::Log, 1, 0..ALL.len());
}

#[test]
fn etcd_stands_every_fault() {
    stand(Kind::Etcd, 2, 0..ALL.len());
}

#[test]
fn zookeeper_stands_every_fault() {
    stand(Kind::ZooKeeper, 3, 0..ALL.len());
}

/// `ROUNDSMAN_FAULTS` sets how many, a third on each registry.
#[test]
#[ignore = "a quarter of an hour"]
fn two_hundred_faults_are_stood() {
    let faults = std::env::var("ROUNDSMAN_FAULTS").map_or(Ok(200), |set| set.parse::<usize>());
    let each = faults.expect("ROUNDSMAN_FAULTS is a number").div_ceil(3);
    let kinds = [(Kind::Log, 4), (Kind::Etcd, 5), (Kind::ZooKeeper, 6)];
    let runs = kinds.map(|(kind, seed)| {
        std::thread::spawn(move || {
            let mut draws = seed;
            let course = (0..each).map(move |_| {
                draws = (draws * 1_103_515_245 + 12_345) % (1 << 31);
                usize::try_from(draws >> 16).unwrap_or(0)
            });
            stand(kind, seed, course);
        })
    });
    let broken = runs.map(|run| run.join().is_err());
    assert_eq!(
        broken, [false; 3],
        "on which registries a promise was broken"
    );
}
