//! After a window, a silence or a dependency's outage, only a new failure releases an alert.

use base::Duration;
use sim::Run;

use crate::script::{alerts, simulate};

/// One node, and a cluster in which most targets have an owner that is not the sender.
const CLUSTERS: [&str; 2] = ["node n1", "node n count=3"];
const HOURLY: &str = "interval=3600s fall=1";

/// The ways to suppress the alerts of all targets from 8 to `end` seconds.
fn suppressions(end: u64) -> [String; 4] {
    let forever = "8s..9000s put-window work targets=*";
    [
        format!("8s..{end}s put-window work targets=*"),
        format!("8s..{end}s silence *"),
        format!("{forever}\n{end}s delete-window work"),
        format!("{forever}\n{}s..{end}s put-window work targets=*", end - 5),
    ]
}

/// Runs a scenario with one sink.
fn run(parts: &[&str]) -> Run {
    simulate(&format!("seed 1\nsink hook\n{}", parts.join("\n")))
}

/// Runs for 200 seconds, with a window that ends after 100.
fn with_window(nodes: &str, services: &str, step: &str) -> Run {
    run(&["end 200s", nodes, services, &suppressions(100)[0], step])
}

/// The seconds at which the sink was notified of an outage of the targets whose names start with `prefix`.
fn pages(run: &Run, prefix: &str) -> Vec<u64> {
    let problems = alerts(run, prefix).into_iter().filter(|it| it.1);
    problems.map(|it| it.0).collect()
}

#[track_caller]
fn assert_paged(run: &Run, prefix: &str, count: usize, seconds: std::ops::Range<u64>) {
    let pages = pages(run, prefix);
    assert!(
        pages.len() == count && pages.iter().all(|at| seconds.contains(at)),
        "{prefix} at {pages:?} in\n{}",
        run.env.scenario
    );
}

fn downtime(run: &Run, name: &str) -> Duration {
    let target = run.env.target(name).expect("a target");
    run.record.nodes[0].uptime[&target].down
}

/// Targets that fail their first check at 15 s. Those named `back` work again from 60 s on.
fn services(settings: &str) -> String {
    format!(
        "target back count=4 api=true {settings}\ntarget broken count=4 api=true {settings}
        15s put back*,broken*\n0s..60s refuse back*\n0s.. refuse broken*"
    )
}

#[test]
fn only_services_that_still_fail_are_notified_when_a_suppression_ends() {
    for nodes in CLUSTERS {
        for (nth, suppression) in suppressions(100).iter().enumerate() {
            let rise = format!("{HOURLY} rise={}", 1 + nth % 2 * 2);
            let run = run(&["end 200s", nodes, &services(&rise), suppression]);
            assert_paged(&run, "back", 0, 0..0);
            assert_paged(&run, "broken", 4, 100..110);
            assert_eq!(run.record.notifications.len(), 1, "{suppression}");
        }
    }
}

#[test]
fn a_service_that_is_back_has_no_downtime_after_its_window() {
    for nodes in CLUSTERS {
        let services = services(&format!("{HOURLY} rise=4"));
        let run = with_window(nodes, &services, "");
        // The simulator counts the time inside a window, from 15 s to 100 s.
        let [back, broken] = ["back1", "broken1"].map(|it| downtime(&run, it).as_secs());
        assert!(back <= 85 && broken >= 95, "{nodes}: {back}, {broken}");
    }
}

#[test]
fn a_failure_after_a_passed_check_releases_the_alert() {
    for nodes in CLUSTERS {
        let services = services(&format!("{HOURLY} rise=5"));
        let run = with_window(nodes, &services, "108s.. refuse back*");
        assert_paged(&run, "back", 4, 108..122);
    }
}

#[test]
fn a_restart_or_takeover_around_the_end_changes_only_the_delay() {
    let faults = [
        (0, "95s..105s kill n1"),
        (0, "100.2s..103s kill n1"),
        (1, "95s..105s kill *"),
        (1, "98s.. kill n1"),
        (1, "98s.. kill n2"),
        (1, "98s.. kill n3"),
        (1, "100.02s..104s kill n2"),
    ];
    for (nodes, fault) in faults {
        let services = services(&format!("{HOURLY} rise=2"));
        let run = with_window(CLUSTERS[nodes], &services, fault);
        assert_paged(&run, "back", 0, 0..0);
        assert_paged(&run, "broken", 4, 100..140);
    }
}

#[test]
fn a_target_that_cannot_be_checked_after_the_end_is_notified() {
    for nodes in CLUSTERS {
        let services = services(HOURLY);
        let run = run(&[
            "end 250s",
            nodes,
            &services,
            &suppressions(100)[0],
            "90s.. no-descriptors *",
        ]);
        assert_paged(&run, "broken", 4, 100..160);
    }
}

#[test]
fn a_failure_is_notified_after_checks_that_were_inconclusive_only_for_a_while() {
    // The seed decides which checks lack a descriptor.
    for seed in 0..20 {
        let (services, window) = (services(HOURLY), &suppressions(100)[0]);
        let run = simulate(&format!(
            "seed {seed}\nend 180s\nnode n count=3\nsink hook\n{services}\n{window}
            90s.. no-descriptors *"
        ));
        assert_paged(&run, "broken", 4, 100..160);
    }
}

#[test]
fn a_target_with_checks_from_each_zone_waits_for_its_zones() {
    let nodes = "node a zone=a\nnode b zone=b\nnode c zone=c";
    for down_if in ["any", "all"] {
        let services = services(&format!("{HOURLY} rise=2 each={down_if}"));
        let run = with_window(nodes, &services, "");
        assert_paged(&run, "back", 0, 0..0);
        assert_paged(&run, "broken", 4, 100..115);
    }
}

#[test]
fn an_alert_from_before_the_window_gets_its_recovery() {
    for nodes in CLUSTERS {
        let suppression = "50s..100s put-window work targets=*";
        let run = run(&["end 200s", nodes, &services(HOURLY), suppression]);
        let ends = crate::script::received(&run.record, "").filter(|it| it.end.is_some());
        assert_eq!(ends.count(), 4);
    }
}

#[test]
fn dependents_are_checked_at_once_when_their_dependency_recovers() {
    for nodes in CLUSTERS {
        let gateway = "target gateway interval=2s\n5s..60s refuse gateway";
        let services = services(&format!("{HOURLY} rise=2 depends_on=gateway"));
        let leaf = format!("target leaf api=true {HOURLY} depends_on=back1");
        let steps = "15s put leaf\n0s..60s refuse leaf";
        let run = run(&["end 200s", nodes, gateway, &services, &leaf, steps]);
        assert_paged(&run, "back", 0, 0..0);
        assert_paged(&run, "leaf", 0, 0..0);
        assert_paged(&run, "broken", 4, 60..75);
    }
}

/// Jobs that report at 10 s, and are due every 60 s with a grace of 6 s.
fn jobs(settings: &str) -> String {
    let settings = format!("every=60s manual=true interval=1s fall=1 rise=1 {settings}");
    format!(
        "target back count=3 {settings}\ntarget lost count=3 {settings}\n10s succeed back*,lost*"
    )
}

#[test]
fn a_job_has_until_its_next_run_after_a_suppression() {
    for nodes in CLUSTERS {
        // The run is due at 70 s, so its grace ends inside the suppression or after it.
        for end in [73, 100] {
            for suppression in &suppressions(end)[..3] {
                let steps = format!("end {}s\n{}s succeed back*", end + 100, end + 50);
                let run = run(&[nodes, &jobs(""), suppression, &steps]);
                assert_paged(&run, "back", 0, 0..0);
                assert_paged(&run, "lost", 3, end + 65..end + 80);
                if suppression.contains("window") {
                    let down = downtime(&run, "back1").as_secs();
                    assert!(
                        down <= end.saturating_sub(76),
                        "{nodes}, {suppression}: {down}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_scheduled_job_has_until_its_next_run_even_across_a_restart() {
    for nodes in CLUSTERS {
        // Runs are due at 160 s and 220 s. The second restart loses the heartbeat of the first.
        for (restart, due) in [(145, 160), (159, 220)] {
            let (end, back) = (due + 40, restart + 3);
            let steps = format!("end {end}s\n{restart}s..{back}s kill *\n{due}.5s succeed back*");
            let run = run(&[nodes, &jobs("cron=true"), &suppressions(140)[2], &steps]);
            assert_paged(&run, "back", 0, 0..0);
            assert_paged(&run, "lost", 3, due + 5..due + 25);
        }
    }
}

#[test]
fn a_job_is_notified_at_once_only_for_a_failure_that_it_reports_after_the_window() {
    for nodes in CLUSTERS {
        let steps = "end 160s\n90s fail back*,lost*\n120s succeed back*\n120s fail lost*";
        let run = run(&[nodes, &jobs(""), &suppressions(100)[0], steps]);
        assert_paged(&run, "back", 0, 0..0);
        assert_paged(&run, "lost", 3, 120..130);
    }
}

#[test]
fn a_reported_failure_is_sent_after_a_suppression_unless_the_next_run_is_due_soon() {
    let job =
        |name, every| format!("target {name} every={every}s interval=1s fall=1 rise=1 manual=true");
    let (daily, frequent) = (job("daily", 86_400), job("frequent", 900));
    for nodes in CLUSTERS {
        for suppression in &suppressions(100)[..3] {
            let steps = "end 130s\n5s succeed daily,frequent\n60s fail daily,frequent";
            let run = run(&[nodes, &daily, &frequent, suppression, steps]);
            assert_paged(&run, "daily", 1, 100..120);
            assert_paged(&run, "frequent", 0, 0..0);
        }
    }
}

#[test]
fn a_reported_failure_waits_no_further_period_for_a_run_that_was_due_soon() {
    let job = "target job every=1500s interval=10s fall=1 rise=1 manual=true";
    let steps = "end 1700s\n5s succeed job\n60s fail job\n8s..700s silence job";
    assert_paged(&run(&[CLUSTERS[0], job, steps]), "job", 1, 1560..1640);
}

#[test]
fn a_job_waits_for_its_next_run_after_its_dependency_recovers() {
    for nodes in CLUSTERS {
        let gateway = "target gateway interval=2s\n20s..100s refuse gateway";
        let steps = "end 200s\n150s succeed back*";
        let run = run(&[nodes, gateway, &jobs("depends_on=gateway"), steps]);
        assert_paged(&run, "back", 0, 0..0);
        assert_paged(&run, "lost", 3, 166..185);
    }
}

#[test]
fn recurring_windows_do_not_hide_a_dead_job() {
    for nodes in CLUSTERS {
        let window = |n| format!("{}s..{}s put-window w{n} targets=*\n", n * 60, n * 60 + 40);
        let windows = String::from_iter((1..5).map(window));
        let run = run(&["end 300s", nodes, &jobs(""), &windows]);
        assert_paged(&run, "lost", 3, 166..180);
    }
}

#[test]
fn a_job_waits_again_if_its_dependency_was_down_when_the_awaited_run_was_due() {
    for nodes in CLUSTERS {
        let targets =
            "target gw\ntarget job every=30s interval=1s fall=1 rise=1 manual=true depends_on=gw";
        let steps = "10s succeed job\n20s..150s refuse gw\n15s..60s silence job\n\
                     170s succeed job\n195s succeed job";
        assert_paged(&run(&["end 200s", nodes, targets, steps]), "job", 0, 0..0);
    }
}

#[test]
fn a_dependency_does_not_hold_a_failure_that_the_job_reported_before_its_outage() {
    let run = simulate(
        "end 150s\nnode n1\nsink hook after=40s\ntarget gw\n\
         target job every=3600s interval=1s fall=1 rise=1 manual=true depends_on=gw\n\
         5s succeed job\n20s fail job\n30s..40s refuse gw",
    );
    assert_paged(&run, "job", 1, 60..80);
}

#[test]
fn the_end_of_a_silence_inside_a_window_releases_nothing_when_the_window_is_deleted() {
    let suppressions =
        "8s..9000s put-window work targets=*\n8s..50s silence *\n80s delete-window work";
    let run = run(&["end 200s", CLUSTERS[1], &services(HOURLY), suppressions]);
    assert_paged(&run, "back", 0, 0..0);
    assert_paged(&run, "broken", 4, 80..100);
}
