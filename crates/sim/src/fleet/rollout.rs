//! Operators' days: files are rolled out, nodes restarted, replaced and cut off, step by step.
//!
//! The same nodes in the same world as in [`super::run`], without a judge: a test says what happens
//! and looks at what each node checks. A file is a text in which every letter is a target, so that
//! `"ab"` has two. Drive it: [`Rollout::new`], [`Rollout::start`], [`Rollout::run`] for some
//! seconds, [`Rollout::checked`].

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Time};
use health::{Definition, Finding, Notice, Request};

use super::node::{Call, Observation, Process, Setup};
use crate::target::definition;
use world::{DiskAfter, Fault, Host, Plan, World};

/// Longer than any test.
const FOREVER: Duration = Duration::from_secs(1_000_000);

/// What a host's next process finds.
#[derive(Clone, Debug)]
struct House {
    file: Vec<Arc<Definition>>,
    /// How often it has been renamed.
    names: u32,
    /// The file says nothing of a cluster.
    is_alone: bool,
}

/// Some hosts and what is done to them.
pub struct Rollout {
    world: World<Process>,
    houses: Rc<RefCell<Vec<House>>>,
    hosts: u32,
    /// Whose file was said not to be in effect, in the order of time.
    differing: Vec<Host>,
}

fn targets(file: &str) -> Vec<Arc<Definition>> {
    let one = |letter: char| Arc::new(definition(&letter.to_string(), 1_000, 200));
    file.chars().map(one).collect()
}

impl Rollout {
    /// So many hosts, on which nothing runs yet; each has the addresses of all.
    #[must_use]
    pub fn new(seed: u64, hosts: u32) -> Self {
        let house = House {
            file: Vec::new(),
            names: 0,
            is_alone: false,
        };
        let houses = vec![house; hosts as usize];
        let houses = Rc::new(RefCell::new(houses));
        let found = Rc::clone(&houses);
        let plan = Plan::calm(seed, hosts, FOREVER);
        let world = World::empty(plan, move |boot| {
            let house = found.borrow()[boot.host.index()].clone();
            let setup = Setup {
                contacts: hosts,
                first: 1 + house.names * hosts,
                file: house.file,
                defect: None,
                skew_ms: 0,
                keeps_time: false,
                is_alone: house.is_alone,
            };
            Process::new(&boot, &setup)
        });
        Self {
            world,
            houses,
            hosts,
            differing: Vec::new(),
        }
    }

    /// Starts a host's process with this config file.
    pub fn start(&mut self, host: u32, file: &str) {
        self.houses.borrow_mut()[host as usize].file = targets(file);
        let now = self.world.now();
        self.world.boot_at(now, Host(host));
    }

    /// Kills a host's process, as `kill -9` does.
    pub fn kill(&mut self, host: u32) {
        self.end(host, DiskAfter::Kept);
    }

    /// The same, and its disk is gone.
    pub fn wipe(&mut self, host: u32) {
        self.end(host, DiskAfter::Wiped);
    }

    fn end(&mut self, host: u32, disk: DiskAfter) {
        let dies = Fault::Crash(Host(host), FOREVER, disk);
        self.world.fault_at(self.world.now(), dies);
    }

    /// Stops a host's process as SIGTERM does, within four seconds.
    pub fn stop(&mut self, host: u32) {
        let leave = Call::Leave(Duration::from_secs(3));
        self.world.call_at(self.world.now(), Host(host), leave);
        self.run(4);
        self.kill(host);
    }

    /// Its process will have another name from its next start on.
    pub fn rename(&mut self, host: u32) {
        self.houses.borrow_mut()[host as usize].names += 1;
    }

    /// From its next start on its file says nothing of a cluster, or does again.
    pub fn set_alone(&mut self, host: u32, is_alone: bool) {
        self.houses.borrow_mut()[host as usize].is_alone = is_alone;
    }

    /// Makes a target through a host's API.
    pub fn put(&mut self, host: u32, target: char) {
        let put = Call::Put(Request(1), Arc::clone(&targets(&target.to_string())[0]));
        self.world.call_at(self.world.now(), Host(host), put);
    }

    /// Writes a host's config file and has it read.
    pub fn reload(&mut self, host: u32, file: &str) {
        let file = targets(file);
        self.houses.borrow_mut()[host as usize]
            .file
            .clone_from(&file);
        self.world
            .call_at(self.world.now(), Host(host), Call::Load(file));
    }

    /// Lets nothing pass between these hosts and all others, for so many seconds.
    pub fn cut(&mut self, hosts: &[u32], seconds: u64) {
        let hosts = hosts.iter().copied().map(Host).collect();
        let cut = Fault::Partition(hosts, Duration::from_secs(seconds));
        self.world.fault_at(self.world.now(), cut);
    }

    /// Lets time pass; every target answers.
    pub fn run(&mut self, seconds: u64) {
        let end = self.world.now() + Duration::from_secs(seconds);
        // Something happens then, so that the world's clock gets there.
        self.world
            .fault_at(end, Fault::OneWay(Vec::new(), Vec::new(), Duration::ZERO));
        while self.world.now() < end {
            let Some(step) = self.world.step() else {
                return;
            };
            let Some(host) = step.host else {
                continue;
            };
            for observation in step.observed {
                self.hear(host, observation);
            }
        }
    }

    fn hear(&mut self, host: Host, observation: Observation) {
        match observation {
            Observation::Probe { slot, ticket, .. } => {
                let after = Duration::from_millis(3);
                let back = Call::Probed {
                    life: self.world.life(host) - 1,
                    slot,
                    ticket,
                    after,
                    finding: Finding::Passed,
                };
                self.world.call_at(self.world.now() + after, host, back);
            }
            Observation::Notice(Notice::File {
                is_in_effect: false,
                ..
            }) => self.differing.push(host),
            _ => {}
        }
    }

    /// What a host's node believes is checked; nothing if it does not run.
    #[must_use]
    pub fn checked(&self, host: u32) -> String {
        let node = self.world.node(Host(host)).map(Process::node);
        let rows = node.into_iter().flat_map(|node| node.view().rows(None));
        rows.map(|row| row.title().to_string()).collect()
    }

    /// What all running nodes believe is checked, if they agree.
    pub fn all_check(&self) -> Result<String, Vec<String>> {
        let running = (0..self.hosts).filter(|host| self.world.is_running(Host(*host)));
        let all: Vec<String> = running.map(|host| self.checked(host)).collect();
        match all.first() {
            Some(first) if all.iter().all(|one| one == first) => Ok(first.clone()),
            _ => Err(all),
        }
    }

    /// How many members a host sees, and how many it knows of.
    #[must_use]
    pub fn seen_of_known(&self, host: u32) -> (usize, usize) {
        let node = self.world.node(Host(host)).map(Process::node);
        let fleet = node.and_then(|node| node.view().fleet());
        fleet.map_or((0, 0), |fleet| fleet.seen_of_known())
    }

    /// Which hosts have told people that their file is not in effect.
    #[must_use]
    pub fn differing(&self) -> &[Host] {
        &self.differing
    }

    /// Now.
    #[must_use]
    pub const fn now(&self) -> Time {
        self.world.now()
    }
}
