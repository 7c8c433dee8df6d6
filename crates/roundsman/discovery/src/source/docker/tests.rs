//! Discovery against the recorded responses of Docker Engine and Podman.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time};
use config_reader::Decoder;
use config_reader::yaml::Reader;
use model::{CheckResult, Definition, Distance, InconclusiveReason, Reason, Subnet};
use probes::target::defaults::Defaults;
use probes::target::target_to_json;
use serde_json::{Value, json};
use testkit::docker::{Container, Daemon, ENGINES, Recording};
use testkit::fixtures::block_on;

use crate::config::{self, Discovery, is_restricted};
use crate::{Departures, Fetcher, Machine, StoredTarget};

const LABEL: &str = "roundsman.check";
const NUMBER: &str = "com.docker.compose.container-number";
const DAY: u64 = 86_400;

fn source(keys: &str) -> Result<Discovery, String> {
    let text = format!("[{{ name: docker, {keys} }}]");
    let mut decoder = Decoder::new(&|_| None);
    let mut reader = Reader::open(&text).unwrap().unwrap();
    let node = reader.node(&mut decoder.errors).unwrap();
    let source = config::read(&mut decoder, node, &Defaults::built_in(), &[]).pop();
    source.ok_or_else(|| decoder.errors.into_sorted("").remove(0).message.into())
}

/// The address of the host in Docker's default network.
fn bridge() -> Subnet {
    Subnet {
        address: [172, 17, 0, 1].into(),
        length: 32,
        distance: Distance::Local,
        name_servers: Vec::new(),
    }
}

/// A node named `nas` that follows one daemon.
struct Host {
    engine: &'static str,
    daemon: Daemon,
    source: Discovery,
    fetcher: Fetcher,
    departures: Departures,
    now: Time,
    targets: BTreeMap<Arc<str>, Definition>,
    /// The last results that are not passes.
    results: BTreeMap<&'static str, CheckResult>,
    warned: Vec<&'static str>,
    errors: Vec<String>,
}

impl Host {
    fn new(engine: &'static str, keys: &str) -> Self {
        let source = source(keys).unwrap();
        let mut host = Self {
            engine,
            daemon: Daemon::start(engine),
            fetcher: source.fetcher(),
            source,
            departures: Departures::default(),
            now: Time::ZERO,
            targets: BTreeMap::new(),
            results: BTreeMap::new(),
            warned: Vec::new(),
            errors: Vec::new(),
        };
        host.restart(false);
        host
    }

    /// Forgets everything except the stored targets.
    fn restart(&mut self, is_member: bool) {
        let machine = Machine {
            node: "nas".into(),
            is_member,
            daemons: self.daemon.socket().parse().unwrap(),
        };
        self.source = self.source.clone().on(&machine).unwrap();
        self.fetcher = self.source.fetcher();
        self.departures = Departures::default();
    }

    fn recorded(&self, name: &str) -> Container {
        Container::recorded(self.engine, name).later(DAY)
    }

    /// Adds a running container with our label, and reads the list.
    fn label(&mut self, text: &str) -> Vec<String> {
        self.daemon
            .set("web", self.recorded("running").labelled(LABEL, text));
        self.after(5)
    }

    /// Reads the list after some time, and returns the names of the targets without their prefix.
    fn after(&mut self, seconds: u64) -> Vec<String> {
        self.now += Duration::from_secs(seconds);
        let listing = block_on(self.fetcher.poll(self.now, false))
            .listing
            .unwrap();
        let stored = self.targets.values().map(|it| StoredTarget {
            definition: Arc::new(it.clone()),
            last_result: Some(*self.results.get(&*it.name).unwrap_or(&CheckResult::Passed)),
            has_warning: self.warned.contains(&&*it.name),
        });
        let stored = Vec::from_iter(stored);
        let known = (&stored[..], &mut self.departures);
        let defined = self
            .source
            .define_in(&[bridge()], &listing, known, self.now, &|_| None);
        self.targets = defined.targets;
        self.errors = defined.errors;
        self.targets
            .keys()
            .map(|it| it["docker/".len()..].to_owned())
            .collect()
    }

    fn target(&self, name: &str) -> Value {
        target_to_json(&self.targets[&*format!("docker/{name}")])
    }

    fn address_of(&self, recording: &str) -> String {
        let summary = self.recorded(recording).summary;
        let mut networks = summary["NetworkSettings"]["Networks"]
            .as_object()
            .unwrap()
            .values();
        networks.next().unwrap()["IPAddress"]
            .as_str()
            .unwrap()
            .to_owned()
    }
}

#[test]
fn the_recorded_hosts_yield_their_running_containers_grouped_by_project() {
    for engine in ENGINES {
        let mut host = Host::new(engine, "docker_sd: {}");
        for summary in Recording::of(engine, "list").json().as_array().unwrap() {
            let name = &summary["Names"][0].as_str().unwrap()[1..];
            if !matches!(name, "looping" | "restarting") {
                host.daemon.set(name, host.recorded(name));
            }
        }
        let expected = "healthy hostnet labelled labelled:8080 paused running shop-db-1 shop-web-1 starting unhealthy";
        assert_eq!(host.after(0).join(" "), expected, "{engine}");
        assert_eq!(host.errors, [""; 0]);
        let web = host.target("shop-web-1");
        assert_eq!(
            (&web["group"], &web["labels"]["service"]),
            (&json!("shop"), &json!("web"))
        );
        assert_eq!(web["from"], json!({ "node": "nas" }));
        assert_eq!(host.target("running")["group"], "docker");

        let check = host.target("labelled:8080");
        let url = format!("http://{}:8080/healthz", host.address_of("labelled"));
        assert_eq!(check["http"]["url"], url);
        assert_eq!(check["depends_on"], json!(["docker/labelled"]));
        assert_eq!(check["from"], web["from"]);
        assert_eq!([&web["timeout"], &check["timeout"]], ["8s", "2s"]);
        assert!(is_restricted(&host.targets["docker/labelled:8080"]));
        assert!(
            host.daemon
                .requests()
                .iter()
                .all(|it| it.starts_with("GET /"))
        );
    }
}

#[test]
fn a_crashed_container_stays_across_restarts_and_an_old_one_needs_our_label() {
    for engine in ENGINES {
        let mut host = Host::new(engine, "docker_sd: ");
        host.daemon.set("web", host.recorded("running"));
        host.daemon.set("old", host.recorded("oom"));
        host.daemon
            .set("wanted", host.recorded("stopped").labelled(LABEL, "true"));
        assert_eq!(host.after(0), ["wanted", "web"]);
        host.daemon.set("web", host.recorded("crashed"));
        // This one is never seen running.
        let mut new = host.recorded("crashed").with_id("ab").labelled(NUMBER, "1");
        new.details["State"]["FinishedAt"] = new.clone().later(60).ago(0);
        host.daemon.set("new", new);
        assert_eq!(host.after(5), ["new", "wanted", "web"]);
        host.restart(false);
        host.after(5);
        assert_eq!(host.after(DAY), ["new", "wanted", "web"]);
    }
}

#[test]
fn removed_and_finished_containers_leave_after_their_stated_times() {
    let mut host = Host::new("docker", "docker_sd: {}");
    host.daemon.set("job", host.recorded("healthy"));
    host.daemon.set("plain", host.recorded("starting"));
    assert_eq!(host.label("/"), ["job", "plain", "web", "web:80"]);
    assert_eq!(host.target("plain")["docker"]["optional"], true);
    assert_eq!(host.target("web")["docker"], json!({ "container": "web" }));
    host.daemon.set("job", host.recorded("finished"));
    host.daemon.remove("plain");
    host.daemon.remove("web");
    host.after(5);
    assert_eq!(host.after(145), ["job", "plain", "web", "web:80"]);
    assert_eq!(host.after(5), ["web", "web:80"]);
    assert_eq!(host.after(895), ["web", "web:80"]);
    assert_eq!(host.after(5), [""; 0]);
}

#[test]
fn a_removed_container_with_a_failure_or_a_warning_stays_as_long_as_one_with_our_label() {
    let mut host = Host::new("docker", "docker_sd: {}, interval: 5m, fall: 1");
    host.daemon.set("crashed", host.recorded("running"));
    host.daemon.set("missed", host.recorded("hostnet"));
    host.daemon.set("stopped", host.recorded("healthy"));
    let all = host.after(5);
    all.iter().for_each(|name| host.daemon.remove(name));
    host.after(5);

    // The check that finds the end of the grace period may come this late.
    assert_eq!(host.after(720), all);
    let crash = CheckResult::Failed(Reason::ContainerExited(3));
    host.results.insert("docker/crashed", crash);
    host.warned.push("docker/missed");
    assert_eq!(host.after(10), ["crashed", "missed"]);
    assert_eq!(host.after(280), ["crashed", "missed"]);
    assert_eq!(host.after(400), [""; 0]);
}

#[test]
fn a_container_that_has_exited_with_status_0_stays_until_its_check_passes() {
    let mut host = Host::new("docker", "docker_sd: {}");
    host.daemon.set("cache", host.recorded("running"));
    host.after(5);
    host.daemon.set("cache", host.recorded("finished"));

    for result in [
        CheckResult::Inconclusive(InconclusiveReason::Starting),
        CheckResult::Failed(Reason::ContainerExited(0)),
    ] {
        host.results.insert("docker/cache", result);
        host.after(5);
        assert_eq!(host.after(DAY), ["cache"]);
    }

    host.results.clear();
    host.after(5);
    assert_eq!(host.after(DAY), [""; 0]);
}

#[test]
fn a_container_that_is_gone_since_a_reboot_leaves() {
    let mut host = Host::new("docker", "docker_sd: {}");
    host.daemon.set("cache", host.recorded("running"));
    host.after(5);
    host.daemon.set("cache", host.recorded("finished"));
    let gone = CheckResult::Inconclusive(InconclusiveReason::Gone);
    host.results.insert("docker/cache", gone);

    assert_eq!(host.after(5), ["cache"]);
    assert_eq!(host.after(DAY), [""; 0]);
}

#[test]
fn a_container_without_a_sign_of_a_service_becomes_a_target_after_ten_minutes() {
    for engine in ENGINES {
        let mut host = Host::new(engine, "docker_sd: {}");
        let plain = Container::recorded(engine, "hostnet");
        let mut server = plain.clone().with_id("ab");
        server.details["HostConfig"]["PortBindings"] = json!({ "80/tcp": [{ "HostPort": "80" }] });
        // An image that Compose has built passes this label on to `docker run`.
        let plain = plain.labelled("com.docker.compose.project", "shop");
        for name in ["running", "shop-db-1"] {
            host.daemon
                .set(name, Container::recorded(engine, name).aged(0));
        }

        for (age, expected) in [
            (1, "running shop-db-1"),
            (10, "running server shop-db-1"),
            (590, "running server shop-db-1"),
            (600, "plain running server shop-db-1"),
        ] {
            host.daemon.set("plain", plain.clone().aged(age));
            host.daemon.set("server", server.clone().aged(age));
            assert_eq!(host.after(5).join(" "), expected, "{engine}, {age} s");
        }
    }
}

#[test]
fn a_mistyped_command_and_a_step_of_a_build_are_no_targets() {
    let mut host = Host::new("docker", "docker_sd: {}");
    host.after(0);
    let names = ["building", "build-failed", "start-failed", "crashed"];
    for (number, name) in names.into_iter().enumerate() {
        let recorded = Container::recorded("docker", name);
        let mut container = recorded.with_id(&format!("a{number}")).aged(1);
        container.details["State"]["FinishedAt"] = container.clone().later(5).ago(0);
        container.details["HostConfig"]["PortBindings"] =
            json!({ "80/tcp": [{ "HostPort": "80" }] });
        host.daemon.set(name, container);
    }

    assert_eq!(host.after(5), [""; 0]);
}

/// Terraform and Nomad start their containers from the ID of an image, as a build without BuildKit does.
#[test]
fn a_container_from_the_id_of_an_image_becomes_a_target_after_ten_minutes() {
    let mut host = Host::new("docker", "docker_sd: {}");
    let container = host.recorded("building");
    let image = container.details["Config"]["Image"].as_str().unwrap();
    assert!(image.starts_with("sha256:"));

    host.daemon.set("worker", container.clone().aged(590));
    assert_eq!(host.after(5), [""; 0]);
    host.daemon.set("worker", container.aged(600));
    assert_eq!(host.after(5), ["worker"]);
}

#[test]
fn temporary_containers_are_ignored_even_with_our_label() {
    let mut host = Host::new("docker", "docker_sd: {}");
    let labelled = |name| host.recorded(name).labelled(LABEL, "true");
    let project = "com.docker.compose.project";
    host.daemon.set(
        "0123456789ab_shop-web-1",
        labelled("created").labelled(project, "shop"),
    );
    host.daemon.set(
        "shop-web-run-1",
        labelled("running").labelled("com.docker.compose.oneoff", "True"),
    );
    let job = labelled("running").labelled("com.gitlab.gitlab-runner.managed", "true");
    host.daemon.set("runner-1-build", job);
    assert_eq!(host.after(0), [""; 0]);
}

#[test]
fn the_checks_of_a_replaced_container_wait_for_it_and_then_return_to_their_rule() {
    let mut host = Host::new("docker", "docker_sd: {}");
    host.label("/");
    assert_eq!(host.target("web:80")["fall"], 3);
    host.daemon
        .set("web", host.recorded("created").labelled(LABEL, "/"));
    host.after(5);
    // The container's own target goes down first, after 15 checks.
    assert_eq!(host.target("web:80")["fall"], 17);

    let new = host
        .recorded("labelled")
        .labelled(LABEL, "{ http: , port: 80 }");
    host.daemon.set("web", new.clone().aged(1));
    host.after(5);
    let url = format!("http://{}:80/", host.address_of("labelled"));
    assert_eq!(host.target("web:80")["http"]["url"], url);
    assert_eq!(host.target("web:80")["fall"], 12);
    host.daemon.set("web", new.aged(121));
    host.after(5);
    assert_eq!(host.target("web:80")["fall"], 3);
}

#[test]
fn retries_do_not_shorten_the_wait_for_a_replaced_container() {
    const CHECK: &str = "{ http: , port: 80, retry_interval: 6s }";
    let tolerated = |host: &Host| host.targets["docker/web:80"].tolerated_failure().as_secs();
    let mut host = Host::new("docker", "docker_sd: {}");
    host.label(CHECK);
    assert_eq!(tolerated(&host), 20);

    // These are the times without retries: 16 and 11 intervals.
    let created = host.recorded("created").labelled(LABEL, CHECK);
    host.daemon.set("web", created);
    host.after(5);
    assert_eq!(tolerated(&host), 160);

    let new = host.recorded("labelled").labelled(LABEL, CHECK);
    host.daemon.set("web", new.clone().aged(1));
    host.after(5);
    assert_eq!(tolerated(&host), 110);

    host.daemon.set("web", new.aged(121));
    host.after(5);
    assert_eq!(tolerated(&host), 20);
}

#[test]
fn quick_retries_do_not_take_a_check_down_before_the_list_can_show_a_restart() {
    let mut host = Host::new(
        "docker",
        "docker_sd: { refresh: 4s }, retry_interval: 100ms",
    );
    host.label("/");
    let check = &host.targets["docker/web:80"];
    assert_eq!(check.tolerated_failure(), Duration::from_secs(18));
}

#[test]
fn a_label_has_the_grammar_of_the_annotation() {
    let mut host = Host::new("docker", "docker_sd: {}, interval: 20s");
    assert_eq!(host.label("true"), ["web"]);
    assert_eq!(host.label("tcp"), ["web", "web:80"]);
    assert_eq!(host.label("icmp"), ["web", "web:icmp"]);
    assert_eq!(
        host.label("port: [443, 5432]"),
        ["web", "web:443", "web:5432"]
    );
    assert_eq!(host.target("web:443")["http"]["tls"]["verify"], false);
    assert_eq!(host.target("web:5432")["interval"], "20s");
    assert_eq!(
        host.label("{ interval: 1m, group: media, labels: { team: a } }"),
        ["web"]
    );
    let web = host.target("web");
    assert_eq!(
        [&web["interval"], &web["group"], &web["labels"]["team"]],
        ["1m", "media", "a"]
    );
    assert_eq!(host.errors, [""; 0]);
    assert_eq!(host.label("false"), [""; 0]);
}

#[test]
fn an_invalid_label_is_reported_and_its_container_is_still_monitored() {
    for (text, error) in [
        (
            "http: { url: 'http://10.0.0.1/' }",
            "the address comes from the container",
        ),
        ("http: { headers: { A: '${HOME}' } }", "variables"),
        (
            "http: { tls: { ca_file: /etc/passwd } }",
            "'ca_file' is not allowed",
        ),
        ("http: { proxy: 'http://a' }", "'proxy' is not allowed"),
        ("exec: { command: id }", "cannot check discovered targets"),
        (
            "docker: { container: other }",
            "cannot check discovered targets",
        ),
        ("from: eu", "remove 'from'"),
        ("labels: { configured_by: file }", "reserved"),
        ("interval: soon", "'interval'"),
        ("port: web", "'port' must be from 1 to 65535"),
        ("udp", "exposes 0 UDP ports; set 'port'"),
        ("yes please", "must be true, false, a path"),
    ] {
        let mut host = Host::new("docker", "docker_sd: {}");
        assert_eq!(host.label(text), ["web"], "{text}");
        assert!(host.errors[0].starts_with("container 'web': "));
        assert!(host.errors[0].contains(error), "{text}: {:?}", host.errors);
        host.label("/");
        assert_eq!(host.label(text), ["web", "web:80"], "{text}");
    }
    let mut host = Host::new("docker", "docker_sd: {}");
    host.daemon.set(
        "web",
        host.recorded("running")
            .labelled("roundsman.enable", "false"),
    );
    host.after(0);
    assert!(host.errors[0].contains("unknown label"));
}

#[test]
fn checks_reach_shared_networks_the_host_network_and_published_ports() {
    let mut host = Host::new("docker", "docker_sd: {}");
    let mut behind = host
        .recorded("hostnet")
        .with_id("ab")
        .labelled(LABEL, "port: 9");
    let carrier = host.recorded("running");
    behind.details["HostConfig"]["NetworkMode"] =
        format!("container:{}", carrier.summary["Id"].as_str().unwrap()).into();
    host.daemon.set("behind", behind);
    host.daemon.set("vpn", carrier);
    host.daemon.set(
        "home",
        host.recorded("hostnet").labelled(LABEL, "port: 8123"),
    );
    host.after(0);
    assert_eq!(
        host.target("behind:9")["tcp"]["address"],
        format!("{}:9", host.address_of("running"))
    );
    assert_eq!(
        host.target("home:8123")["tcp"]["address"],
        "172.17.0.1:8123"
    );

    let mut host = Host::new("docker", "docker_sd: { host: nas.example }");
    host.label("tcp");
    assert!(host.errors[0].contains("port 80 is not published"));
    let mut published = host.recorded("running").labelled(LABEL, "tcp");
    published.summary["Ports"][0]["PublicPort"] = 8081.into();
    host.daemon.set("web", published);
    host.after(5);
    assert_eq!(host.target("web:80")["tcp"]["address"], "nas.example:8081");
}

#[test]
fn a_members_new_targets_have_its_name_and_the_earlier_ones_keep_theirs() {
    let mut host = Host::new("docker", "docker_sd: {}");
    host.label("/");
    host.restart(true);
    host.daemon.set("db", host.recorded("labelled"));
    assert_eq!(host.after(5), ["db:8080@nas", "db@nas", "web", "web:80"]);
}

#[test]
fn relabeling_selects_containers_and_other_keys_are_refused() {
    let rule = "{ source_labels: [__meta_docker_container_label_com_docker_compose_project], regex: shop, action: keep }";
    let mut host = Host::new(
        "docker",
        &format!("docker_sd: {{}}, relabel_configs: [{rule}]"),
    );
    host.daemon.set("db", host.recorded("shop-db-1"));
    assert_eq!(host.label("/"), ["db"]);
    for keys in ["probe: tcp", "from: eu", "name_from: a"] {
        let error = source(&format!("docker_sd: {{}}, {keys}")).unwrap_err();
        assert!(error.contains("does not apply to 'docker_sd'"), "{error}");
    }
    assert!(
        source("docker_sd: { daemon: /var/run/docker.sock }")
            .unwrap_err()
            .contains("node.docker")
    );
    assert!(
        source("dns_sd: { names: a.example }, probe: tcp, from: { node: a }")
            .unwrap_err()
            .contains("use a zone")
    );
}

#[test]
fn a_check_of_an_earlier_label_ends_when_its_address_is_no_longer_the_containers() {
    let mut host = Host::new("docker", "docker_sd: {}");
    assert_eq!(host.label("/"), ["web", "web:80"]);
    host.daemon
        .set("web", host.recorded("labelled").labelled(LABEL, "a typo"));
    assert_eq!(host.after(5), ["web"]);
}

#[test]
fn a_container_that_cannot_be_described_does_not_hide_the_others() {
    let mut host = Host::new("docker", "docker_sd: {}");
    let mut broken = host.recorded("crashed");
    broken.details["State"] = Value::Null;
    host.daemon.set("broken", broken);
    assert_eq!(host.label("/"), ["web", "web:80"]);

    let mut running = host.recorded("hostnet");
    running.details["State"] = Value::Null;
    host.daemon.set("unknown", running);
    assert_eq!(host.after(5), ["unknown", "web", "web:80"]);
}

#[test]
fn a_job_that_runs_again_and_fails_between_two_lists_becomes_a_target() {
    let mut host = Host::new("docker", "docker_sd: {}");
    let mut job = host.recorded("finished").labelled(NUMBER, "1");
    host.daemon.set("job", job.clone());
    assert_eq!(host.after(0), [""; 0]);
    job.summary["Status"] = "Exited (1) 2 seconds ago".into();
    job.details["State"]["ExitCode"] = 1.into();
    job.details["State"]["FinishedAt"] = job.clone().later(60).ago(0);
    host.daemon.set("job", job);
    assert_eq!(host.after(5), ["job"]);
}
