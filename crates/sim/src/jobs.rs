//! Heartbeats and warnings under restarts, stalls, partitions, disk faults and wrong clocks.
//!
//! The targets follow a known script, and the seed draws one fault per episode. The invariants
//! compare what nodes show and send with that script. Start reading at [`run`].

mod rig;

use base::{Duration, Rng, Time, Wall};
use health::alerting::{Act, Kind};
use health::{
    Alerting, Defect, Definition, Finding, Outcome, Phase, ProbeSpec, Push, Reason, Rule, Schedule,
    State,
};
use world::{Broken, EPOCH_MS, Host};

pub use rig::Rig;

/// What must hold in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// A job that does not report is down soon after its deadline.
    SilentJobIsDown,
    /// A job that reports on time is never down.
    PunctualJobIsUp,
    /// A failed run is notified with its output, even if a success follows at once.
    FailureIsNotified,
    /// An outage or a warning ends only after the target has recovered.
    RecoveryHasEvidence,
    /// Each warning is sent once, and ends when the target recovers.
    WarningIsSentOnce,
}

// All times are in seconds.
const EPISODE: u64 = 25;
/// The period of the two silent jobs, and the grace of all jobs.
const PERIOD: u64 = 60;
const GRACE: u64 = 6;
/// The time that `fall`, votes and replication may take once all nodes are healthy.
const DETECTION: u64 = 6;
/// Faults end and all targets recover.
const RECOVERY: u64 = 8 * EPISODE;
const END: u64 = RECOVERY + 30;
const DAY: i64 = 86_400;

/// A `push` target that is checked every second.
#[must_use]
pub fn job(name: &str, every: u64) -> Definition {
    let push = Push {
        grace: Duration::from_secs(GRACE),
        ..Push::every(Duration::from_secs(every))
    };
    Definition {
        name: name.into(),
        probe: ProbeSpec::from(&push),
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        rule: Rule {
            fall: 2,
            of: 2,
            rise: 1,
        },
        confirm: 2,
        paused: false,
        labels: Box::default(),
        group: None,
        alerting: None,
        networks: None,
        from: None,
    }
}

/// An HTTPS target with a latency threshold of 200 ms.
#[must_use]
pub fn site(url: &str) -> Definition {
    let alerting = Alerting {
        latency: Some(Duration::from_millis(200)),
        ..Alerting::default()
    };
    Definition {
        probe: ProbeSpec::http_get(url),
        alerting: Some(Box::new(alerting)),
        ..job("site", 1)
    }
}

/// A good response after `millis`, with a certificate that is valid for `days`.
#[must_use]
pub fn response(millis: u64, days: i64) -> Outcome {
    let mut outcome = Outcome::new(Finding::Passed);
    outcome
        .phases
        .add(Phase::Processing, Duration::from_millis(millis));
    outcome.cert_expiry = Some(Wall(EPOCH_MS.cast_signed() + days * DAY * 1_000));
    outcome
}

/// The config file. Every edition changes every target.
fn file(edition: u64, period: u64) -> Vec<Definition> {
    let mut cron = job("cron", 0);
    if let Some(mut push) = cron.probe.push() {
        push.schedule = Some(Box::new(Schedule {
            cron: "20".into(),
            zone: "UTC".into(),
        }));
        cron.probe = ProbeSpec::from(&push);
    }
    let jobs = [
        ("never", period),
        ("stops", period),
        ("punctual", 4),
        ("fails", 900),
    ];
    let mut file = Vec::from(jobs.map(|(name, every)| job(name, every)));
    file.extend([cron, site(&format!("https://site.test/{edition}"))]);
    for target in &mut file {
        target.group = Some(edition.to_string().into());
    }
    file
}

struct Scenario {
    rig: Rig,
    rng: Rng,
    /// The error of the first host's clock whenever it is wrong.
    skew: i64,
    /// The host with the current fault, and the end of that fault.
    fault: (Host, u64),
    is_stopped: bool,
    /// When `stops` reports for the last time, when its awaited run is due, and when it must be down.
    stops_at: u64,
    due: u64,
    deadline: u64,
    fails_at: u64,
    /// Two nodes received the failure and the success at one instant, so either may be the last.
    is_unordered: bool,
}

/// Runs the scenario of a seed, and returns the first violation.
#[must_use]
pub fn run(seed: u64, hosts: u32, defect: Option<Defect>) -> Option<Broken<Invariant>> {
    let mut rng = Rng::new(seed ^ 0x10b5);
    let stops_at = 10 + rng.below(EPISODE - 10);
    let mut scenario = Scenario {
        rig: Rig::new(seed, hosts, file(0, PERIOD), defect),
        skew: match rng.below(3) {
            0 => 3_600,
            1 => -3_600,
            _ => -30 * DAY,
        },
        fault: (Host(0), 0),
        is_stopped: false,
        is_unordered: false,
        stops_at,
        due: stops_at + PERIOD,
        deadline: stops_at + PERIOD + GRACE,
        fails_at: EPISODE + rng.below(5 * EPISODE),
        rng,
    };
    (1..=END).find_map(|now| {
        scenario.inject_faults(now);
        scenario.drive_targets(now);
        scenario.rig.run(1);
        let (promise, target) = scenario.violation(now)?;
        Some(Broken {
            promise,
            at: Time(now * 1_000_000),
            host: None,
            how: format!("'{target}' is {:?}", scenario.rig.states(target)),
        })
    })
}

impl Scenario {
    fn inject_faults(&mut self, now: u64) {
        if now == self.fault.1 {
            self.end_fault(now);
        }
        let rig = &mut self.rig;
        if now == RECOVERY - 8 {
            // By the new period, the silent jobs are not late.
            rig.reload(file(now, 900));
        }
        if !now.is_multiple_of(EPISODE) || now >= RECOVERY {
            return;
        }
        let host = rig.hosts().max_by_key(|_| self.rng.word()).expect("a host");
        self.fault = (host, now + 1 + self.rng.below(14));
        match self.rng.below(if rig.skews.len() > 1 { 10 } else { 8 }) {
            0 => rig.fill_disk(host, true),
            // The agent gives up on a write after this long.
            1 => rig.disk(host).slowness = Duration::from_secs(2),
            2 => rig.reload(file(now, PERIOD)),
            3 | 4 => rig.skews[0] = self.skew - rig.skews[0],
            8 => rig.isolate(Some(host)),
            9 => rig.stall(host, self.fault.1 - now),
            kind => {
                rig.kill(host);
                self.is_stopped = true;
                if kind == 5 && rig.skews.len() > 1 {
                    rig.disk(host).content_mut().clear();
                }
            }
        }
    }

    fn end_fault(&mut self, now: u64) {
        let host = self.fault.0;
        self.rig.isolate(None);
        self.rig.fill_disk(host, false);
        self.rig.disk(host).slowness = Duration::ZERO;
        if std::mem::take(&mut self.is_stopped) {
            self.rig.start(host);
            let (due, stopped) = (self.due, now - now % EPISODE);
            if stopped <= due + GRACE && now + 3 >= due {
                // The heartbeat may have been sent to the stopped node, so one more run is awaited.
                self.deadline = now + PERIOD + GRACE;
                self.due += PERIOD;
            }
        }
    }

    fn drive_targets(&mut self, now: u64) {
        let rig = &mut self.rig;
        for (name, is_due) in [
            ("punctual", now.is_multiple_of(4)),
            ("cron", now % 20 == 1),
            ("stops", now == self.stops_at || now == RECOVERY),
            ("fails", self.is_unordered && now == RECOVERY),
        ] {
            if is_due {
                rig.push(name, true);
            }
        }
        if now == self.fails_at {
            let [first, second] = [false, true].map(|is_well| rig.push("fails", is_well));
            self.fails_at += u64::from(first.is_none());
            self.is_unordered = first != second;
        }
        let outcome = match now {
            RECOVERY.. => response(10, 90),
            90..130 => Outcome::new(Finding::Failed(Reason::TlsHandshake)),
            _ => response(500, 10),
        };
        rig.outcomes.insert("site", outcome);
    }

    fn count(&self, act: Act, target: &str, kind: Kind) -> usize {
        let all = self.rig.notifications.iter();
        all.filter(|(a, item)| (*a, &*item.subject.name, item.kind) == (act, target, kind))
            .count()
    }

    fn violation(&self, now: u64) -> Option<(Invariant, &'static str)> {
        let states = |name| self.rig.states(name).into_values();
        for name in ["punctual", "cron"] {
            let is_notified = self.count(Act::Begins, name, Kind::Outage) > 0;
            if is_notified || states(name).any(|state| state == State::Down) {
                return Some((Invariant::PunctualJobIsUp, name));
            }
        }
        // The cluster takes up to three seconds to form.
        let silent = [("never", 3 + PERIOD + GRACE), ("stops", self.deadline)];
        for (name, deadline) in silent.into_iter().filter(|_| now < RECOVERY) {
            let is_shown_up = states(name).any(|state| state != State::Down);
            if self.count(Act::Ends, name, Kind::Outage) > 0 {
                return Some((Invariant::RecoveryHasEvidence, name));
            }
            if is_shown_up && now >= deadline.max(self.fault.1) + DETECTION {
                return Some((Invariant::SilentJobIsDown, name));
            }
        }
        for kind in [Kind::Slow, Kind::Certificate] {
            let [begins, ends] = [Act::Begins, Act::Ends].map(|act| self.count(act, "site", kind));
            if ends > 0 && now < RECOVERY {
                return Some((Invariant::RecoveryHasEvidence, "site"));
            }
            if begins > 1 || now == END && (begins, ends) != (1, 1) {
                return Some((Invariant::WarningIsSentOnce, "site"));
            }
        }
        if now < END {
            return None;
        }
        let mut subjects = self.rig.notifications.iter().map(|(_, item)| &item.subject);
        if !subjects.any(|subject| subject.detail.as_deref() == Some("exit status 3")) {
            return Some((Invariant::FailureIsNotified, "fails"));
        }
        let mut recovered = ["stops", "fails"].into_iter();
        let stuck = recovered.find(|name| states(name).any(|state| state != State::Up));
        stuck.map(|name| (Invariant::PunctualJobIsUp, name))
    }
}
