//! Tests reading one node's writes on another with a version token while nodes stall and die.
//! Responses must arrive in time and report any missing data.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use serde_json::Value;
use testkit::Background;

use crate::cluster::{Cluster, config};
use crate::support::targets::Targets;

/// Pairs of a write and a read elsewhere.
const PAIRS: u64 = 120;
/// How long a response may take beyond the requested wait.
const BEYOND: Duration = Duration::from_millis(50);

/// Measures how much this machine delays a sleeping thread, until it is dropped.
struct StallMeter(Background<Duration>);

impl StallMeter {
    fn start() -> Self {
        const SLEEP: Duration = Duration::from_millis(1);
        let measure = |worst: &Mutex<Duration>| {
            let begun = Instant::now();
            std::thread::sleep(SLEEP);
            let mut worst = worst.lock().expect("no panic");
            *worst = begun.elapsed().saturating_sub(SLEEP).max(*worst);
        };
        Self(Background::repeat(Duration::ZERO, measure))
    }

    /// The longest stall since the last call.
    fn stall(&self) -> Duration {
        std::mem::take(&mut self.0.state())
    }
}

fn label(target: &Value) -> Option<u64> {
    target["labels"]["n"].as_str()?.parse().ok()
}

/// Stalls a node for a while, or kills and restarts it.
fn disturb(cluster: &mut Cluster, at: usize, kills: bool) {
    if kills {
        cluster.nodes[at].kill();
        cluster.nodes[at].spawn();
        return;
    }
    let pid = cluster.nodes[at].pid();
    let script = format!("kill -STOP {pid}; sleep 1; kill -CONT {pid}");
    // It resumes automatically. Until then, clients must wait or use another node.
    std::thread::spawn(move || Command::new("sh").arg("-c").arg(script).status());
}

#[expect(clippy::print_stdout, reason = "the numbers are the result")]
#[test]
fn a_read_with_a_version_token_includes_that_write_or_times_out() {
    let targets = Targets::start();
    let mut cluster = Cluster::start(3, &config(&targets, 3));
    cluster.wait_until("all members are there", Cluster::alive);
    let meter = StallMeter::start();
    // For each put, the put that it replaced.
    let mut before: BTreeMap<u64, Option<u64>> = BTreeMap::new();
    let (mut shown, mut late, mut lost, mut timely) = (0, 0, 0, 0);
    let mut latest = Duration::ZERO;
    for n in 0..PAIRS {
        if n % 20 == 10 {
            let at = usize::try_from(n / 20).expect("small") % 3;
            disturb(&mut cluster, at, n % 40 == 10);
        }
        let random = usize::try_from(n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33).expect("small");
        let (writer, reader) = (random % 3, (random % 3 + 1 + random / 3 % 2) % 3);
        let name = format!("made-{}", random / 7 % 4);
        let route = format!("/v1/targets/{name}");
        let saw = label(&cluster.nodes[writer].get_or_null(&route));
        let body =
            format!("{{\"tcp\":\"127.0.0.1:9\",\"paused\":true,\"labels\":{{\"n\":\"{n}\"}}}}");
        before.insert(n, saw);
        let written = cluster.nodes[writer].try_put(&name, &body);
        let Some(version) = written.and_then(|it| Some(it.json()["version"].as_str()?.to_owned()))
        else {
            lost += 1;
            continue;
        };
        let within = Duration::from_millis(20 + u64::try_from(random % 1_500).expect("small"));
        meter.stall();
        let path = format!(
            "{route}?min_version={version}&within={}ms",
            within.as_millis()
        );
        let begun = Instant::now();
        let Some(response) = cluster.nodes[reader].try_get(&path) else {
            lost += 1;
            continue;
        };
        let (took, body) = (begun.elapsed(), response.json());
        match response.status {
            200 => {
                shown += 1;
                let found = label(&body).expect("only these are here");
                let mut older = before[&n];
                while let Some(old) = older {
                    assert_ne!(found, old, "put {n} ({version}) was read as {found}");
                    older = before.get(&old).copied().flatten();
                }
            }
            504 => {
                late += 1;
                assert_eq!(response.header("content-type"), "application/problem+json");
                assert_eq!(body["missing"]["version"], version.as_str(), "{body}");
                assert!(body["missing"]["members_known"].is_u64(), "{body}");
                let over = took.saturating_sub(within);
                latest = latest.max(over);
                timely += u64::from(over <= BEYOND + meter.stall());
            }
            // A node that was killed is still loading.
            503 => lost += 1,
            // A node that has just been started does not have the target yet, nor the version.
            other => panic!("put {n}: {other}: {body}"),
        }
    }
    println!(
        "{PAIRS} pairs: {shown} shown, {late} time-outs ({timely} within {BEYOND:?} and the machine's own stalls, the latest {latest:?} late), {lost} without a response"
    );
    assert!(shown > PAIRS / 3, "{shown} of {PAIRS}");
    // A node that was stopped meanwhile is as late as that.
    assert!(timely * 2 >= late, "{timely} of {late} in time");
}

#[expect(clippy::print_stdout, reason = "the numbers are the result")]
#[test]
fn a_read_with_a_deadline_reports_missing_members() {
    let targets = Targets::start();
    let cluster = Cluster::converged(3, &config(&targets, 12));

    let coverage = |within: &str| {
        let path = format!("/v1/targets?limit=1000&within={within}");
        cluster.nodes[0].get(&path)["coverage"].take()
    };
    cluster.wait_until("all is fresh", |_| coverage("1s")["fresh"] == 12);
    assert_eq!(coverage("1s")["fresh"], 12);
    cluster.nodes[2].signal("STOP");
    cluster.wait_until("a missing member is reported", |_| {
        let coverage = coverage("50ms");
        let number = |key: &str| coverage[key].as_u64().expect("a number");
        assert_eq!(
            number("fresh") + number("stale"),
            number("targets"),
            "{coverage}"
        );
        assert_eq!(
            (number("targets"), number("members_known")),
            (12, 3),
            "{coverage}"
        );
        number("members_seen") == 2
    });
    // It reports the data from the stalled node as missing.
    let meter = StallMeter::start();
    let never = format!("{}-1", "0123456789abcdef");
    let path = format!("/v1/targets?min_version={never}&within=100ms");
    let begun = Instant::now();
    let response = cluster.nodes[0].try_get(&path).expect("a response");
    println!(
        "{:?} for 100 ms, stalls of {:?}",
        begun.elapsed(),
        meter.stall()
    );
    assert_eq!(
        (response.status, response.header("content-type")),
        (504, "application/problem+json")
    );
    assert_eq!(response.json()["missing"]["seen"], Value::Null);
    assert_eq!(response.json()["missing"]["members_seen"], 2);
    cluster.nodes[2].signal("CONT");
    cluster.wait_until("all is there again", |_| {
        let coverage = coverage("1s");
        coverage["members_seen"] == 3 && coverage["fresh"] == 12
    });
}

#[test]
fn impossible_version_tokens_are_refused_with_a_hint() {
    let cluster = Cluster::start(2, "cluster: { label: prod }\ntargets: []\n");

    let body = "{\"tcp\":\"127.0.0.1:9\",\"paused\":true}";
    let version = cluster.nodes[0].create("made", body);
    let (plain, mark) = version.rsplit_once('-').expect("ORIGIN-NUMBER-MARK");
    let wrong_mark = if mark == "0000" { "0001" } else { "0000" };
    let bad = [
        "garbage".to_owned(),
        "-1".to_owned(),
        "0123456789abcdef-".to_owned(),
        format!("0123456789abcdef-{}", u64::MAX),
        format!("{plain}99999999999999-{mark}"),
        format!("{plain}-{wrong_mark}"),
        "9".repeat(4_000),
        "%00%ff%F0".to_owned(),
    ];
    for node in &cluster.nodes {
        for token in &bad {
            for route in ["/v1/targets", "/v1/targets/made"] {
                let path = format!("{route}?min_version={token}");
                let response = node.try_get(&path).expect("a response");
                assert_eq!(
                    (response.status, response.header("content-type")),
                    (400, "application/problem+json"),
                    "{token}"
                );
                let detail = response.json()["detail"].to_string();
                assert!(detail.contains("from an earlier response"), "{detail}");
            }
        }
        let path = format!("/v1/targets/made?min_version={version}");
        assert_eq!(node.status(&path), Some(200));
    }
}
