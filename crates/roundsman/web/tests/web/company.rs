//! A fake node with the past three months of a small company: checks, outages, notices, maintenance and a status page.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Duration, Slot, Time, Wall};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use health::alerting::{AlertStatus, Standing};
use health::notice::{Change, Impact, Notices, Progress, Update};
use health::{Definition, OpenRow, ProbeSpec, Reason, Source, State, Status, View};
use history::ledger::{Month, Profile, Record, Span, Summary};
use history::{Note, Seen, Terms, name_of};
use net::text::rfc3339;
use serde_json::{Value, json};

use crate::browser::runtime;
use crate::schema::send;
use crate::{fake, maintenance, page_settings, uptime, user};

const MINUTE: i64 = 60_000;
const DAY: i64 = 1_440 * MINUTE;
const DAYS: i64 = 92;
const LOGO: &str = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 48 48' width='48' height='48'>\
    <rect width='48' height='48' rx='10' fill='#2456c8'/><path d='M24 9 39 38h-8l-7-14-7 14H9z' fill='#fff'/></svg>";

/// Each outage as the days since it began, and its minutes.
type Outages = &'static [(i64, i64)];

/// Each target's name, group, usual latency in milliseconds, and outages.
const TARGETS: [(&str, &str, u64, Outages); 8] = [
    ("Website", "Web", 64, &[(71, 4)]),
    ("Shop", "Web", 98, &[(58, 12), (33, 64), (3, 18)]),
    ("Docs", "Web", 24, &[]),
    ("API", "Backend", 33, &[(80, 7), (33, 21), (19, 3)]),
    ("Payments", "Backend", 120, &[(46, 9), (12, 72)]),
    ("Login", "Backend", 41, &[(33, 16)]),
    ("Search", "Backend", 57, &[(64, 135), (26, 6)]),
    ("Webhooks", "Backend", 38, &[(40, 5)]),
];
/// This target has been down for the last [`ONGOING`] milliseconds.
const FAILING: &str = "Search";
const ONGOING: i64 = 14 * MINUTE;

/// Each notice's service, title, the start of its outage before now, and its updates with their minutes since then.
type Story = (
    &'static str,
    &'static str,
    i64,
    &'static [(i64, Progress, &'static str)],
);
const STORIES: [Story; 3] = [
    (
        "Shop",
        "The shop and sign-in are unavailable",
        33 * DAY + 300 * MINUTE,
        &[
            (
                4,
                Progress::Investigating,
                "Many requests fail. We are investigating.",
            ),
            (
                66,
                Progress::Resolved,
                "A database failover did not complete. All services work again.",
            ),
        ],
    ),
    (
        "Payments",
        "Card payments fail",
        12 * DAY + 300 * MINUTE,
        &[
            (
                5,
                Progress::Identified,
                "Our payment provider rejects card payments. We are switching to another.",
            ),
            (
                75,
                Progress::Resolved,
                "Card payments work again. **No customer was charged twice.**",
            ),
        ],
    ),
    (
        FAILING,
        "Search returns no results",
        ONGOING,
        &[
            (
                3,
                Progress::Investigating,
                "Product search fails. We are investigating.",
            ),
            (
                11,
                Progress::Identified,
                "We are rebuilding the search index, which takes **about 30 minutes**.\n\n\
            - Browsing by category works.\n- Orders are not affected.",
            ),
        ],
    ),
];

/// Call it outside a runtime.
pub(crate) fn node() -> Arc<NodeHandle> {
    let now = net::clock::Clock::start().wall().0;
    let rows = Vec::from_iter((0..TARGETS.len()).map(|index| row(index, now)));
    let handle = fake::handle(rows);
    user::configure(&handle, |_| {});
    uptime::record_history(&handle, -1);
    let mut notes: Vec<Note> = Vec::new();
    for (index, target) in TARGETS.iter().enumerate() {
        let (row, outages) = (row(index, now), outages(index, now));
        fake::check(&handle, &row);
        notes.extend(checks(row.slot, target.0, target.2, (&outages, now)));
        let range = Span {
            from: now - DAYS * DAY,
            until: now,
        };
        let records = records(Profile::of(row.row()), range, &outages);
        let added = handle.history().with_ledger(|it| it.add_converted(records));
        added.expect("a ledger");
    }
    // All targets share the period in progress, so history must get their checks in the order of time.
    notes.sort_by_key(|note| match note {
        Note::Seen(_, seen) => Some(seen.at),
        _ => None,
    });
    assert!(handle.history().note(notes).is_ok());
    log_changes(&handle);
    publish(&handle, page());
    post_notices(&handle, now);
    announce_maintenance(&handle, now);
    add_sink(&handle);
    handle
}

/// Fills the log of events, from which the overview takes the latest changes.
fn log_changes(handle: &NodeHandle) {
    let mut events = Vec::new();
    for row in handle.view().rows(None) {
        events.extend(row.status().recent.iter().map(|transition| health::Event {
            target: row.shared_name(),
            transition: *transition,
            detail: None,
            seen_only_by: None,
        }));
    }

    events.sort_by_key(|event| event.transition.at);
    for (seq, mut event) in (1..).zip(events) {
        event.transition.seq = seq;
        handle.events().push(event);
    }
}

fn outages(index: usize, now: i64) -> Vec<Span> {
    let (name, _, _, past) = TARGETS[index];
    let past = past.iter().map(|(days, minutes)| {
        let from = now - days * DAY - 300 * MINUTE;
        (from, from + minutes * MINUTE)
    });
    let spans = past.chain((name == FAILING).then_some((now - ONGOING, i64::MAX)));
    spans.map(|(from, until)| Span { from, until }).collect()
}

fn row(index: usize, now: i64) -> OpenRow {
    let (name, group, ..) = TARGETS[index];
    let url = format!("https://{}.example.com/healthz", name.to_lowercase());
    let definition = Definition {
        group: Some(group.into()),
        ..Definition::new(name, ProbeSpec::http_get(&url))
    };
    let born = Wall(now - DAYS * DAY);
    let mut status = Status::new(born).changed(State::Up, born, Reason::None, None, 1);
    for (seq, span) in (2..).step_by(2).zip(outages(index, now)) {
        let (reason, detail) = (Reason::Status(503), Some("expected 200-299".into()));
        status = status.changed(State::Down, Wall(span.from), reason, detail, seq);
        if span.until < now {
            status = status.changed(State::Up, Wall(span.until), Reason::None, None, seq + 1);
        }
    }
    // A fake certificate expires after as many days as its slot's number.
    let slot = Slot(41 + index as u32);
    OpenRow::new(
        slot,
        Arc::new(definition),
        (Source::Api, false),
        status,
        None,
    )
}

fn is_down(outages: &[Span], at: i64) -> bool {
    outages.iter().any(|it| (it.from..it.until).contains(&at))
}

/// The ends of the range, and the multiples of `step` and the ends of outages within it.
fn moments(range: Span, step: i64, outages: &[Span]) -> Vec<i64> {
    let steps = (range.from / step..=range.until / step).map(|it| it * step);
    let ends = outages
        .iter()
        .chain([&range])
        .flat_map(|it| [it.from, it.until]);
    let mut all = Vec::from_iter(steps.chain(ends));
    all.retain(|at| (range.from..=range.until).contains(at));
    all.sort_unstable();
    all.dedup();
    all
}

fn checks(slot: Slot, name: &str, usual: u64, (outages, now): (&[Span], i64)) -> Vec<Note> {
    let terms = Terms {
        name: name_of(name),
        good_for: Duration::from_secs(900),
        content: Duration::from_millis(500),
    };
    let range = Span {
        from: now - DAYS * DAY,
        until: now,
    };
    let (mut notes, mut rng) = (vec![Note::Terms(slot, terms)], base::Rng::new(usual));
    for at in moments(range, 5 * MINUTE, outages) {
        let is_up = !is_down(outages, at);
        let load = 12 - (at / (60 * MINUTE) % 24).abs_diff(12);
        let millis = usual * (80 + 3 * load + rng.below(20)) / 100;
        let seen = Seen {
            at: Wall(at),
            state: if is_up { State::Up } else { State::Down },
            passed: is_up.then(|| Duration::from_millis(millis)),
            phases: health::Phases::default(),
            counts: true,
            is_excused: false,
        };
        notes.push(Note::Seen(slot, seen));
    }
    notes
}

/// The ledger's records of a target that was checked throughout `range`.
pub(crate) fn records(
    profile: Profile,
    range: Span,
    outages: &[Span],
) -> BTreeMap<Month, Vec<Record>> {
    let (name, profile) = (name_of(&profile.name), Arc::new(profile));
    let mut months = BTreeMap::new();
    for ends in moments(range, DAY, outages).windows(2) {
        let (from, until, is_down) = (ends[0], ends[1], is_down(outages, ends[0]));
        let mut summary = Summary {
            outages: is_down.into(),
            unplanned: is_down.into(),
            begins_down: is_down,
            ends_down: is_down,
            ..Summary::default()
        };
        summary.millis[if is_down { 3 } else { 0 }] = until - from;
        let first = || vec![Record::Assume(Wall(from), Arc::clone(&profile))];
        let records = months.entry(Month::of(Wall(from))).or_insert_with(first);
        records.push(Record::Summary(
            name,
            Span { from, until },
            Box::new(summary),
        ));
    }
    months
}

fn page() -> Value {
    json!({
        "title": "Acme status",
        "description": "The current and past availability of Acme's services.",
        "support_url": "https://support.example.com",
        "accent": "#2456c8",
        "days": 90,
        "targets": TARGETS.map(|it| it.0),
        "groups": [
            { "name": "Customers", "services": ["Website", "Shop", "Search", "Payments", "Login"] },
            { "name": "Developers", "services": ["API", "Webhooks", "Docs"] },
        ],
    })
}

/// Configures the default page with these settings and a logo.
pub(crate) fn publish(handle: &Arc<NodeHandle>, mut settings: Value) {
    settings["logo"] = format!("data:image/svg+xml;base64,{}", BASE64_STANDARD.encode(LOGO)).into();
    put(handle, "/v1/status-page", &settings);
    page_settings::apply(handle);
}

fn put(handle: &Arc<NodeHandle>, path: &str, settings: &Value) {
    let router = roundsman_web::router(Arc::clone(handle));
    let reply = runtime().block_on(send(&router, "PUT", path, &settings.to_string()));
    assert!(reply.status.is_success(), "{}", reply.text);
}

fn announce_maintenance(handle: &Arc<NodeHandle>, now: i64) {
    let window = json!({
        "start": rfc3339(Wall((now / DAY + 5) * DAY + 120 * MINUTE)),
        "for": "90m",
        "match": { "target": ["Shop", "Payments"] },
        "text": "We are upgrading our database. Orders may fail for a few minutes.",
    });
    put(handle, "/v1/maintenance/database-upgrade", &window);
    maintenance::apply(handle);
}

/// Without a sink, every page of the web UI has a warning. A fake node sends nothing.
fn add_sink(handle: &Arc<NodeHandle>) {
    let sink = json!({ "slack": "https://chat.example.com/hook" });
    put(handle, "/v1/sinks/on-call", &sink);
    let mut alert_status = AlertStatus::clone(&handle.alert_status());
    alert_status.sinks.push(Standing {
        name: "on-call".into(),
        sender: None,
        failure: None,
        rejected: None,
        is_avoided: false,
    });
    handle.publish_alert_status(Arc::new(alert_status));
}

fn post_notices(handle: &NodeHandle, now: i64) {
    let mut notices = Notices::default();
    for (number, (service, title, ago, updates)) in STORIES.into_iter().enumerate() {
        let notice: Arc<str> = format!("00000000-0000-4000-8000-{number:012}").into();
        for (id, &(minutes, progress, text)) in (Update::FIRST..).zip(updates) {
            let (at, is_first) = (Wall(now - ago + minutes * MINUTE), id == Update::FIRST);
            let update = Update {
                id,
                order: at,
                at,
                corrected: None,
                progress,
                text: text.into(),
                by: "ada".into(),
                title: is_first.then(|| title.into()),
                services: is_first.then(|| vec![service.into()]),
                pages: Vec::new(),
                impact: (is_first && service == FAILING).then_some(Impact::Outage),
                started: is_first.then_some(Wall(now - ago)),
                ended: None,
            };
            let change = Change::Post(Arc::clone(&notice), Box::new(update));
            assert!(notices.apply(Time::ZERO, at, change).is_ok());
        }
    }
    let mut view = View::clone(&handle.view());
    view.notices = notices.list();
    handle.publish_view(Arc::new(view));
}
