//! The probe against the recorded responses of Docker Engine and Podman.

mod endings;
mod specification;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use base::{Time, Wall};
use model::container::{Report, Watch};
use model::{CheckResult, InconclusiveReason, Outcome, Reason, State, Status};
use net::guard::Trust;
use serde_json::json;
use testkit::docker::{Container, Daemon, ENGINES, Mode};
use testkit::fixtures::block_on;

use super::Daemons;
use crate::tests::servers::{assert_stored, parse, parse_request};
use crate::{Prepared, Run, Shared, prepare};

const DAY: u64 = 86_400;

/// One target that is checked repeatedly, as on a node.
struct Target {
    shared: Shared,
    prepared: Prepared,
    report: RefCell<Report>,
    is_down: bool,
    began: Instant,
    timeout: Duration,
}

impl Target {
    fn new(address: &str, settings: &str) -> Self {
        let shared = Shared::new();
        shared.set_daemons(&address.parse().unwrap());
        let definition = parse(&format!("docker: {settings}")).unwrap();
        Self {
            prepared: prepare(&definition, Trust::Api(std::sync::Arc::default()), &shared).unwrap(),
            shared,
            report: RefCell::default(),
            is_down: false,
            began: Instant::now(),
            timeout: Duration::from_secs(20),
        }
    }

    /// The same target on a node that knows only its status, and nothing about its container.
    fn with_status(mut self, state: State, reason: Reason) -> Self {
        let status = Status::new(Wall(0)).changed(state, Wall(0), reason, None, 0);
        self.report.get_mut().watch = Watch::of_status(&status);
        self.is_down = state == State::Down;
        self
    }

    fn outcome(&self) -> Outcome {
        let now = Time::ZERO + self.began.elapsed();
        self.report.borrow_mut().watch.advance(now, self.is_down);

        let trace = net::Trace::start();
        let started = Instant::now();
        let mut run = Run::new(
            &self.prepared.options,
            &self.shared,
            &trace,
            started,
            self.timeout,
        );
        run.container = Some(&self.report);
        let found = block_on(trace.until(run.until, std::pin::pin!(self.prepared.run(&run))));
        assert!(trace.is_local());
        let found = found.unwrap_or_else(|| Err(trace.timed_out(self.timeout)));
        self.prepared.outcome(&trace, found)
    }

    /// `passed`, `waiting`, `gone`, the code of a failure, or why the check was inconclusive.
    fn check(&self) -> String {
        let outcome = self.outcome();
        match outcome.result {
            CheckResult::Passed => "passed".to_owned(),
            CheckResult::Failed(reason) => reason.code(),
            CheckResult::Inconclusive(InconclusiveReason::Starting) => "waiting".to_owned(),
            CheckResult::Inconclusive(InconclusiveReason::Gone) => "gone".to_owned(),
            CheckResult::Inconclusive(_) => outcome.detail.unwrap().to_string(),
        }
    }

    /// The result once the daemon has `container` under the name `web`.
    fn sees(&self, daemon: &Daemon, container: Container) -> String {
        daemon.set("web", container);
        self.check()
    }
}

fn web(engine: &'static str) -> (Daemon, Target) {
    let daemon = Daemon::start(engine);
    let target = Target::new(&daemon.socket(), "web");
    (daemon, target)
}

/// An old container that was restarted for the `count`th time at `last`, as it is seen at `now`.
fn restarted(count: u64, last: u64, now: u64) -> Container {
    let mut container = Container::recorded("docker", "running")
        .aged(DAY)
        .later(now);
    container.details["RestartCount"] = count.into();
    if count > 0 {
        container.details["State"]["FinishedAt"] = container.ago(now - last);
        container.details["State"]["StartedAt"] = container.ago(now - last);
    }
    container
}

/// The times of the failed checks of a container that crashes at these times.
fn failures(crashes: &[u64], interval: usize, until: u64) -> Vec<u64> {
    let (daemon, target) = web("docker");
    let fails = |now: &u64| {
        let past = Vec::from_iter(crashes.iter().filter(|at| *at <= now));
        let last = past.last().map_or(0, |at| **at);
        target.sees(&daemon, restarted(past.len() as u64, last, *now)) != "passed"
    };
    (0..=until).step_by(interval).filter(fails).collect()
}

#[test]
fn every_recorded_state_has_its_result_over_a_socket_and_a_proxy() {
    let expected = [
        ("running", "passed"),
        ("healthy", "passed"),
        ("unhealthy", "container_unhealthy"),
        // A first check cannot know for how long the health check has had no verdict.
        ("starting", "waiting"),
        ("paused", "container_paused"),
        ("created", "container_not_started"),
        ("finished", "container_exited_0"),
        ("stopped", "container_exited_137"),
        ("crashed", "container_exited_3"),
        ("oom", "container_out_of_memory"),
    ];
    for engine in ENGINES {
        let daemon = Daemon::start(engine);
        for address in [
            daemon.socket(),
            format!("unix://{}", daemon.socket()),
            daemon.url(),
        ] {
            for (name, result) in expected {
                daemon.set(name, Container::recorded(engine, name).later(DAY));
                assert_eq!(
                    Target::new(&address, name).check(),
                    result,
                    "{engine}, {name}"
                );
            }
            assert_eq!(Target::new(&address, "gone").check(), "container_not_found");
        }
        assert!(daemon.requests().iter().all(|it| it.starts_with("GET /")));
    }
    let (daemon, target) = web("docker");
    daemon.set(
        "web",
        Container::recorded("docker", "restarting").later(DAY),
    );
    let outcome = target.outcome();
    assert_eq!(
        outcome.result,
        CheckResult::Failed(Reason::ContainerRestarting)
    );
    assert!(
        outcome
            .detail
            .unwrap()
            .ends_with("restarts, last exit status 1")
    );
}

#[test]
fn a_restarting_container_ran_out_of_memory_only_if_it_was_not_stopped() {
    for (status, ending) in [(137, "last exit: out of memory"), (143, "exit status 143")] {
        let (daemon, target) = web("docker");
        let mut container = Container::recorded("docker", "restarting").later(DAY);
        container.details["State"]["OOMKilled"] = true.into();
        container.details["State"]["ExitCode"] = status.into();
        daemon.set("web", container);
        let detail = target.outcome().detail.unwrap();
        assert!(detail.ends_with(ending), "{detail}");
    }
}

#[test]
fn a_recorded_crash_loop_fails_although_every_check_finds_it_running() {
    for engine in ENGINES {
        let daemon = Daemon::start(engine);
        let target = Target::new(&daemon.socket(), "{ container: web, grace: off }");
        let run = |number| Container::recorded(engine, &format!("looping-{number}"));
        let results = Vec::from_iter((1..=5).map(|number| target.sees(&daemon, run(number))));
        assert_eq!(results[..2], ["passed"; 2], "{engine}");
        assert_eq!(results[3..], ["container_restarting"; 2], "{engine}");
        assert_eq!(target.sees(&daemon, run(5).later(300)), "passed");
    }
}

#[test]
fn a_loop_fails_every_check_from_its_third_restart_whatever_its_period() {
    for (period, interval) in [(1, 10), (15, 10), (15, 60), (45, 10), (240, 30)] {
        let crashes = Vec::from_iter((100..1_200).step_by(period));
        let checks = (0..1_200).step_by(interval);
        let expected = Vec::from_iter(checks.filter(|at| *at >= crashes[2]));
        assert_eq!(
            failures(&crashes, interval, 1_199),
            expected,
            "every {period} s"
        );
    }
}

#[test]
fn rare_restarts_and_a_short_burst_fail_too_few_checks_for_an_outage() {
    assert_eq!(failures(&[95], 10, 300), [0; 0]);
    assert_eq!(failures(&[95, 495, 895, 1_295], 50, 1_500), [0; 0]);
    // A service that crashes until its database is ready.
    assert_eq!(failures(&[91, 92, 94, 96, 99], 10, 300), [100]);
}

#[test]
fn a_node_that_knows_only_the_status_of_a_loop_sees_no_recovery() {
    let (daemon, target) = web("docker");
    let target = target.with_status(State::Down, Reason::ContainerRestarting);
    assert_eq!(
        target.sees(&daemon, restarted(40, 0, 20)),
        "container_restarting"
    );
    assert_eq!(
        target.sees(&daemon, restarted(41, 30, 50)),
        "container_restarting"
    );
    assert_eq!(target.sees(&daemon, restarted(41, 30, 100)), "passed");
    assert_eq!(
        target.sees(&daemon, restarted(0, 0, 101).with_id("aa").aged(1)),
        "passed"
    );
}

#[test]
fn a_new_container_has_its_grace_period_and_its_health_checks_delay() {
    for engine in ENGINES {
        for (name, age, result) in [
            ("created", 100, "waiting"),
            ("created", 130, "container_not_started"),
            ("unhealthy", 100, "waiting"),
            ("unhealthy", 200, "container_unhealthy"),
            ("crashed", 1, "container_exited_3"),
        ] {
            let (daemon, target) = web(engine);
            let new = Container::recorded(engine, name).aged(age);
            assert_eq!(
                target.sees(&daemon, new),
                result,
                "{engine}, {name}, {age} s"
            );
        }

        // Its start period is an hour.
        let (daemon, target) = web(engine);
        let starting = Container::recorded(engine, "starting").aged(3_600);
        assert_eq!(target.sees(&daemon, starting.clone()), "waiting");
        assert_eq!(
            target.sees(&daemon, starting.later(400)),
            "container_unhealthy"
        );
    }
}

#[test]
fn a_container_that_keeps_being_recreated_is_a_loop_and_deployments_are_not() {
    let results = |period: u64| {
        let (daemon, target) = web("docker");
        let new = |at: u64| {
            Container::recorded("docker", "running")
                .with_id(&format!("{at}a"))
                .later(at)
                .aged(2)
        };
        Vec::from_iter((0..10).map(|number| target.sees(&daemon, new(number * period))))
    };
    assert_eq!(results(20)[6..], ["container_restarting"; 4]);
    assert_eq!(results(90), ["passed"; 10]);
}

#[test]
fn a_container_that_has_just_run_may_be_absent_for_its_grace_period() {
    for (grace, result) in [("1h", "waiting"), ("off", "container_not_found")] {
        let daemon = Daemon::start("docker");
        let target = Target::new(
            &daemon.socket(),
            &format!("{{ container: web, grace: {grace} }}"),
        );
        assert_eq!(
            target.sees(&daemon, Container::recorded("docker", "running")),
            "passed"
        );
        daemon.remove("web");
        assert_eq!(target.check(), result);
    }
}

#[test]
fn a_container_that_was_healthy_has_no_grace_left_and_restarts_do_not_renew_it() {
    let (daemon, target) = web("docker");
    let healthy = Container::recorded("docker", "healthy").aged(5);
    let with_health = |mut container: Container, health: &str| {
        container.details["State"]["Health"]["Status"] = health.into();
        container.details["State"]["Health"]["FailingStreak"] = 3.into();
        container
    };
    assert_eq!(target.sees(&daemon, healthy.clone()), "passed");
    let unhealthy = with_health(healthy.clone().later(10), "unhealthy");
    assert_eq!(target.sees(&daemon, unhealthy), "container_unhealthy");
    let restarted = |at| with_health(healthy.clone().later(at).aged(5), "starting");
    assert_eq!(target.sees(&daemon, restarted(60)), "waiting");
    assert_eq!(target.sees(&daemon, restarted(200)), "container_unhealthy");
}

#[test]
fn an_optional_container_may_end_normally_or_vanish_but_not_crash() {
    for engine in ENGINES {
        let daemon = Daemon::start(engine);
        let target = Target::new(
            &daemon.socket(),
            "{ container: web, optional: true, grace: off }",
        );
        let recorded = |name| Container::recorded(engine, name).with_id("1").later(DAY);
        assert_eq!(target.check(), "gone");
        assert_eq!(target.sees(&daemon, recorded("finished")), "passed");
        assert_eq!(
            target.sees(&daemon, recorded("crashed")),
            "container_exited_3"
        );
        let mut server = recorded("finished");
        server.details["HostConfig"]["PortBindings"] =
            json!({ "80/tcp": [{ "HostPort": "8080" }] });
        assert_eq!(target.sees(&daemon, server), "container_exited_0");
        let mut service = recorded("stopped");
        service.details["State"]["ExitCode"] = 0.into();
        assert_eq!(target.sees(&daemon, service), "container_exited_0");
    }
}

#[test]
fn a_verdict_that_the_daemon_has_discarded_is_awaited_for_one_interval_and_timeout() {
    for name in ["unpaused", "restored"] {
        let (daemon, target) = web("docker");
        let undecided = Container::recorded("docker", name).later(DAY);
        let mut healthy = undecided.clone();
        healthy.details["State"]["Health"]["Status"] = "healthy".into();

        // The interval is ten minutes.
        assert_eq!(target.sees(&daemon, healthy), "passed");
        assert_eq!(target.sees(&daemon, undecided.clone()), "waiting");
        assert_eq!(
            target.sees(&daemon, undecided.clone().later(620)),
            "waiting"
        );
        assert_eq!(
            target.sees(&daemon, undecided.later(640)),
            "container_unhealthy"
        );
    }
}

#[test]
fn podmans_other_words_for_an_undecided_health_check_do_not_pass() {
    for word in ["reset", "stopped"] {
        let (daemon, target) = web("podman");
        let mut container = Container::recorded("podman", "healthy").aged(0);
        container.details["State"]["Health"]["Status"] = word.into();

        assert_eq!(target.sees(&daemon, container.clone()), "waiting");
        assert_eq!(
            target.sees(&daemon, container.later(200)),
            "container_unhealthy"
        );
    }
}

#[test]
fn a_failed_start_has_the_daemons_reason() {
    for (engine, name, reason) in [
        ("docker", "start-failed", "executable file not found"),
        ("docker", "port-taken", "port is already allocated"),
        ("docker", "port-taken-later", "port is already allocated"),
        ("podman", "port-taken", "address already in use"),
    ] {
        let (daemon, target) = web(engine);
        daemon.set("web", Container::recorded(engine, name).later(DAY));

        let detail = target.outcome().detail.unwrap();
        assert!(detail.contains(reason), "{engine}, {name}: {detail}");
    }
}

#[test]
fn a_mounted_socket_that_the_daemon_has_replaced_asks_for_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("docker.sock");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());

    // Like a mount, a descriptor keeps showing the old file.
    let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::CLOEXEC;
    let mount = rustix::fs::open(&path, flags, rustix::fs::Mode::empty()).unwrap();
    let descriptor = std::os::fd::AsRawFd::as_raw_fd(&mount);
    let target = Target::new(&format!("/proc/self/fd/{descriptor}"), "web");
    assert!(target.check().ends_with("does not respond"));

    std::fs::remove_file(&path).unwrap();
    let _successor = std::os::unix::net::UnixListener::bind(&path).unwrap();
    assert!(target.check().contains("restart roundsman"));
}

#[test]
fn a_busy_daemon_has_more_time_than_a_server() {
    let timeout = |yaml: &str| parse_request(yaml).unwrap().timeout.as_secs();
    assert_eq!(timeout("{ docker: web }"), 8);
    assert_eq!(timeout("{ docker: web, interval: 5s }"), 5);
    assert_eq!(timeout("{ docker: web, timeout: 3s }"), 3);
    assert_eq!(timeout("{ tcp: 'web:80' }"), 2);
}

#[test]
fn a_removed_container_is_not_mistaken_for_one_whose_id_starts_with_its_name() {
    let daemon = Daemon::start("docker");
    let target = Target::new(&daemon.socket(), "db");
    let running = Container::recorded("docker", "running");
    daemon.set("cache", running.clone().with_id("db1"));
    assert_eq!(target.check(), "container_not_found");
    daemon.set("queue", running.clone().with_id("db2"));
    assert_eq!(target.check(), "container_not_found");
    daemon.set("db", running);
    assert_eq!(target.check(), "passed");
    assert_eq!(
        Target::new(&daemon.socket(), "db1000000000").check(),
        "passed"
    );
}

#[test]
fn the_daemons_version_is_used_and_read_again_after_an_upgrade() {
    let (daemon, target) = web("docker");
    assert_eq!(
        target.sees(&daemon, Container::recorded("docker", "running")),
        "passed"
    );
    assert_eq!(target.check(), "passed");
    assert_eq!(
        daemon
            .requests()
            .iter()
            .filter(|it| it.ends_with("_ping"))
            .count(),
        1
    );
    daemon.set_version("1.52");
    assert_eq!(target.check(), "passed");
}

#[test]
fn trouble_with_the_daemon_is_inconclusive_and_names_it_with_the_remedy() {
    let (daemon, mut target) = web("docker");
    let silent = format!("the Docker daemon at {} does not respond", daemon.socket());
    daemon.set_mode(Mode::Proxy(503));
    assert_eq!(target.check(), silent);
    daemon.set_mode(Mode::Proxy(403));
    assert!(target.check().ends_with("usually with CONTAINERS=1"));
    daemon.set_mode(Mode::Proxy(404));
    assert!(target.check().contains("responds with status 404"));
    daemon.set_mode(Mode::Proxy(200));
    assert!(target.check().contains("is not a Docker daemon"));
    daemon.set_mode(Mode::Frozen);
    target.timeout = Duration::from_millis(200);
    assert_eq!(target.check(), silent);

    std::fs::remove_file(daemon.socket()).unwrap();
    assert!(target.check().contains("does not exist; start the daemon"));
    std::fs::create_dir(daemon.socket()).unwrap();
    assert!(target.check().contains("is a directory"));
    let closed = format!("tcp://{}", testkit::fixtures::closed_port());
    assert!(
        Target::new(&closed, "web")
            .check()
            .ends_with("does not respond")
    );
    let other = Target::new(&closed, "{ container: web, daemon: nas }");
    assert!(other.check().ends_with("ROUNDSMAN_DOCKER=nas=ADDRESS"));
}

#[test]
fn an_endless_response_is_cut_off() {
    let server = testkit::fixtures::serve(|mut stream| {
        use std::io::Write;
        testkit::fixtures::read_request(&mut stream);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
        while stream.write_all(&[b' '; 65_536]).is_ok() {}
    });
    assert!(
        Target::new(&format!("tcp://{server}"), "web")
            .check()
            .contains("larger than")
    );
}

#[test]
fn a_target_can_name_neither_an_address_nor_a_path_of_the_api() {
    let error = |yaml: &str| parse_request(yaml).unwrap_err();
    for daemon in ["/var/run/docker.sock", "'tcp://a:2375'"] {
        let error = error(&format!("docker: {{ container: web, daemon: {daemon} }}"));
        assert!(error.contains("Only 'node.docker'"), "{error}");
    }
    for name in ["../secrets", "web/logs?", "'a b'", "''", ".."] {
        assert!(
            error(&format!("docker: {name}")).starts_with("invalid container"),
            "{name}"
        );
    }
    assert!(error("{ docker: web, from: eu }").contains("from: { node: NAME }"));
    assert_eq!(
        parse_request("{ docker: web, from: { node: a } }")
            .unwrap()
            .node(),
        Some("a")
    );
}

#[test]
fn daemons_are_read_from_a_flag_and_written_back() {
    let daemons: Daemons = "unix:///run/a=b.sock, nas=http://[::1]:2375/"
        .parse()
        .unwrap();
    assert_eq!(
        daemons.to_string(),
        "docker=/run/a=b.sock,nas=tcp://[::1]:2375"
    );
    assert_eq!(daemons.to_string().parse(), Ok(daemons));
    for invalid in [
        "docker.sock",
        "ssh://a",
        "https://a:2376",
        "tcp://a",
        "/a,/b",
        "a b=/c",
    ] {
        assert!(invalid.parse::<Daemons>().is_err(), "{invalid}");
    }
}

#[test]
fn the_stored_form_is_stable() {
    let settings = json!({ "container": "web", "daemon": "nas", "grace": "off", "optional": true });
    assert_stored("docker", &settings, 701, "010377656202036e61730301000400");
}
