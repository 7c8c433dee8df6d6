//! Draws a scenario from a seed: three sites, one incident, and outages around it.

use std::sync::Arc;

use base::{Duration, Rng, Time};
use health::{Definition, DownIf, Locations};
use world::{DiskAfter, Host};

use super::{Cut, Kill, Machine, Outage, Scenario, Target};
use crate::target::{Mood, definition};

const ZONES: [&str; 3] = ["ap", "eu", "us"];
/// The start of the incident, its length and the length of a run, in seconds.
const START: u64 = 30;
const LENGTH: u64 = 130;
const END: u64 = 270;

/// What happens to the cluster itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// Nothing.
    None,
    /// A site loses the other sites, but still reaches public targets and sinks.
    Disconnected,
    /// A site loses everything outside it.
    Offline,
    /// A node is dead for minutes.
    NodeDies,
    /// Some nodes restart within seconds.
    Restarts,
    /// A node returns with an empty disk.
    DiskReplaced,
    /// All nodes of a zone are dead for minutes.
    ZoneDies,
    /// A reload changes `from`.
    Reload,
}

impl Incident {
    /// All incidents.
    pub const ALL: [Self; 8] = [
        Self::None,
        Self::Disconnected,
        Self::Offline,
        Self::NodeDies,
        Self::Restarts,
        Self::DiskReplaced,
        Self::ZoneDies,
        Self::Reload,
    ];
}

fn pick<T: Clone>(rng: &mut Rng, all: &[T]) -> T {
    all[usize::try_from(rng.below(all.len() as u64)).expect("an index")].clone()
}

/// A moment in the `spread` seconds after `second`.
fn around(rng: &mut Rng, second: u64, spread: u64) -> Time {
    Time::ZERO + Duration::from_millis(second * 1_000 + rng.below(spread * 1_000))
}

/// An outage that lies inside the incident, or overlaps its start, its end or both.
fn outage(rng: &mut Rng, zones: Vec<Arc<str>>) -> Outage {
    let (early, late) = (START - 15, START + LENGTH - 10);
    let (from, until) = pick(
        rng,
        &[
            (early, 100),
            (early, late),
            (50, late),
            (50, 110),
            (100, late),
            (late, 600),
        ],
    );
    Outage {
        span: (around(rng, from, 20), around(rng, until, 25)),
        zones,
        mood: pick(rng, &[Mood::Refusing, Mood::Silent]),
    }
}

fn targets(rng: &mut Rng) -> Vec<Target> {
    let only = |zones: &[&str]| Some(Locations::Only(Locations::zones(zones.iter().copied())));
    let each = |zones: &[&str], rule| {
        Some(Locations::Each(
            Some(Locations::zones(zones.iter().copied())),
            rule,
        ))
    };
    let private = ZONES.map(|zone| (format!("private-{zone}"), only(&[zone])));
    let rules = DownIf::ALL.map(|rule| (rule.name().to_owned(), each(&ZONES, rule)));
    let others = [
        ("public", None),
        ("pair", only(&ZONES[1..])),
        ("two", each(&ZONES[..2], pick(rng, &DownIf::ALL))),
        (
            "everywhere",
            Some(Locations::Each(None, pick(rng, &DownIf::ALL))),
        ),
    ];
    // With ten silent targets, a node begins to doubt its uplink.
    let more =
        (0..pick(rng, &[0, 0, 8])).map(|nth| (format!("more-{nth}"), each(&ZONES, DownIf::Any)));
    let all = private
        .into_iter()
        .chain(rules)
        .chain(others.map(|(name, from)| (name.to_owned(), from)));
    let interval = pick(rng, &[2_000, 3_000]);
    let target = |(name, from): (String, Option<Locations>)| {
        let is_regional = matches!(from, Some(Locations::Each(..))) && rng.chance(70);
        let zones = ZONES.into_iter().filter(|_| is_regional && rng.chance(50));
        let zones = zones.map(Arc::from).collect();
        Target {
            home: name.strip_prefix("private-").map(Arc::from),
            outage: (!name.starts_with("more") && rng.chance(60)).then(|| outage(rng, zones)),
            moved: None,
            definition: Arc::new(Definition {
                confirm: 2,
                from,
                ..definition(&name, interval, 1_000)
            }),
        }
    };
    all.chain(more).map(target).collect()
}

impl Scenario {
    /// Three sites of one to three nodes, 300 ms apart, with up to 2% loss. With every third seed,
    /// one site is behind NAT and one has no UDP.
    #[must_use]
    pub fn draw(incident: Incident, seed: u64) -> Self {
        let rng = &mut Rng::new(seed ^ 0x2015e ^ (incident as u64) << 32);
        let machine = |zone: &str, is_older| Machine {
            zone: zone.into(),
            is_older,
        };
        let sizes = ZONES.map(|zone| vec![machine(zone, false); pick(rng, &[1, 1, 2, 3])]);
        let mut machines = sizes.concat();
        machines.extend(rng.chance(30).then(|| machine(pick(rng, &ZONES), true)));
        let zone: Arc<str> = pick(rng, &ZONES).into();
        let mut scenario = Self {
            seed,
            end: Time::ZERO + Duration::from_secs(END),
            machines,
            targets: targets(rng),
            sinks: [None]
                .into_iter()
                .chain(ZONES.map(|it| Some(it.into())))
                .collect(),
            rtt: Duration::from_millis(300),
            loss: pick(rng, &[0, 20]),
            behind_nat: (seed % 3 == 2).then(|| "ap".into()),
            without_udp: (seed % 3 == 2).then(|| "us".into()),
            kills: Vec::new(),
            cuts: Vec::new(),
            defect: None,
        };
        let site: Vec<Host> = scenario
            .hosts()
            .filter(|it| *scenario.zone_of(*it) == zone)
            .collect();
        let span = (around(rng, START, 5), around(rng, START + LENGTH, 5));
        let kill = |host, span, disk| Kill { host, span, disk };
        let briefly = |rng: &mut Rng, host, disk| {
            let at = around(rng, START, LENGTH);
            kill(
                host,
                (at, at + Duration::from_millis(500 + rng.below(8_000))),
                disk,
            )
        };
        match incident {
            Incident::None => {}
            Incident::Disconnected | Incident::Offline => scenario.cuts.push(Cut {
                hosts: site,
                span,
                has_uplink: incident == Incident::Disconnected,
            }),
            Incident::NodeDies => scenario.kills.push(kill(site[0], span, DiskAfter::Kept)),
            Incident::ZoneDies => scenario
                .kills
                .extend(site.iter().map(|it| kill(*it, span, DiskAfter::Kept))),
            Incident::Restarts => scenario
                .kills
                .extend(site.iter().map(|it| briefly(rng, *it, DiskAfter::Kept))),
            Incident::DiskReplaced => scenario.kills.push(briefly(rng, site[0], DiskAfter::Wiped)),
            Incident::Reload => scenario.move_targets(rng),
        }
        scenario
    }

    /// Gives each public target the `from` of another target.
    fn move_targets(&mut self, rng: &mut Rng) {
        let at = around(rng, START, LENGTH);
        let all = self.targets.iter().map(|it| it.definition.from.clone());
        let all: Vec<Option<Locations>> = all.collect();
        for target in self.targets.iter_mut().filter(|it| it.home.is_none()) {
            let from = pick(rng, &all);
            let is_regional = target
                .outage
                .as_ref()
                .is_some_and(|it| !it.zones.is_empty());
            if !is_regional || matches!(from, Some(Locations::Each(..))) {
                target.moved = Some((at, from));
            }
        }
    }
}
