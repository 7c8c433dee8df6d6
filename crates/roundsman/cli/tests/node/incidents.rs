//! The page, the API and the command say why a target was down, whatever has happened to the nodes since.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde_json::{Value, json};
use testkit::http::{Server, response};
use testkit::webhook::Webhook;

use crate::cluster::Cluster;
use crate::support::assert_has;
use crate::support::client::{TOKEN, column, list};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets, shop};

const ERROR: &str = "status 503: expected 200-299";
/// The same error as the pages show it.
const SHOWN_ERROR: &str = "503 Service Unavailable";
const BODY: &str = "database pool exhausted";
const NOTE: &str = "a migration held its locks";
const ZONES: [(&str, &str); 2] = [("ap1", "ap"), ("eu1", "eu")];

/// The text of a page, without its tags.
fn visible(page: &str) -> String {
    let pieces = page.split('<').filter_map(|it| it.split_once('>'));
    pieces.map(|it| it.1).collect()
}

fn incidents(node: &Node, query: &str) -> Vec<Value> {
    list(&node.get(&format!("/v1/incidents?{query}"))["items"])
}

fn in_pages(node: &Node, limit: usize) -> Vec<Value> {
    let (mut all, mut query) = (Vec::new(), Some(String::new()));
    while let Some(after) = query {
        let page = node.get(&format!("/v1/incidents?limit={limit}{after}"));
        all.extend(list(&page["items"]));
        query = page["next"].as_str().map(|it| format!("&after={it}"));
    }
    all
}

/// Requires the whole story of the outage of `shop`, which `owner` first saw.
fn assert_explains(node: &Node, owner: &str) {
    node.wait(
        "the node knows the end, the note and both notifications",
        || {
            let all = incidents(node, "target=shop");
            all.first().is_some_and(|it| {
                let sent = list(&it["notifications"]);
                it["ending"] == "recovered"
                    && it["note"].is_object()
                    && sent.iter().any(|it| it["recovery"] == true)
            })
        },
    );
    let found = node.get("/v1/incidents");
    let [it] = &list(&found["items"])[..] else {
        panic!("not one incident: {found}");
    };
    assert_eq!(it["error"], ERROR);
    assert_has(it["excerpt"].as_str().unwrap_or_default(), &[BODY]);
    let first = &it["observations"][0];
    let votes = list(&first["votes"]);
    let failed = votes.iter().filter(|it| it["error"] == "status 503");
    assert!(first["node"] == owner && failed.count() >= 2, "{it}");
    assert_eq!(it["notifications"][0]["sink"], "pager", "{it}");
    assert_eq!(it["notifications"][0]["recovery"], false, "{it}");
    assert_eq!(column(&list(&it["acknowledgements"]), "by"), ["alice"]);

    let common = [
        BODY,
        "recovered",
        "pager",
        "(resolved)",
        "by alice",
        "on it",
        NOTE,
    ];
    for path in ["/incidents", "/targets/shop"] {
        let page = visible(&node.text(path));
        assert_has(&page, &common);
        assert_has(&page, &[&format!("{owner}: {SHOWN_ERROR}")]);
    }
    for (path, error) in [
        ("/incidents", SHOWN_ERROR),
        ("/targets/shop", SHOWN_ERROR),
        ("/v1/incidents", ERROR),
    ] {
        let anonymous = node.visit(path).expect("a response").text;
        assert!(
            anonymous.contains(error) && !anonymous.contains(BODY),
            "{path}"
        );
    }
    let printed = node.cli(&["incidents", "shop", "--since", "12h"]).success();
    assert_has(&printed, &common);
    assert_has(&printed, &[ERROR, &format!("{owner}: status 503")]);
    assert_has(
        &node.cli(&["incidents"]).success(),
        &["shop", "recovered", ERROR],
    );
    assert_eq!(node.cli(&["incidents", "--json"]).json(), found);
}

#[test]
fn an_incident_survives_its_owner_a_restart_and_a_restore() {
    let (server, is_up) = shop(BODY);
    let (_webhook, hook) = Webhook::start();
    let config = format!(
        "alerts: [{{ name: pager, webhook: 'http://{hook}/' }}]\n\
         targets: [{{ name: shop, http: 'http://{}/', interval: 1s, timeout: 1s }}]\n",
        server.address
    );
    let mut cluster = Cluster::converged(3, &config);
    cluster.wait_until("all see each other", Cluster::alive);
    let page = visible(&cluster.nodes[0].text("/targets/shop"));
    assert_has(&page, &["An outage notifies pager"]);
    is_up.store(false, Relaxed);
    cluster.wait_all("the outage is notified", |node| {
        (incidents(node, "").first()).is_some_and(|it| it["notifications"][0].is_object())
    });
    let owner = incidents(&cluster.nodes[0], "")[0]["observations"][0]["node"].clone();
    let owner = owner.as_str().expect("a node");
    let at: usize = owner[1..].parse().unwrap();
    let other = (at + 1) % 3;
    let ack = json!({ "by": "alice", "why": "on it" });
    let acknowledged = cluster.nodes[other].post_json("/v1/targets/shop/ack", &ack);
    assert_eq!(acknowledged.unwrap().status, 200);
    let id = &column(&incidents(&cluster.nodes[other], ""), "id")[0];
    let (path, note) = (format!("/v1/incidents/{id}/note"), json!({ "text": NOTE }));
    assert_eq!(
        cluster.nodes[other]
            .send("PUT", &path, &note.to_string())
            .status,
        204
    );

    cluster.nodes[at].kill();
    let survivor = &cluster.nodes[other];
    survivor.wait("another node takes over", || {
        let now = &survivor.get("/v1/targets/shop")["owner"];
        now.is_string() && now != owner
    });
    assert_has(
        &visible(&survivor.text("/incidents")),
        &["Ongoing for", SHOWN_ERROR],
    );
    is_up.store(true, Relaxed);
    assert_explains(survivor, owner);

    let backup = survivor.backup();
    let nodes = &mut cluster.nodes;
    nodes
        .iter_mut()
        .filter(|it| it.is_running())
        .for_each(Node::kill);
    Node::boot_all(nodes);
    nodes.iter().for_each(|node| assert_explains(node, owner));

    nodes.iter_mut().for_each(Node::kill);
    assert_explains(&Node::restored(&config, &backup), owner);
}

#[test]
fn a_card_keeps_its_recovered_targets_until_the_notice_is_resolved() {
    let targets = Targets::start();
    let config = targets.config(2, "interval: 500ms, timeout: 500ms, fall: 1, rise: 1");
    let node = Node::start(&format!("status_page: {{ targets: [t0, t1] }}\n{config}"));
    (0..2).for_each(|nth| targets.set(nth, Mode::Status503));
    node.wait("both are down", || node.count("down") == 2);
    let notice = json!({ "title": "Orders fail", "text": "Sorry.", "services": ["t0", "t1"] });
    assert_eq!(node.post_json("/v1/notices", &notice).unwrap().status, 201);

    targets.set(0, Mode::Up);
    node.wait_shows("/incidents", "(1 of 2)");
    assert!(!node.shows("/incidents", "Resolve the notice?"));

    targets.set(1, Mode::Up);
    node.wait_shows("/incidents", "t0, t1 have recovered. Resolve the notice?");
    node.wait_shows("/incidents", "<h3>2 targets: t0, t1");
    assert!(!node.shows("/incidents", "<h2>Past"));
}

#[test]
fn the_card_of_a_dependency_also_acknowledges_its_dependents() {
    let (server, is_up) = shop(BODY);
    let (_webhook, hook) = Webhook::start();
    is_up.store(false, Relaxed);
    let node = Node::start(&format!(
        "alerts: [{{ name: pager, webhook: 'http://{hook}/' }}]\n\
         defaults: {{ interval: 1s, timeout: 1s, fall: 1 }}\n\
         targets: [{{ name: db, http: 'http://{0}/' }}, {{ name: shop, http: 'http://{0}/', depends_on: [db] }}]\n",
        server.address
    ));
    node.wait_shows(
        "/incidents",
        r#"name="dependent:outage/shop" value="outage/db""#,
    );
    assert_has(
        &node.text("/incidents"),
        &["<h3>2 targets: db, shop", "Acknowledge all 2"],
    );
}

#[test]
fn the_reminders_to_a_sink_share_one_line() {
    let ((server, is_up), (_webhook, hook)) = (shop(BODY), Webhook::start());
    is_up.store(false, Relaxed);
    let node = Node::start(&format!(
        "alerts: [{{ name: pager, webhook: 'http://{hook}/', remind: 1s }}]\n\
         targets: [{{ name: shop, http: 'http://{}/', interval: 1s, timeout: 1s, fall: 1 }}]\n",
        server.address
    ));
    node.wait("two reminders are recorded", || {
        (incidents(&node, "kind=outage").first())
            .is_some_and(|it| it["notifications"][2].is_object())
    });
    let page = visible(&node.text("/incidents?kind=outage"));
    assert_has(&page, &[" reminders until "]);
    assert_eq!(page.matches("Notified pager").count(), 1, "{page}");
}

#[test]
fn an_incident_names_the_zones_that_saw_it() {
    let is_down = Arc::new([false, false].map(AtomicBool::new));
    let shared = Arc::clone(&is_down);
    let server = Server::start(move |request| {
        let at = usize::from(request.line.contains("/eu"));
        let status = if shared[at].load(Relaxed) {
            [502, 503][at]
        } else {
            200
        };
        response(status, "text/plain", "")
    });
    let config = format!(
        "targets: [{{ name: shop, http: 'http://{}/${{SITE}}', interval: 1s, timeout: 1s, \
         from: {{ each: [ap, eu], down_if: all }} }}]\n",
        server.address
    );
    let nodes = Cluster::in_zones(&ZONES, &config).nodes;
    let node = &nodes[0];
    let wait_zones = |expected: [&str; 2]| {
        node.wait(&format!("the zones are {expected:?}"), || {
            column(&list(&node.get("/v1/targets/shop")["zones"]), "state") == expected
        });
    };
    wait_zones(["up", "up"]);

    is_down[1].store(true, Relaxed);
    // The journal entry can arrive before the status that marks its incident as ongoing.
    wait_zones(["up", "down"]);
    node.wait_shows("/incidents", "only from eu");
    assert_has(
        &node.cli(&["incidents"]).success(),
        &["shop from eu", "ongoing"],
    );

    is_down[0].store(true, Relaxed);
    node.wait_state("shop", "down");
    is_down.iter().for_each(|it| it.store(false, Relaxed));
    wait_zones(["up", "up"]);
    node.wait("one incident with both zones has ended", || {
        let all = incidents(node, "target=shop");
        all.len() == 1 && all[0]["ending"] == "recovered" && list(&all[0]["zones"]).len() == 2
    });
    let page = visible(&node.text("/targets/shop"));
    assert_has(
        &page,
        &[
            "from ap until ",
            "from eu until ",
            "502 Bad Gateway",
            SHOWN_ERROR,
            "Nobody was notified",
            "Nobody would be notified",
        ],
    );
    let printed = node.cli(&["incidents", "shop"]).success();
    assert_has(
        &printed,
        &[
            "from ap: status 502",
            "from eu: status 503",
            "nobody was notified",
        ],
    );
}

#[test]
fn an_old_ongoing_incident_comes_first_and_the_pages_list_every_other_once() {
    const COUNT: usize = 26;
    let targets = Targets::start();
    let node = Node::start(&targets.config(COUNT, "interval: 500ms, timeout: 500ms, fall: 1"));
    node.wait("all are up", || node.count("up") == COUNT);
    targets.set(0, Mode::Status503);
    node.wait_state("t0", "down");
    for (mode, down) in [(Mode::Status503, COUNT), (Mode::Up, 1)] {
        (1..COUNT).for_each(|nth| targets.set(nth, mode));
        node.wait("the others change", || node.count("down") == down);
    }
    // A stall of this machine may have caused further incidents.
    let all = column(&incidents(&node, ""), "target");
    assert!(all.len() >= COUNT, "{all:?}");

    assert_eq!(column(&in_pages(&node, 7), "target"), all);

    let (mut pages, mut link) = (Vec::new(), Some("/incidents".to_owned()));
    while let Some(path) = link {
        let page = node.text(&path);
        let values = |start| {
            page.split(start)
                .skip(1)
                .filter_map(|it| it.split('"').next())
        };
        pages.push(Vec::from_iter(
            values("href=\"/targets/").map(str::to_owned),
        ));
        link = values("rel=\"next\" href=\"")
            .next()
            .map(|it| it.replace("&amp;", "&"));
    }
    let mut expected = all.clone();
    expected.remove(all.iter().position(|it| it == "t0").unwrap());
    expected.insert(0, "t0".to_owned());
    assert!(pages.len() > 1);
    assert_eq!(pages.concat(), expected);

    let one = node.text("/incidents?target=t3");
    assert!(one.contains("/targets/t3") && !one.contains("/targets/t0"));
    let future = node.text("/incidents?from=2100-01-01T00:00");
    assert!(future.contains("/targets/t0") && !future.contains("/targets/t3"));
    assert!(node.shows("/incidents?to=2000-01-01T00:00", "No incidents match"));

    let table = node.cli(&["incidents", "--limit", "5"]);
    assert!(
        table.out.lines().count() == 6 && table.err.contains("--limit"),
        "{table:?}"
    );
    assert_eq!(
        node.cli(&["incidents", "t3", "--until", "1d"])
            .success()
            .trim(),
        "no incidents"
    );
    node.cli(&["incidents", "t99"]).assert_error(1, "t99");
    node.cli(&["incidents", "--since", "last night"])
        .assert_error(2, "such as 12h");
}

#[test]
fn a_heartbeat_page_shows_the_last_run_and_the_next_deadline() {
    let node =
        Node::start("targets: [{ name: job, push: { every: 1d, grace: 1h }, interval: 1s }]");
    node.wait_shows("/targets/job", "Waiting for the first heartbeat");
    assert_eq!(node.post("/v1/push/job?msg=42+files+copied"), Some(200));
    node.wait("the run is shown", || {
        let page = node.text("/targets/job");
        page.contains("42 files copied") && !page.contains("first heartbeat")
    });
    let page = node.text("/targets/job");
    let time = |after: &str| {
        let rest = page.split_once(after).expect(after).1;
        testkit::rfc3339::parse(&rest.split_once("datetime=\"").unwrap().1[..24]).unwrap()
    };
    let wait = time("Next deadline").duration_since(time("Received"));
    assert_eq!(wait.unwrap().as_secs(), 25 * 3_600);
}

#[test]
fn a_lost_zone_is_listed_with_its_node_and_its_gap_but_counts_in_no_report() {
    let server = Server::start(|_| response(200, "text/plain", "ok"));
    let (_webhook, hook) = Webhook::start();
    // The target has the name of the node that is lost.
    let config = format!(
        "alerts: [{{ name: pager, webhook: 'http://{hook}/' }}]\n\
         targets: [{{ name: eu1, http: 'http://{}/', interval: 1s, timeout: 1s, fall: 1, from: eu }}]\n",
        server.address
    );
    let mut nodes = Cluster::in_zones(&ZONES, &config).nodes;
    nodes[0].wait_state("eu1", "up");
    nodes[1].kill();
    let node = &nodes[0];
    node.wait_state("eu1", "unknown");
    node.wait("the zone is notified", || {
        (incidents(node, "kind=zone").first())
            .is_some_and(|it| it["notifications"][0]["sink"] == "pager")
    });
    node.wait("all are listed", || incidents(node, "").len() == 3);
    assert_eq!(column(&incidents(node, "target=eu1"), "kind"), ["gap"]);
    assert_eq!(column(&incidents(node, "kind=node"), "target"), ["eu1"]);
    assert!(incidents(node, "kind=outage").is_empty());
    let paged = column(&in_pages(node, 1), "kind");
    assert_eq!(paged, column(&incidents(node, ""), "kind"));

    let gap = "Cannot be checked no live node in zone eu";
    assert_has(
        &visible(&node.text("/incidents")),
        &[gap, "node eu1", "Zone lost no node", "pager"],
    );
    assert_has(&visible(&node.text("/targets/eu1")), &[gap]);
    let lost = ["zone eu is unreachable", "node eu1 is unreachable"];
    assert_has(&visible(&node.text("/")), &lost);
    assert_has(
        &node.cli(&["incidents"]).success(),
        &["gap", "node", "zone", "pager"],
    );
    assert_has(
        &node
            .cli(&["incidents", "--kind", "zone", "--full"])
            .success(),
        &["zone eu has been lost for", "notified pager"],
    );
    let began = incidents(node, "kind=gap")[0]["began_at"].clone();
    let month = &began.as_str().expect("a time")[..7];
    let report = node
        .cli(&["report", "--month", month, "--format", "json"])
        .json();
    assert_eq!(report["incidents"], json!([]));

    nodes[1].boot();
    for node in &nodes {
        node.wait("all have ended", || {
            let all = incidents(node, "");
            all.len() == 3 && all.iter().all(|it| it["ending"] == "recovered")
        });
    }
    let printed = nodes[1].cli(&["incidents", "eu1"]).success();
    assert_has(
        &printed,
        &["eu1 could not be checked for", "can be checked again"],
    );
}

#[test]
fn the_detail_of_a_gap_is_private() {
    let plugin = r#"exec: [sh, -c, "printf 'z%s-%s' q secret; exit 3"], interval: 1s, timeout: 1s"#;
    let config = format!("node: {{ exec: true }}\ntargets: [{{ name: plugin, {plugin} }}]");
    let node = Node::start_with_api(&format!("token: {TOKEN}"), &config);
    node.wait("the gap is listed", || {
        incidents(&node, "kind=gap").len() == 1
    });
    for path in ["/v1/incidents", "/incidents", "/targets/plugin"] {
        assert_has(&node.text(path), &["zq-secret"]);
        let text = node.visit(path).expect("the node responds").text;
        let has_gap = text.contains("gap") || text.contains("Cannot be checked");
        assert!(has_gap && !text.contains("zq-secret"), "{text}");
    }

    node.wait_shows("/", r#"<span class="what">cannot be checked"#);
    let overview = node.visit("/").expect("the node responds").text;
    assert!(!overview.contains("zq-secret"), "{overview}");
}
