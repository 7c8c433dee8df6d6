//! The durations and times that a job's owner sees.

use super::*;

const DEFAULTS: &str = "defaults: { interval: 300ms, timeout: 300ms, fall: 1, rise: 1 }";

#[test]
fn a_run_of_a_day_has_that_duration_everywhere() {
    let node = Node::start(&format!("{DEFAULTS}\ntargets: [{{ name: job, push: 7d }}]"));
    node.wait_state("job", "up");
    assert_eq!(node.post("/v1/push/job?ping=86400000"), Some(200));

    let uptime = || node.get("/v1/targets/job/uptime?over=1h");
    node.wait("the run is in the history", || {
        uptime()["latency_ms"]["p50"].is_number()
    });
    let median = uptime()["latency_ms"]["p50"].as_f64().unwrap();
    assert!((median / 86_400_000.0 - 1.0).abs() < 0.03, "{median}");

    let hours = format!("{:.2} h", median / 3_600_000.0);
    node.wait_shows("/v1/targets/job/badge.svg?show=latency&over=1h", &hours);
    assert!(node.cli(&["uptime", "job"]).out.contains(&hours));
    node.wait_shows("/v1/targets/job/explain", "\"latency_ms\":86400000");
    node.wait_shows("/metrics", "probe_duration_seconds{target=\"job\"} 86400");
}

/// Reminders and cards show this error for as long as the outage lasts.
#[test]
fn the_error_of_a_missed_heartbeat_states_a_time_instead_of_an_age() {
    let target = "{ name: job, push: { every: 1s, grace: 1s } }";
    let node = Node::start(&format!("{DEFAULTS}\ntargets: [{target}]"));
    node.wait_ready();
    node.wait("the heartbeat is accepted", || {
        node.post("/v1/push/job") == Some(200)
    });

    node.wait_shows("/v1/targets/job", "last received at 20");
    node.wait_shows("/v1/targets/job", "Z, expected every 1s");
    node.wait_shows("/incidents", "last received at <time");
}
