//! Converts a rehearsal to a scenario with several sites.

use std::sync::Arc;

use base::{Duration, Time};
use health::{Definition, Locations};
use world::DiskAfter;

use super::{Rehearsal, course};
use crate::fleet::sites::{Cut, Kill, Machine, Outage, Scenario, Target};
use crate::target::Mood;

impl Rehearsal {
    /// The same targets, outages and faults on these machines, with one sink. With `each`, every
    /// second outage affects only one zone.
    ///
    /// # Panics
    ///
    /// As [`super::rehearse`] does.
    #[must_use]
    pub fn in_zones(&self, machines: Vec<Machine>, from: Option<&Locations>) -> Scenario {
        let (course, end) = (course::course(self), Time::ZERO + self.span);
        let target = |definition: &Arc<Definition>| {
            let server = course.servers.moods.get(&definition.name);
            let outage = server.and_then(|it| it.moods.first());
            Target {
                definition: Arc::new(Definition {
                    from: from.cloned(),
                    ..(**definition).clone()
                }),
                home: None,
                outage: outage.map(|&(from, until, mood)| Outage {
                    span: (from, until),
                    zones: Vec::new(),
                    mood: if mood == Mood::Silent {
                        mood
                    } else {
                        Mood::Refusing
                    },
                }),
                moved: None,
            }
        };
        let kills = self.kills.iter().map(|kill| Kill {
            host: kill.host,
            span: (
                kill.at,
                kill.returns.unwrap_or(end + Duration::from_hours(1)),
            ),
            disk: DiskAfter::Kept,
        });
        let cuts = self.partitions.iter().flat_map(|partition| {
            partition.sides.iter().map(|side| Cut {
                hosts: side.clone(),
                span: (partition.from, partition.until),
                has_uplink: true,
            })
        });
        let mut scenario = Scenario {
            seed: self.seed,
            end,
            machines,
            targets: course.file.iter().map(target).collect(),
            sinks: vec![None],
            rtt: Duration::ZERO,
            loss: self.loss,
            behind_nat: None,
            without_udp: None,
            kills: kills.collect(),
            cuts: cuts.collect(),
            defect: self.defect,
        };
        let zones = scenario
            .targets
            .first()
            .map(|it| scenario.each(it, Time::ZERO));
        let outages = scenario
            .targets
            .iter_mut()
            .filter_map(|it| it.outage.as_mut());
        for (outage, zone) in outages.step_by(2).zip(zones.iter().flatten().cycle()) {
            outage.zones = vec![Arc::clone(zone)];
        }
        scenario
    }
}
