//! Generates scenarios for a few nodes: faults and operator actions.

use ::membership::{Meta, Standing};
use base::{Duration, Rng, Time};

use super::node::meta_of;
use world::{Fault, Host, Link, Mix, Plan};

/// A fault or an operator's action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A fault begins or ends.
    Fault(Fault),
    /// A node leaves gracefully. Its process then ends, and restarts after this delay.
    Leave(Host, Duration),
    /// A node changes its metadata.
    Describe(Host, Meta),
    /// All nodes receive each other's current addresses, as from a DNS lookup.
    Resolve,
}

/// A cluster and the actions that are applied to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// The hosts and the duration. It has no faults, because those are in `actions`.
    pub plan: Plan,
    /// The faults and operator actions, ordered by time.
    pub actions: Vec<(Time, Action)>,
}

/// The length of the initial phase of a generated scenario, in which faults occur.
const FAULT_PHASE: Duration = Duration::from_secs(60);
/// The length of the final phase, without faults.
const HEALTHY_PHASE: Duration = Duration::from_secs(50);

impl Scenario {
    /// Returns a scenario in which `hosts` nodes run undisturbed for `span`.
    #[must_use]
    pub const fn fault_free(seed: u64, hosts: u32, span: Duration) -> Self {
        Self {
            plan: Plan::fault_free(seed, hosts, span),
            actions: Vec::new(),
        }
    }

    /// Generates a scenario with two to seven nodes and every kind of fault.
    #[must_use]
    pub fn generate(seed: u64) -> Self {
        Self::generate_with(seed, Mix::all())
    }

    /// Generates a scenario with up to 10 % packet loss, crashes and stalls, but no partitions. No
    /// running node may be declared dead in it.
    #[must_use]
    pub fn lossy(seed: u64) -> Self {
        let mix = Mix {
            bad_links: false,
            partitions: false,
            disks: false,
            moves: false,
            ..Mix::all()
        };
        let mut scenario = Self::generate_with(seed, mix);
        let loss = Rng::new(seed ^ 0x7a14).below(101);
        scenario.plan.link = Link::lossy(loss);
        let is_kept = |(_, action): &(Time, Action)| {
            !matches!(action, Action::Fault(Fault::DefaultLink(_) | Fault::Heal))
        };
        scenario.actions.retain(is_kept);
        scenario
    }

    fn generate_with(seed: u64, mix: Mix) -> Self {
        let mut rng = Rng::new(seed ^ 0x00b1_117e);
        let hosts = 2 + u32::try_from(rng.below(6)).expect("below six");
        let mut plan = Plan::generate(seed, hosts, mix, FAULT_PHASE, HEALTHY_PHASE);
        let faults = std::mem::take(&mut plan.faults);
        let mut actions = Vec::new();
        for (at, fault) in faults {
            if matches!(fault, Fault::Move(_)) {
                let found = at + Duration::from_secs(5);
                actions.push((found, Action::Resolve));
            }
            actions.push((at, Action::Fault(fault)));
        }
        for _ in 0..rng.below(4) {
            let at = Time(rng.below(54_000_000));
            let host = Host(u32::try_from(rng.below(u64::from(hosts))).expect("a host"));
            actions.push((at, random_request(&mut rng, host)));
        }
        actions.push((plan.healthy_from, Action::Resolve));
        actions.sort_by_key(|(at, _)| *at);
        Self { plan, actions }
    }
}

/// Generates a metadata change or a leave.
fn random_request(rng: &mut Rng, host: Host) -> Action {
    if rng.chance(60) {
        let mut meta = meta_of(host);
        meta.weight = 1 + u16::try_from(rng.below(1_000)).expect("below a thousand");
        if rng.chance(30) {
            meta.standing = Standing::Draining;
        }
        return Action::Describe(host, meta);
    }
    let away = if rng.chance(50) { 1_000 } else { 5 };
    Action::Leave(host, Duration::from_secs(away))
}
