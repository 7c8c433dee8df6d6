//! The data directory and the backup that each release has written open whole.
//!
//! `stored/COMMIT/` has those files, and the responses that the release gave last. `record.rs` writes them.

mod record;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use testkit::docker::Daemon;
use testkit::webhook::Webhook;

use crate::access::passwords::sign_in;
use crate::containers::before_and_after;
use crate::reports::boot_at;
use crate::support::client::{Client, request};
use crate::support::node::Node;
use crate::support::process::run;

/// Tests run in their own network, where these ports are free.
const NODE: ([u8; 4], u16) = ([127, 0, 0, 1], 7717);
const WEB: &str = "127.0.0.1:8001";
const BROKEN: &str = "127.0.0.1:8002";
const PASSWORD: &str = "a-stored-password";
const CRASH: &str = "restarted-oom";
const UPTIME: &str = "/v1/targets/web/uptime?over=24h";

/// Fields that describe the moment of the request, or that a node keeps only in memory.
const MOMENTARY: &[&str] = &[
    "age_ms",
    "checked_at",
    "coverage",
    "generated_at",
    "in_flight",
    "last",
    "next_due_in_ms",
    "observed_percent",
    "outcomes",
    "partial",
    "recent",
    "unseen_ms",
    "version",
];
/// Fields that further checks change. They are compared only for the paused target.
const GROWING: &[&str] = &[
    "apdex",
    "latency_ms",
    "observed_ms",
    "slowest",
    "up_ms",
    "uptime_percent",
];

/// The releases, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Release {
    Store,
    History,
    Pauses,
    Items,
    Ledger,
    Exclusions,
    Passwords,
}

impl Release {
    const ALL: [Self; 7] = [
        Self::Store,
        Self::History,
        Self::Pauses,
        Self::Items,
        Self::Ledger,
        Self::Exclusions,
        Self::Passwords,
    ];

    const fn commit(self) -> &'static str {
        match self {
            Self::Store => "7853938",
            Self::History => "bc4e453",
            Self::Pauses => "f063056",
            Self::Items => "ce347832",
            Self::Ledger => "c1c009b0",
            Self::Exclusions => "242475f3",
            Self::Passwords => "b0805461",
        }
    }

    pub(crate) fn file(self, name: &str) -> PathBuf {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/stored");
        [folder, self.commit(), name].iter().collect()
    }
}

/// What a user of the release knew when it stopped.
#[derive(Default, Deserialize, Serialize)]
struct Known {
    /// A minute after the stop, in the format of `faketime`.
    resumed_at: String,
    /// The responses of the API, by path.
    responses: BTreeMap<String, Value>,
    token: Option<String>,
    sign_in_key: Option<String>,
}

/// A node with the targets that a file defines, and the servers around it.
struct Setup {
    node: Node,
    webhook: Webhook,
    daemon: Daemon,
}

impl Setup {
    fn new(release: Release) -> Self {
        let (webhook, hook) = Webhook::start();
        let daemon = Daemon::start("docker");
        let mut config = format!(
            "defaults: {{ interval: 500ms, timeout: 400ms }}\ntargets:\n\
             - {{ name: web, tcp: '{WEB}', group: shop, labels: {{ team: müller }} }}\n\
             - {{ name: broken, tcp: '{BROKEN}' }}\n"
        );
        if release >= Release::History {
            config += &format!(
                "- {{ name: job, push: 1d }}\nalerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n"
            );
        }

        let node = Node::new(Client::at(NODE));
        let mut identity = "name: test".to_owned();
        if release >= Release::Exclusions {
            identity += &format!(", docker: '{}'", daemon.socket());
        }
        let keys = format!(
            "token: {}, allow_targets: [127.0.0.0/8]",
            crate::support::client::TOKEN
        );
        node.write_api_config(&keys, &format!("node: {{ {identity} }}\n{config}"));
        Self {
            node,
            webhook,
            daemon,
        }
    }
}

fn is_within_a_millisecond(old: &Value, new: &Value) -> bool {
    let millis = |value: &Value| {
        let time = || testkit::rfc3339::parse(value.as_str()?).ok();
        let duration = value.as_u64().map(Duration::from_millis);
        duration.or_else(|| time()?.duration_since(UNIX_EPOCH).ok())
    };
    let both = millis(old).zip(millis(new));
    both.is_some_and(|(old, new)| old.abs_diff(new) <= Duration::from_millis(1))
}

/// Adds the places at which `new` lacks or repeats something that `old` has.
fn find_losses(place: &str, old: &Value, new: &Value, losses: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(_)) => {
            let is_stable = |key: &str| {
                let is_end_of_period = key == "until" && place.contains("/uptime?");
                let has_grown = GROWING.contains(&key) && !place.contains("/paused/");
                !(MOMENTARY.contains(&key) || is_end_of_period || has_grown)
            };
            for (key, value) in old.iter().filter(|(key, _)| is_stable(key)) {
                find_losses(&format!("{place}/{key}"), value, &new[key], losses);
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            for item in old {
                let compare = |other| {
                    let mut losses = Vec::new();
                    find_losses(&format!("{place}/*"), item, other, &mut losses);
                    losses
                };
                let [before, after] =
                    [old, new].map(|it| it.iter().map(compare).filter(Vec::is_empty).count());
                if after > before {
                    losses.push(format!("{place} repeats {item}"));
                }
                let closest = new.iter().map(compare).min_by_key(Vec::len);
                losses.extend(closest.unwrap_or_else(|| vec![format!("{place} lacks {item}")]));
            }
        }
        // Some releases store downtime in tenths of a second.
        (Value::Number(old), Value::Number(new)) if place.ends_with("/down_ms") => {
            let difference = old
                .as_i64()
                .zip(new.as_i64())
                .map(|(old, new)| old.abs_diff(new));
            losses.extend((difference > Some(200)).then(|| format!("{place}: {old}, then {new}")));
        }
        // A report takes these from the ledger or from the journal, which round to milliseconds separately.
        _ if place.contains("#/incidents/*/") && is_within_a_millisecond(old, new) => {}
        // Only the reason of an earlier transition is stored. Its details are in memory.
        _ if place.ends_with("/transitions/*/error") => {}
        // The sentence repeats the fields beside it, in words that may change.
        _ if place.ends_with("/quiet/text") => {}
        _ if old.is_null() || old == new => {}
        _ => losses.push(format!("{place}: {old}, then {new}")),
    }
}

/// Starts this release on the data that `install` provides.
fn opens_whole(
    release: Release,
    install: impl FnOnce(&Node, &mut Known),
) -> Option<(Node, Known, Webhook)> {
    let faketime = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime")?;
    let known = fs::read(release.file("known.json")).expect("a recording");
    let mut known: Known = serde_json::from_slice(&known).expect("JSON");
    let Setup {
        mut node,
        webhook,
        daemon,
    } = Setup::new(release);
    let _web = TcpListener::bind(WEB).expect("a free port");
    let [before, after] = before_and_after(CRASH);
    daemon.set("db", before);
    install(&node, &mut known);

    boot_at(&mut node, &faketime, &known.resumed_at);
    let losses = || {
        let mut losses = Vec::new();
        for (path, old) in &known.responses {
            find_losses(
                &format!("{path}#"),
                old,
                &node.get_or_null(path),
                &mut losses,
            );
        }
        losses
    };
    // Old history is converted in the background.
    testkit::Wait::secs(30).until(
        "nothing is lost",
        || losses().is_empty(),
        || losses().join("\n"),
    );

    if let Some(token) = &known.token {
        let headers = [("Authorization", &*format!("Bearer {token}"))];
        assert_eq!(
            request("GET", &node.url("/v1/tokens"), &headers, "").status,
            200
        );
    }
    if let Some(uptime) = known.responses.get(UPTIME) {
        let downtime = &uptime["down_ms"];
        let report = node.get("/v1/report?from=2027-01-01&target=web");
        let reported = &report["total"]["without_maintenance"]["down_ms"];
        let mut losses = Vec::new();
        find_losses("report/down_ms", downtime, reported, &mut losses);
        assert_eq!(losses, [""; 0]);
    }
    if release >= Release::Items {
        let enter = |password| {
            let body = format!("password={password}");
            request("POST", &node.url("/status/acme/"), &[], &body).status
        };
        assert_eq!([enter(PASSWORD), enter("wrong")], [303, 401]);
    }
    if release >= Release::History {
        let _repaired = TcpListener::bind(BROKEN).expect("a free port");
        node.wait("the open alert ends", || webhook.outages("broken").1 > 0);
    }
    if release >= Release::Passwords {
        assert_eq!(sign_in(&node, "Anna", PASSWORD).status, 303);
        daemon.set("db", after);
        daemon.add_events("db", CRASH);
        node.wait_shows("/v1/targets/db/history", "container_out_of_memory");
    }
    for event in ["store_records_skipped", "history_lost", "history_damaged"] {
        assert!(!node.log().contains(event), "{}", node.log());
    }
    Some((node, known, webhook))
}

/// Gives the node the data directory in this archive.
pub(crate) fn unpack(node: &Node, archive: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file"])
        .arg(archive);
    run(tar.current_dir(node.directory.path())).success();
}

fn directory_opens(release: Release) {
    if !testkit::enter_network() {
        return;
    }
    let opened = opens_whole(release, |node, _| {
        unpack(node, &release.file("data.tar.gz"))
    });
    let Some((node, known, webhook)) = opened else {
        return;
    };

    // Only a restore notifies an open outage again.
    assert_eq!(webhook.outages("broken").0, 0);
    if let Some(key) = known.sign_in_key {
        let response = request("POST", &node.url("/sign-in"), &[], &format!("token={key}"));
        assert_eq!(response.status, 303);
    }
}

fn backup_opens(release: Release) {
    if testkit::enter_network() {
        let backup = release.file("node.backup").display().to_string();
        opens_whole(release, |node, known| {
            node.restore(&backup, &[]).success();
            // The first format of backups has no uptime.
            if release == Release::History {
                known.responses.remove(UPTIME);
            }
        });
    }
}

macro_rules! tests {
    ($($name:ident: $test:ident($release:ident),)*) => {$(
        #[test]
        fn $name() {
            $test(Release::$release);
        }
    )*};
}

tests! {
    directory_of_7853938: directory_opens(Store),
    directory_of_bc4e453: directory_opens(History),
    directory_of_f063056: directory_opens(Pauses),
    directory_of_ce347832: directory_opens(Items),
    directory_of_c1c009b0: directory_opens(Ledger),
    directory_of_242475f3: directory_opens(Exclusions),
    directory_of_b0805461: directory_opens(Passwords),
    backup_of_bc4e453: backup_opens(History),
    backup_of_f063056: backup_opens(Pauses),
    backup_of_ce347832: backup_opens(Items),
    backup_of_c1c009b0: backup_opens(Ledger),
    backup_of_242475f3: backup_opens(Exclusions),
    backup_of_b0805461: backup_opens(Passwords),
}
