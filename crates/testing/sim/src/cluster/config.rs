//! Converts a scenario's targets and sinks to the node's config, as the config parser would.

use std::sync::Arc;

use base::{Duration, Wall};
use health::alerting::{self, Matcher, Subscriptions};
use health::{
    Alerting, Calendar, Definition, DownIf, File, Locations, ProbeSpec, Push, Rule, Schedule,
};

use super::Cluster;
use crate::scenario::{self, Sink, Target};

/// The latency threshold of targets with warnings.
pub(super) const WARN_LATENCY: Duration = Duration::from_millis(500);

/// A stand-in for the cron parser. It reads a schedule's `cron` field as the milliseconds between runs.
pub(super) const CALENDAR: Calendar = Calendar(|schedule, at| {
    let period = schedule.cron.parse::<i64>().ok()?;
    let previous = at.0 - at.0 % period;
    Some((Wall(previous), Wall(previous + period)))
});

fn probe(name: &str, target: &Target) -> ProbeSpec {
    if target.domain {
        return ProbeSpec::new(ProbeSpec::DOMAIN_TAG, |w| w.field_bytes(1, name.as_bytes()));
    }
    if !target.is_job() {
        let path = "x".repeat(target.path as usize);
        return ProbeSpec::http_get(&format!("http://{name}/{path}"));
    }
    let schedule = Schedule {
        cron: target.every.as_millis().to_string().into(),
        zone: "UTC".into(),
    };
    ProbeSpec::from(&Push {
        grace: Target::GRACE,
        schedule: target.cron.then(|| Box::new(schedule)),
        ..Push::every(target.every)
    })
}

fn locations(target: &Target) -> Option<Locations> {
    let zones = (!target.from.is_empty()).then(|| Locations::zones(target.from.iter()));
    let rule = match target.each {
        None => return zones.map(Locations::Only),
        Some(scenario::DownIf::Any) => DownIf::Any,
        Some(scenario::DownIf::Majority) => DownIf::Majority,
        Some(scenario::DownIf::All) => DownIf::All,
    };
    Some(Locations::Each(zones, rule))
}

/// The version number, `edition`, becomes a label so that the API shows it.
#[must_use]
pub fn definition(name: &Arc<str>, target: &Target, edition: u32) -> Definition {
    let edition = (edition > 0).then(|| ("edition".into(), edition.to_string().into()));
    let team = (!target.team.is_empty()).then(|| ("team".into(), target.team.as_str().into()));
    let alerting = Alerting {
        latency: target.warn.then_some(WARN_LATENCY),
        depends_on: target.depends_on.iter().map(Arc::from).collect(),
        notify: target.notify.iter().map(Arc::from).collect(),
        ..Alerting::default()
    };

    Definition {
        interval: target.interval,
        retry_interval: target.retry,
        timeout: target.timeout,
        rule: Rule {
            fall: target.fall,
            of: target.of.max(target.fall),
            rise: target.rise,
        },
        confirm: target.confirm,
        paused: target.paused,
        ignore_uplink: target.ignore_uplink,
        labels: edition.into_iter().chain(team).collect(),
        alerting: (alerting != Alerting::default()).then(|| Box::new(alerting)),
        from: locations(target),
        ..Definition::new(name, probe(name, target))
    }
}

/// Converts a sink, which also receives no alerts about the targets in `excluded`.
pub(super) fn sink<'a>(sink: &'a Sink, excluded: impl Iterator<Item = &'a str>) -> alerting::Sink {
    let team = (!sink.team.is_empty()).then(|| Matcher::equal("team", &sink.team));
    let excluded = excluded.chain((!sink.except.is_empty()).then_some(&*sink.except));
    let except = excluded.map(|name| Matcher {
        is_equal: false,
        ..Matcher::equal("target", name)
    });
    let wants = !sink.alive;
    alerting::Sink {
        subscriptions: Subscriptions {
            down: wants,
            unchecked: wants,
            unknown: wants,
            up: wants,
            warning: wants,
        },
        of: team.into_iter().chain(except).collect(),
        after: sink.after,
        is_keyed: sink.keyed,
        servers: vec![sink.name.as_str().into()],
        ..alerting::Sink::new(&sink.name)
    }
}

impl Cluster {
    /// Reads the config file that is on a node's disk now.
    pub(super) fn read_file(&mut self, node: usize) -> File {
        let env = &self.env;
        let file = self.env.file(node, self.now);
        let parse = || {
            let define = |(target, edition)| {
                let entry = env.edition(target, edition).expect("it is in the file");
                Arc::new(definition(&env.targets[target].name, entry, edition))
            };
            File::from(Vec::from_iter(env.contents(file).into_iter().map(define)))
        };
        match &mut self.files {
            Some(files) => files
                .entry((file.0.0.clone(), file.1))
                .or_insert_with(parse)
                .clone(),
            None => parse(),
        }
    }
}
