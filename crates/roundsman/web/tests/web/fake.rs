//! A fake node with generated targets, which responds to requests immediately.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use agent::handle::{
    ConfigSource, DeleteOutcome, Identity, NodeHandle, NodeRequest, OwnerStatsResult, PutOutcome,
    RequestQueue, Settings,
};
use base::{Duration, Origin, Slot, Time, Version, Wall};
use config_reader::error::ConfigError;
use config_reader::secret::Secret;
use health::ProbeSpec;
use health::alerting::{AlertQuery, AlertStatus, Kind, OpenAlert, OpenAlerts, Silence};
use health::notice::{Change, Notices};
use health::{
    Answer, CheckResult, Definition, Diff, Event, Explanation, InconclusiveReason, Missing,
    OpenRow, Outcome, OwnerStats, Phases, Reason, Row, Source, State, Status, View,
};
use net::clock::Clock;
use probes::Probe;
use probes::tcp::Tcp;

pub(crate) const TOKEN: &str = "correct-horse";
/// The key under which all outages were notified.
pub(crate) const KEY: u64 = 0xabc;
const ORIGIN: Origin = Origin(0xfeed);

/// Names that must survive JSON, HTML, paths and metrics.
pub(crate) const ODD: [&str; 8] = [
    "a/b c",
    "100% \"quoted\"",
    "back\\slash",
    "<script>alert(1)</script>",
    "läden & ☕",
    "q?x=1#y",
    "+plus;semi,comma",
    "'apostrophe'",
];

pub(crate) fn handle(rows: Vec<OpenRow>) -> Arc<NodeHandle> {
    started_with(ConfigSource::File("/etc/checks.yaml".into()), rows)
}

pub(crate) fn started_with(source: ConfigSource, rows: Vec<OpenRow>) -> Arc<NodeHandle> {
    let me = Arc::new(OnceLock::new());
    let driver = Driver {
        me: Arc::clone(&me),
        seq: Mutex::new(1_000_000),
        notices: Mutex::default(),
    };
    let identity = Identity {
        name: "alice".into(),
        label: "prod".into(),
        zone: "eu-1".into(),
        weight: 1,
        address: ([127, 0, 0, 1], 7717).into(),
        incarnation: 1_790_000_000_000,
    };
    let settings = Settings {
        token: Some(Secret::new(TOKEN)),
        opens_reads_by_default: true,
        retention_months: 25,
        ..Settings::default()
    };
    let handle = NodeHandle::new(Clock::start(), identity, settings, Box::new(driver))
        .with_config_source(source);
    handle.init_upload_dir(std::env::temp_dir());
    let handle = Arc::new(handle);
    let slots: Vec<Slot> = rows.iter().map(|row| row.slot).collect();
    let version = Version {
        origin: ORIGIN,
        seq: 1,
    };
    handle.publish_view(Arc::new(View::of(version, rows)));
    handle.events().restore(ORIGIN, 0, Vec::new());
    slots
        .iter()
        .for_each(|slot| handle.statistics().clear(*slot));
    // There is no event loop, so keep the node from looking stalled in a slow test.
    handle.liveness_monitor().turn(Time(u64::MAX / 2));
    handle.set_ready(true);
    me.set(Arc::downgrade(&handle)).expect("set once");
    handle
}

/// A handle with `count` targets in all states, with statistics.
pub(crate) fn populated(count: u32) -> Arc<NodeHandle> {
    checked((0..count).map(|n| row(n, &generated_name(n))).collect())
}

/// A handle with one target per unusual name.
pub(crate) fn odd() -> Arc<NodeHandle> {
    checked((0..).zip(ODD).map(|(n, name)| row(n, name)).collect())
}

fn checked(rows: Vec<OpenRow>) -> Arc<NodeHandle> {
    let handle = handle(rows);
    for row in handle.view_owned().rows(None) {
        check(&handle, &row.open());
    }
    handle
}

fn generated_name(n: u32) -> String {
    let kinds = [
        "shop", "login", "search", "cart", "mail", "db", "queue", "cdn",
    ];
    let kind = kinds[n as usize % kinds.len()];
    format!("{kind}-{}-{n:04}", ["eu", "us", "ap"][n as usize / 8 % 3])
}

fn definition(n: u32, name: &str) -> Definition {
    let probe = if n % 8 == 5 || n % 8 == 6 {
        Probe::Tcp(Box::new(Tcp::connect(&format!(
            "10.0.{}.{}:5432",
            n / 250,
            n % 250
        ))))
        .spec()
    } else {
        let url = format!("https://user:hunter2@{}.example/healthz", n % 97);
        ProbeSpec::http_get(&url)
    };
    let groups = [
        "web", "web", "search", "web", "mail", "storage", "storage", "edge",
    ];
    Definition {
        confirm: 0,
        paused: n % 97 == 13,
        labels: Box::new([
            ("team".into(), ["pay", "infra"][n as usize % 2].into()),
            (
                "zone".into(),
                ["eu-1", "us-2", "ap-1"][n as usize / 8 % 3].into(),
            ),
        ]),
        group: (n % 53 != 7).then(|| groups[n as usize % 8].into()),
        ..Definition::new(name, probe)
    }
}

pub(crate) fn row(n: u32, name: &str) -> OpenRow {
    let wall = now().0;
    let born = Status::new(Wall(wall - 86_400_000));
    let up = born.changed(State::Up, Wall(wall - 86_390_000), Reason::None, None, 1);
    let ago = |seconds: i64| Wall(wall - seconds * 1_000 - i64::from(n) * 977);
    let down = |reason, detail: &str| {
        up.changed(
            State::Down,
            ago(9_000),
            Reason::Status(503),
            Some("expected 200-299".into()),
            2,
        )
        .changed(State::Up, ago(8_000), Reason::None, None, 3)
        .changed(State::Down, ago(192), reason, Some(detail.into()), 4)
    };
    let status = match n {
        _ if n % 97 == 13 => up.changed(State::Paused, ago(7_000), Reason::None, None, 2),
        1 => down(Reason::Refused, "10.0.0.1:443"),
        6 => down(
            Reason::Timeout(health::Phase::Connect),
            "10.0.0.6:5432 after 2 s",
        ),
        _ if n % 211 == 3 && n > 10 => down(Reason::Status(503), "expected 200-299"),
        4 => up.changed(State::Unknown, ago(40), Reason::None, None, 2),
        _ if n % 307 == 9 && n > 10 => born,
        _ => up,
    };
    let source = if n.is_multiple_of(5) {
        Source::Api
    } else {
        Source::File
    };
    let definition = Arc::new(definition(n, name));
    OpenRow::new(Slot(n), definition, (source, n % 83 == 2), status, None)
}

fn now() -> Wall {
    Clock::start().wall()
}

/// Records two dozen outcomes that fit the row's state; some targets were never checked.
pub(crate) fn check(handle: &NodeHandle, row: &OpenRow) {
    let n = row.slot.0;
    if n % 61 == 17 || row.status.state == State::Paused {
        return;
    }
    for k in 0..24_u32 {
        let at = Time(handle.clock().now().0.max(30_000_000) - u64::from(24 - k) * 1_000);
        let result = match row.status.state {
            State::Down if k > 18 => CheckResult::Failed(row.status.reason),
            State::Unknown if k > 20 => CheckResult::Inconclusive(InconclusiveReason::Late),
            _ if k == 7 && n.is_multiple_of(4) => {
                CheckResult::Failed(Reason::Timeout(health::Phase::Processing))
            }
            _ => CheckResult::Passed,
        };
        let wall = handle.clock().wall_at(at);
        handle
            .statistics()
            .record(row.slot, at, wall, result, &outcome(result, n, k, row));
    }
}

fn outcome(result: CheckResult, n: u32, k: u32, row: &OpenRow) -> Outcome {
    let slow = u64::from(1 + (n * 7 + k * 13) % 29);
    let mut outcome = Outcome::new(result);
    outcome.phases = match result {
        CheckResult::Failed(Reason::Refused) => Phases([900, 310, 0, 0, 0]),
        CheckResult::Failed(_) => Phases([900, 310, 0, 2_000_000, 0]),
        _ => Phases([700, 900 * slow, 2_100 * slow, 3_300 * slow, 120 * slow]),
    };
    outcome.address = Some(IpAddr::from([10, 0, 0, 7]));
    if probes::kind_of(row.probe_tag()) == "http" && result == CheckResult::Passed {
        outcome.http_status = Some(200);
        outcome.cert_expiry = Some(Wall(now().0 + i64::from(n % 90) * 86_400_000));
    }
    if matches!(result, CheckResult::Failed(_)) {
        outcome.detail = row.status.detail.as_ref().map(|it| it.for_node().into());
    }
    outcome
}

/// Changes a target's state as the driver would: statistics, view and event.
pub(crate) fn change(handle: &NodeHandle, name: &str, to: State, reason: Reason) {
    let view = handle.view_owned();
    let old = view.get(name).expect("a target of this name");
    let seq = view.version.seq + 1;
    let detail: Option<Arc<str>> = (reason != Reason::None).then(|| "10.0.0.9:80".into());
    let status = old.status().changed(to, now(), reason, detail.clone(), seq);
    let event = Event {
        target: name.into(),
        transition: status.recent[status.recent.len() - 1],
        detail: detail.map(Into::into),
        seen_only_by: None,
    };
    let origin = (old.source, old.shadowed());
    let new = OpenRow::new(old.slot, old.definition(), origin, status, old.votes());
    check(handle, &new);
    replace(handle, seq, new);
    handle.events().push(event);
}

/// Gives a target one more label.
pub(crate) fn label(handle: &NodeHandle, name: &str, key: &str, value: &str) {
    let label = (Arc::from(key), Arc::from(value));
    redefine(handle, name, |it| {
        it.labels = it.labels.iter().cloned().chain([label]).collect()
    });
}

pub(crate) fn redefine(handle: &NodeHandle, name: &str, change: impl FnOnce(&mut Definition)) {
    let view = handle.view_owned();
    let old = view.get(name).expect("a target of this name");
    let mut definition = Definition::clone(&old.definition());
    change(&mut definition);
    let (definition, origin) = (definition.into(), (old.source, old.shadowed()));
    let new = OpenRow::new(old.slot, definition, origin, old.status(), old.votes());
    replace(handle, view.version.seq + 1, new);
}

fn replace(handle: &NodeHandle, seq: u64, row: OpenRow) {
    let view = handle.view_owned();
    let mut rows: Vec<OpenRow> = view
        .rows(None)
        .filter(|old| old.name() != row.name())
        .map(Row::open)
        .collect();
    rows.push(row);
    let version = Version {
        origin: ORIGIN,
        seq,
    };
    let mut next = View::of(version, rows);
    next.notices = Arc::clone(&view.notices);
    handle.publish_view(Arc::new(next));
}

#[derive(Debug)]
struct Driver {
    me: Arc<OnceLock<Weak<NodeHandle>>>,
    seq: Mutex<u64>,
    notices: Mutex<Notices>,
}

impl Driver {
    fn handle(&self) -> Arc<NodeHandle> {
        let weak = self.me.get().expect("set before the first request");
        weak.upgrade().expect("the handle itself sent the request")
    }

    fn open_alerts(&self, query: &AlertQuery) -> OpenAlerts {
        let mut found = OpenAlerts::default();
        if matches!(query, AlertQuery::Key(KEY)) {
            for row in self.handle().view().rows(None) {
                let subject = Arc::new(row.open().subject(now(), probes::PROBE_KINDS));
                found
                    .items
                    .extend(OpenAlert::of(&subject, Kind::Outage, now()));
            }
        }
        found
    }

    fn silence(&self, silence: Silence) {
        let handle = self.handle();
        let mut alert_status = AlertStatus::clone(&handle.alert_status());
        let silences = &mut Arc::make_mut(&mut alert_status.quiet).silences;
        silences.insert(Arc::clone(&silence.id), Arc::new(silence));
        handle.publish_alert_status(Arc::new(alert_status));
    }

    fn item(&self, id: health::ItemId, item: Option<&health::ApiItem>) -> Answer {
        let handle = self.handle();
        let exists = handle.items().get(&id.section, &id.name).is_some();
        handle.publish_items(handle.items().with(id, item).into());
        match (item.is_some(), exists) {
            (true, false) => Answer::Created(self.version()),
            (true, true) => Answer::Replaced(self.version()),
            (false, true) => Answer::Deleted(self.version()),
            (false, false) => Answer::NotFound,
        }
    }

    fn change_notice(&self, change: Change) -> Answer {
        let (handle, mut notices) = (self.handle(), self.notices.lock().expect("no panic"));
        let result = notices.apply(Time::ZERO, now(), change);
        let mut view = View::clone(&handle.view());
        view.notices = notices.list();
        handle.publish_view(Arc::new(view));
        result.err().unwrap_or(Answer::Accepted)
    }

    fn version(&self) -> Version {
        let mut seq = self.seq.lock().expect("no panic");
        *seq += 1;
        Version {
            origin: ORIGIN,
            seq: *seq,
        }
    }

    fn put(&self, definition: Definition) -> PutOutcome {
        let (handle, version) = (self.handle(), self.version());
        if &*definition.name == "denied" {
            return PutOutcome::Refused("the address lies in a denied range".to_owned());
        }
        let view = handle.view_owned();
        let old = view.get(&definition.name);
        let next = view.rows(None).map(|row| row.slot.0 + 1).max().unwrap_or(0);
        let slot = old.map_or(Slot(next), |row| row.slot);
        let outcome = if old.is_some() {
            PutOutcome::Replaced(version)
        } else {
            PutOutcome::Created(version)
        };
        handle.statistics().clear(slot);
        let (definition, status) = (Arc::new(definition), Status::new(now()));
        let row = OpenRow::new(slot, definition, (Source::Api, false), status, None);
        replace(&handle, version.seq, row);
        outcome
    }

    fn delete(&self, name: &str) -> DeleteOutcome {
        let handle = self.handle();
        let view = handle.view_owned();
        match view.get(name) {
            None => DeleteOutcome::NotFound,
            Some(row) if row.source == Source::File => DeleteOutcome::FromFile,
            Some(_) => {
                let version = self.version();
                let rows = view.rows(None).filter(|row| row.name() != name);
                let rows = rows.map(Row::open);
                handle.publish_view(Arc::new(View::of(version, rows.collect())));
                DeleteOutcome::Deleted(version)
            }
        }
    }

    fn owner_stats(&self, name: &str) -> OwnerStatsResult {
        let handle = self.handle();
        let view = handle.view_owned();
        let row = view.find(name).ok_or(Missing::NoTarget)?;
        if !handle.is_checked_here(row) {
            return Err(Missing::Unowned);
        }
        let slot = row.slot;
        let is_down = row.state() == State::Down;
        let explanation = Explanation {
            state: row.state(),
            failures: u16::from(!is_down && slot.0.is_multiple_of(4)),
            successes: u16::from(is_down && slot.0.is_multiple_of(2)),
            window: if is_down { 0b111 } else { 0 },
            in_flight: slot.0.is_multiple_of(7),
            next_due: (row.state() != State::Paused)
                .then(|| handle.clock().now() + Duration::from_millis(3_200)),
        };
        Ok(Box::new(OwnerStats {
            by: Arc::clone(&handle.identity().name),
            explanation,
            results: handle.statistics().results(slot),
            unable: Vec::new(),
            heartbeat_age: None,
            job: None,
            path: None,
        }))
    }
}

impl RequestQueue for Driver {
    fn try_send(&self, request: NodeRequest) -> bool {
        match request {
            NodeRequest::Drain(reply) | NodeRequest::Leave(reply) => {
                let _ = reply.send(Answer::NoCluster);
            }
            NodeRequest::Pause(.., reply) => drop(reply.send(Answer::Replaced(self.version()))),
            NodeRequest::Resume(_, reply) => drop(reply.send(Answer::NotFound)),
            NodeRequest::Forget(_, reply) => drop(reply.send(Answer::NoCluster)),
            NodeRequest::Put(definition, reply) => {
                drop(reply.send(self.put(Arc::unwrap_or_clone(definition))))
            }
            NodeRequest::Delete(name, reply) => drop(reply.send(self.delete(&name))),
            NodeRequest::OwnerStats(name, reply) => drop(reply.send(self.owner_stats(&name))),
            NodeRequest::OpenAlerts(query, reply) => drop(reply.send(self.open_alerts(&query))),
            NodeRequest::Silence(silences, reply) => {
                silences.into_iter().for_each(|it| self.silence(it));
                let _ = reply.send(Answer::Accepted);
            }
            NodeRequest::Heartbeats(inbox) => {
                for (_, reply) in inbox.take().into_values().flatten() {
                    let _ = reply.send(Answer::Accepted);
                }
            }
            NodeRequest::ChangeNotice(change, reply) => {
                let _ = reply.send(self.change_notice(change));
            }
            NodeRequest::Item(id, item, reply) => drop(reply.send(self.item(id, item.as_deref()))),
            NodeRequest::Test(_, reply) => drop(reply.send(None)),
            // There is no disk here.
            NodeRequest::Backup(reply) => drop(reply),
            NodeRequest::Post(..) => {}
            NodeRequest::Reload(_, _, reply) => drop(reply.send(self.reload())),
        }
        true
    }
}

impl Driver {
    /// Every second reload fails.
    fn reload(&self) -> Result<Diff, Vec<ConfigError>> {
        if self.version().seq.is_multiple_of(2) {
            let at = config_reader::Position { line: 3, column: 5 };
            let message = "unknown key 'intervall'; the nearest known is 'interval'";
            return Err(vec![ConfigError::new("roundsman.yaml", at, message)]);
        }
        Ok(Diff {
            added: vec!["new".into()],
            unchanged: 9,
            ..Diff::default()
        })
    }
}
