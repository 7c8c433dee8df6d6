//! Runs whose end only the daemon's events show, and nodes that restart meanwhile.

use base::Wall;
use model::container::{EndedBy, Exit};
use model::{Reason, State};
use serde_json::json;
use testkit::docker::{Container, Daemon, ENGINES, Recording};

use super::{DAY, Target, web};
use crate::docker::api::Engine;
use crate::docker::events::endings;

#[test]
fn a_container_under_rm_fails_after_a_crash_but_not_after_a_stop() {
    for engine in ENGINES {
        for (ending, mut result) in [
            ("crashed", "container_exited_3"),
            ("oom", "container_out_of_memory"),
            ("finished", "waiting"),
            ("stopped", "waiting"),
            ("removed", "waiting"),
        ] {
            // Podman's events do not tell a lack of memory from a forced removal.
            if (engine, ending) == ("podman", "oom") {
                result = "waiting";
            }
            let daemon = Daemon::start(engine);
            let target = Target::new(&daemon.socket(), "{ container: web, optional: true }");
            assert_eq!(target.sees(&daemon, Container::temporary(engine)), "passed");
            daemon.remove_after("web", ending);
            assert_eq!(target.check(), result, "{engine}, {ending}");
            daemon.forget_events("kill");
            assert_eq!(target.check(), result, "{engine}, {ending}");

            // The next container has its own ending, even if its events are lost.
            let next = Container::temporary(engine).with_id("ab").later(DAY);
            assert_eq!(target.sees(&daemon, next.aged(1)), "passed");
            daemon.remove("web");
            assert_eq!(target.check(), "waiting", "{engine}, {ending}");
        }
    }
}

#[test]
fn a_broken_replacement_under_rm_fails_although_no_check_sees_it() {
    for engine in ENGINES {
        let daemon = Daemon::start(engine);
        let target = Target::new(&daemon.socket(), "{ container: web, optional: true }");
        assert_eq!(target.sees(&daemon, Container::temporary(engine)), "passed");
        daemon.remove_after("web", "stopped");
        daemon.set("web-2", Container::temporary(engine).with_id("cd"));
        daemon.remove_after("web-2", "crashed");
        assert_eq!(target.check(), "waiting", "{engine}");
        daemon.set("web", Container::temporary(engine).with_id("ab"));
        daemon.remove_after("web", "crashed");
        assert_eq!(target.check(), "container_exited_3", "{engine}");
    }
}

#[test]
fn a_unit_that_crashes_every_few_minutes_is_a_loop_and_one_that_is_restarted_is_not() {
    for (ending, result) in [("crashed", "container_restarting"), ("stopped", "passed")] {
        let (daemon, target) = web("docker");
        let mut last = String::new();
        for number in 0..5 {
            let container = Container::temporary("docker").with_id(&format!("{number}a"));
            last = target.sees(&daemon, container.later(number * 90).aged(2));
            daemon.remove_after("web", ending);
        }
        assert_eq!(last, result);
    }
}

/// The crash in `events`, which are about the container `name`.
pub(super) fn crash_in(events: &str, name: &str) -> Option<Exit> {
    let mut endings = endings(events.as_bytes(), name, Wall(0), Engine::Docker);
    let ending = endings.pop().expect("the container has ended");
    (ending.by == EndedBy::Itself).then_some(ending.exit)
}

#[test]
fn a_restart_by_the_policy_is_a_crash_with_its_cause_and_one_by_hand_is_none() {
    for (engine, name, cause) in [
        (
            "docker",
            "restarted-oom",
            Some(Reason::ContainerOutOfMemory),
        ),
        (
            "docker",
            "restarted-crash",
            Some(Reason::ContainerExited(3)),
        ),
        ("docker", "restarted-by-hand", None),
        (
            "podman",
            "restarted-oom",
            Some(Reason::ContainerExited(137)),
        ),
        (
            "podman",
            "restarted-crash",
            Some(Reason::ContainerExited(3)),
        ),
        ("podman", "restarted-by-hand", None),
    ] {
        let daemon = Daemon::start(engine);
        let target = Target::new(&daemon.socket(), "{ container: web, grace: off }");
        let restarted = Container::recorded(engine, name);
        let mut before = restarted.clone().aged(DAY);
        before.details["RestartCount"] = 0.into();

        assert_eq!(target.sees(&daemon, before), "passed");
        daemon.add_events("web", name);
        assert_eq!(target.sees(&daemon, restarted.later(10)), "passed");
        assert_eq!(target.report.borrow().crash, cause, "{engine}, {name}");

        assert_eq!(target.check(), "passed");
        assert_eq!(target.report.borrow().crash, None);
    }
}

#[test]
fn a_crash_after_a_signal_to_reload_is_a_crash() {
    let stopped = Recording::of("docker", "events-removed").body;
    let is_crash = |signal: &str| {
        let events = stopped.replace(r#""signal":"9""#, &format!(r#""signal":"{signal}""#));
        crash_in(&events, "events-removed").is_some()
    };
    assert!(!is_crash("15"));
    assert!(is_crash("1"));
}

#[test]
fn a_signal_without_a_stop_is_told_from_a_stop() {
    let ended_by = |name: &str| {
        let events = Recording::of("docker", name).body;
        let mut endings = endings(events.as_bytes(), name, Wall(0), Engine::Docker);
        endings.pop().expect("the container has ended").by
    };

    assert_eq!(ended_by("events-stopped"), EndedBy::Request);
    assert_eq!(ended_by("events-removed"), EndedBy::Signal);
}

#[test]
fn a_persons_shell_may_exit_with_any_status() {
    for (engine, flags, is_shell) in [
        ("docker", &["Tty", "OpenStdin", "StdinOnce"][..], true),
        ("docker", &["Tty", "OpenStdin"], false),
        ("docker", &["OpenStdin", "StdinOnce"], false),
        ("podman", &["Tty", "OpenStdin"], true),
    ] {
        let daemon = Daemon::start(engine);
        let target = Target::new(&daemon.socket(), "{ container: web, optional: true }");
        let with_flags = |mut container: Container| {
            for flag in flags {
                container.details["Config"][flag] = true.into();
            }
            container
        };
        let exited = with_flags(Container::recorded(engine, "crashed"));
        let is_quiet = target.sees(&daemon, exited) == "passed";
        assert_eq!(is_quiet, is_shell, "{engine}, {flags:?}");
        target.sees(&daemon, with_flags(Container::temporary(engine)));
        daemon.remove_after("web", "crashed");
        assert_eq!(target.check() == "waiting", is_shell, "{engine}, {flags:?}");
    }
}

#[test]
fn a_container_with_a_restart_policy_is_no_shell() {
    let daemon = Daemon::start("docker");
    let target = Target::new(&daemon.socket(), "{ container: web, optional: true }");
    let mut service = Container::recorded("docker", "stopped");
    for flag in ["Tty", "OpenStdin", "StdinOnce"] {
        service.details["Config"][flag] = true.into();
    }
    for policy in ["always", "on-failure"] {
        service.details["HostConfig"]["RestartPolicy"]["Name"] = policy.into();
        let result = target.sees(&daemon, service.clone());
        assert_eq!(result, "container_exited_137", "{policy}");
    }
}

#[test]
fn a_unit_that_starts_the_same_container_again_is_a_loop_only_after_crashes() {
    for (ending, result) in [("crashed", "container_restarting"), ("stopped", "passed")] {
        let (daemon, target) = web("docker");
        let mut last = String::new();
        for number in 0..5 {
            let old = Container::recorded("docker", "running").aged(DAY);
            let mut container = old.later(number * 60);
            container.details["State"]["StartedAt"] = container.ago(2);
            last = target.sees(&daemon, container);
            daemon.remove_after("web", ending);
        }
        assert_eq!(last, result);
    }
}

#[test]
fn a_job_that_is_recreated_every_minute_is_no_loop() {
    let (daemon, target) = web("docker");
    for number in 0..10 {
        let job = Container::temporary("docker").with_id(&format!("{number}a"));
        assert_eq!(
            target.sees(&daemon, job.later(number * 50).aged(2)),
            "passed"
        );
        daemon.remove_after("web", "finished");
    }
}

#[test]
fn a_service_that_is_removed_after_it_has_ended_by_itself_fails() {
    let daemon = Daemon::start("docker");
    let target = Target::new(&daemon.socket(), "{ container: web, optional: true }");
    let mut server = Container::recorded("docker", "labelled");
    server.details["HostConfig"]["PortBindings"] = json!({ "80/tcp": [{ "HostPort": "80" }] });
    assert_eq!(target.sees(&daemon, server), "passed");
    daemon.remove_after("web", "finished");
    assert_eq!(target.check(), "container_exited_0");
}

#[test]
fn a_container_that_is_removed_long_after_its_crash_has_been_dealt_with() {
    let daemon = Daemon::start("docker");
    let settings = "{ container: web, optional: true, grace: off }";
    let target = Target::new(&daemon.socket(), settings);
    let recorded = |name| Container::recorded("docker", name).with_id("ab");
    assert_eq!(target.sees(&daemon, recorded("running")), "passed");
    let result = target.sees(&daemon, recorded("crashed"));
    assert_eq!(result, "container_exited_3");
    daemon.remove_after("web", "crashed");
    assert_eq!(target.check(), "gone");
}

#[test]
fn after_an_upgrade_and_a_reboot_a_container_that_was_up_has_its_grace_period() {
    for (recording, state, grace, result) in [
        (None, State::Up, "2m", "waiting"),
        (None, State::Up, "off", "container_not_found"),
        (None, State::Unknown, "2m", "container_not_found"),
        (Some("stopped"), State::Up, "2m", "waiting"),
        (Some("stopped"), State::Up, "off", "container_exited_137"),
        (
            Some("stopped"),
            State::Unknown,
            "2m",
            "container_exited_137",
        ),
        (Some("oom"), State::Up, "2m", "container_out_of_memory"),
    ] {
        let daemon = Daemon::start("docker");
        let settings = format!("{{ container: web, grace: {grace} }}");
        let target = Target::new(&daemon.socket(), &settings).with_status(state, Reason::None);
        if let Some(name) = recording {
            daemon.set("web", Container::recorded("docker", name));
        }
        assert_eq!(target.check(), result, "{recording:?}, {state:?}, {grace}");
    }
}

#[test]
fn a_missing_event_shows_a_restart_of_docker_only_if_its_buffer_is_not_full() {
    for (engine, has_restarted, result) in [
        ("docker", true, "waiting"),
        ("docker", false, "container_exited_3"),
        ("podman", true, "container_exited_3"),
    ] {
        let (daemon, target) = web(engine);
        let exited = Container::recorded(engine, "crashed").later(DAY);
        let mut running = exited.clone();
        running.details["State"]["Status"] = "running".into();
        assert_eq!(target.sees(&daemon, running), "passed");

        if has_restarted {
            daemon.restart();
        }
        assert_eq!(target.sees(&daemon, exited), result, "{engine}");
    }
}

#[test]
fn a_child_that_ran_out_of_memory_long_before_a_shutdown_is_no_crash() {
    let (daemon, target) = web("docker");
    let target = target.with_status(State::Up, Reason::None);
    let mut shut_down = Container::recorded("docker", "oom");
    shut_down.details["State"]["ExitCode"] = 143.into();

    assert_eq!(target.sees(&daemon, shut_down), "waiting");
}

#[test]
fn a_status_without_a_watch_does_not_hide_the_crash_of_a_removed_container() {
    let daemon = Daemon::start("docker");
    let target = || Target::new(&daemon.socket(), "{ container: web, optional: true }");
    let down = target().with_status(State::Down, Reason::ContainerOutOfMemory);
    assert_eq!(down.check(), "container_out_of_memory");

    daemon.set("web", Container::temporary("docker").today());
    daemon.remove_after("web", "crashed");
    let up = target().with_status(State::Up, Reason::None);
    assert_eq!(up.check(), "container_exited_3");
}
