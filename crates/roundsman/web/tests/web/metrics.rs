//! `/metrics` as Prometheus reads it.

use std::io::Write;
use std::process::{Command, Stdio};

use roundsman_web as web;

use crate::fake;
use crate::schema::get;
use crate::user::node;

const ALWAYS: [&str; 18] = [
    "roundsman_checks_total",
    "roundsman_check_lag_seconds",
    "roundsman_targets",
    "roundsman_targets_stale",
    "roundsman_targets_unowned",
    "roundsman_owned_targets",
    "roundsman_members",
    "roundsman_transitions_total",
    "roundsman_gossip_bytes_total",
    "roundsman_datagrams_dropped_total",
    "roundsman_store_dots",
    "roundsman_queue_depth",
    "roundsman_alerts_total",
    "roundsman_config_last_reload_successful",
    "roundsman_config_restart_required",
    "roundsman_config_last_reload_success_timestamp_seconds",
    "roundsman_build_info",
    "roundsman_api_connections_refused_total",
];

#[tokio::test]
async fn every_metric_has_one_help_and_type_line() {
    let text = get(&web::router(fake::populated(700)), "/metrics")
        .await
        .text;
    let probes = [
        "probe_success",
        "probe_duration_seconds",
        "probe_http_duration_seconds",
        "probe_ssl_earliest_cert_expiry",
    ];
    for name in ALWAYS.into_iter().chain(probes) {
        for kind in ["HELP", "TYPE"] {
            let start = format!("# {kind} {name} ");
            let count = text.lines().filter(|line| line.starts_with(&start)).count();
            assert_eq!(count, 1, "{start}");
        }
    }
    let count = |start| text.lines().filter(|line| line.starts_with(start)).count();
    let (successes, phases) = (
        count("probe_success{"),
        count("probe_http_duration_seconds{"),
    );
    assert!(successes > 600 && phases % 5 == 0, "{successes} {phases}");
}

#[tokio::test]
async fn series_of_targets_can_be_switched_off() {
    let router = node(|it| it.metrics.per_target = false).1;
    let text = get(&router, "/metrics").await.text;
    assert!(!text.contains("probe_") && text.contains("roundsman_targets{"));
}

#[tokio::test]
async fn promtool_accepts_the_metrics_with_unusual_names() {
    assert_promtool_accepts(&get(&web::router(fake::odd()), "/metrics").await.text);
}

pub(crate) fn assert_promtool_accepts(text: &str) {
    let Some(promtool) = testkit::program("ROUNDSMAN_TEST_PROMTOOL", "promtool") else {
        return;
    };
    let mut child = Command::new(promtool)
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool starts");
    child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(text.as_bytes())
        .expect("promtool reads");
    let output = child.wait_with_output().expect("promtool exits");
    let printed =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(
        output.status.success() && printed.iter().all(String::is_empty),
        "{printed:?}"
    );
}

#[tokio::test]
async fn each_of_many_targets_has_its_series() {
    let router = web::router(fake::populated(10_000));
    let text = get(&router, "/metrics").await.text;
    assert!(text.lines().count() > 50_000);
}
