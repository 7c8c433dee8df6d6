//! An operator's first week in Chromium behind nginx, without a shell, and the accessibility of each page.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::webhook::Webhook;
use testkit::{Nginx, free_address};

use crate::support::node::Node;
use crate::support::process::roundsman;
use crate::support::targets::shop;

const CAUSE: &str = "database pool exhausted";

/// Three nodes without tokens. nginx uses the first node, and the second once the first is dead.
fn cluster() -> Option<([Node; 3], String, Nginx)> {
    let (public, peers) = (free_address(), [(); 3].map(|()| free_address()));
    let (url, join) = (format!("http://{public}"), json!(peers));
    let nodes = [(0, "berlin"), (1, "berlin"), (2, "oslo")].map(|(at, zone)| {
        let mut node = Node::prepare(&[], &[], "");
        let (api, own) = (node.address, peers[at]);
        node.replace_config(&format!(
            "node: {{ name: {zone}-{at}, zone: {zone} }}\ncluster: {{ listen: '{own}', join: {join} }}\n\
             api: {{ listen: '{api}', url: '{url}', allow_targets: [127.0.0.1/32] }}\n\
             defaults: {{ interval: 1s, timeout: 1s }}\ntargets: []\n"
        ));
        node.opens_reads = false;
        node.uses_terminal = true;
        node.spawn();
        node
    });
    nodes.iter().for_each(Node::wait_ready);
    let locations = format!(
        "location / {{ proxy_pass http://{}; error_page 502 = @second; }} \
         location @second {{ proxy_pass http://{}; }}",
        nodes[0].address, nodes[1].address
    );
    let nginx = Nginx::start(nodes[0].directory.path(), public, &locations)?;
    Some((nodes, url, nginx))
}

#[test]
fn the_first_week_needs_no_shell_and_survives_the_death_of_its_node() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let Some(([mut first, second, _third], url, _nginx)) = cluster() else {
        return;
    };
    let (shop, is_up) = shop(CAUSE);
    let (hook, hook_address) = Webhook::start();
    browser.set_screen(1280, 900, "light");

    first.wait_log("/sign-in?code=");
    let log = first.log();
    let link = log
        .split([' ', '"', '\n'])
        .find(|it| it.contains("/sign-in?code="));
    let link = link.expect("a link");
    browser.visit(&link[link.find("http").expect("a URL")..]);
    browser.until_text("header", "owner");

    browser.follow("#add");
    browser.fill("#address", &format!("http://{}/", shop.address));
    browser.fill("#name", "shop");
    browser.follow("#save");
    browser.until_text("main", "Nobody would be notified");

    browser.go_to("/");
    browser.follow("#add");
    browser.eval("kind.value = 'push'; kind.dispatchEvent(new Event('change', { bubbles: true }))");
    browser.fill("#every", "1d");
    browser.follow("#save");
    let heartbeat = json!(browser.text("#heartbeat code"));
    let send_heartbeat = format!("fetch({heartbeat}, {{ credentials: 'omit' }}).then(it => it.ok)");
    assert_eq!(browser.eval(&send_heartbeat), true);

    browser.go_to("/notifications");
    browser.follow("a[href$='kind=webhook']");
    browser.fill("#url", &format!("http://{hook_address}/secret-path"));
    browser.follow("#test");
    browser.until("document.querySelector('#result.up')");
    assert_eq!(hook.take().len(), 1, "the test notification");
    browser.follow("#save");

    browser.go_to("/");
    is_up.store(false, Relaxed);
    second.wait("the outage is notified", || hook.outages("shop").0 > 0);
    browser.until("document.title.includes('1 down')");
    is_up.store(true, Relaxed);
    second.wait("the recovery is notified", || hook.outages("shop").1 > 0);
    browser.until_text("#latest-changes", "503");

    browser.go_to("/maintenance");
    browser.follow("#new-window");
    browser.click("[name='announce']");
    browser.fill("#text", "We are replacing a disk.");
    // The default of the next full hour could begin during this test.
    browser.eval("start.valueAsNumber += 7200000; start.dispatchEvent(new Event('change', { bubbles: true }))");
    browser.follow("#save");
    browser.until_text("#windows", "starts in");

    browser.go_to("/page");
    browser.click("[name='target:shop']");
    browser.follow("#save");

    browser.go_to("/access");
    browser.fill("#person", "colleague");
    browser.follow("#invite");
    let invitation = browser.text("#link code");

    first.kill();
    second.wait("the node is dead", || {
        let members = roundsman(&["members", "--api", &second.url("")]);
        members.out.contains("dead")
    });
    browser.open(&format!("{url}/incidents"));
    for text in [CAUSE, "503", "webhook"] {
        browser.until(&format!(
            "document.querySelector('#past').textContent.includes('{text}')"
        ));
    }
    assert_eq!(browser.eval(&send_heartbeat), true);
    is_up.store(false, Relaxed);
    second.wait("another node notifies", || hook.outages("shop").0 > 1);
    browser.go_to("/notifications");
    assert!(
        !browser
            .eval("document.body.innerHTML")
            .to_string()
            .contains("secret-path")
    );
    browser.go_to("/incidents");
    browser.follow("#past a.note");
    let note = browser.eval("location.pathname");
    browser.fill("#text", "The pool was too small.");
    browser.follow("#save");
    browser.until_text("#past", "The pool was too small.");
    assert_eq!(
        audit(&mut browser, &url, note.as_str().expect("a path")),
        [""; 0]
    );

    // A phone's header has no room for the user's name.
    browser.set_screen(1280, 900, "light");
    browser.call("Network.clearBrowserCookies", json!({}));
    browser.open(&format!("{url}/status"));
    browser.until_text("main", "We are replacing a disk.");
    assert!(
        !browser.text("main").contains("heartbeat"),
        "only the shop is public"
    );
    browser.open(&invitation);
    browser.fill("#password", "a long password");
    browser.follow("#accept");
    browser.follow("header button");
    browser.fill("#username", "colleague");
    browser.fill("#password", "a long password");
    browser.follow("#sign-in");
    browser.until_text("header", "colleague");
    assert_eq!(browser.eval("document.querySelector('#add')"), json!(null));
    browser.open(&format!("{url}/new-target"));
    browser.until_text("main", "Only administrators can do this");

    assert_eq!(browser.script_errors(), [""; 0]);
}

/// The violations that axe-core finds on each page, and the pages that are too wide for their screen.
fn audit(browser: &mut Browser, url: &str, note: &str) -> Vec<String> {
    let Some(axe) = testkit::program("ROUNDSMAN_TEST_AXE", "axe-core") else {
        return Vec::new();
    };
    let axe = std::fs::read_to_string(axe).expect("a script");
    let pages = "/ /targets/shop /targets/heartbeat /new-target /new-targets /new-targets/import /targets/shop/edit /incidents /notifications \
        /notifications/new?kind=mail /maintenance /maintenance/new /reports?objective=99.9 /page /notices /-/changes /nodes /access /access/account /access/backup /status /sign-in";
    let mut found = Vec::new();
    for (width, scheme) in [(1280, "light"), (375, "dark")] {
        browser.set_screen(width, 900, scheme);
        for page in pages
            .split(' ')
            .chain([note, "/targets/shop/edit?conflict"])
        {
            browser.open(&format!("{url}{page}"));
            if page.ends_with("?conflict") {
                browser.eval("for (const name of ['revision', 'initial', 'name']) document.querySelector(`[name=${name}]`).value = 'old'");
                browser.follow("#save");
                browser.until_text("#conflict", "Name was changed");
            }
            browser.eval(&axe);
            let violations = browser.eval(
                "axe.run({ resultTypes: ['violations'] }).then(result => [
                    ...result.violations.map(it => `${it.id}: ${it.nodes[0].html}`),
                    ...(document.documentElement.scrollWidth > innerWidth ? ['too wide'] : []),
                ])",
            );
            let violations = violations.as_array().expect("a list").iter();
            found.extend(violations.map(|it| format!("{page} at {width} px: {it}")));
            let name = page.replace(|c: char| !c.is_alphanumeric(), "-");
            browser.screenshot(&artifacts().join(format!("week{name}-{width}.png")));
        }
    }
    found
}
