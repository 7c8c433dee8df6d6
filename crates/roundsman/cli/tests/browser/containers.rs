//! A user chooses a container in the form of a target.

use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::docker::{Container, Daemon, Mode};

use crate::support::client::TOKEN;
use crate::support::node::Node;

const CHOOSE_KIND: &str =
    "kind.value = 'docker'; kind.dispatchEvent(new Event('change', { bubbles: true }))";

#[test]
fn the_form_lists_the_containers_and_saves_one() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let daemon = Daemon::start("docker");
    daemon.set("web", Container::recorded("docker", "running"));
    daemon.set("job", Container::recorded("docker", "crashed"));
    let mut node = Node::prepare(&[], &["--docker", &daemon.socket()], "");
    node.boot();
    browser.set_screen(1280, 900, "light");
    browser.open(&node.url("/sign-in"));
    browser.fill("#token", TOKEN);
    browser.follow("#use-token");

    daemon.set_mode(Mode::Proxy(403));
    browser.open(&node.url("/new-target?kind=docker"));
    browser.until_text("#container-hint", "CONTAINERS=1");

    daemon.set_mode(Mode::Serving);
    browser.open(&node.url("/new-target"));
    browser.eval(CHOOSE_KIND);
    browser.until_text("#container-hint", "Choose a container");
    let options = browser.eval("[...address.list.options].map((it) => `${it.value}: ${it.text}`)");
    assert_eq!(options, json!(["job: not running", "web: running"]));
    browser.fill("#address", "job");
    browser.follow("#test");
    browser.until_text(".trial", "container exited with status 3");
    browser.fill("#address", "web");
    browser.screenshot(&artifacts().join("container-form.png"));
    browser.follow("#save");
    node.wait_state("web", "up");
    browser.open(&node.url("/targets/web"));
    browser.screenshot(&artifacts().join("container-target.png"));

    browser.open(&node.url("/targets/web/edit"));
    assert_eq!(
        browser.eval("[address.value, settings.value.trim()]"),
        json!(["web", ""])
    );
    browser.fill("#docker_grace", "5m");
    browser.follow("#save");
    let definition = &node.get("/v1/targets/web/explain")["definition"];
    assert_eq!(
        definition["docker"],
        json!({ "container": "web", "grace": "5m" })
    );
    assert_eq!(browser.script_errors(), [""; 0]);
}
