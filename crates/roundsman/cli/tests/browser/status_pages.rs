//! A protected status page in Chromium: its form, its history, a link, and frames in other sites.

use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::http::{Server, response};
use testkit::{Nginx, free_address};

use crate::sign_in;
use crate::support::node::Node;

/// A site that shows `url` in a frame.
fn embedding(url: &str) -> String {
    let page =
        format!("<link rel=icon href=data:,><iframe src='{url}' width=900 height=600></iframe>");
    let server = Server::start(move |_| response(200, "text/html", &page));
    format!("http://{}", server.address)
}

/// Whether the site's frame holds `url`, as opposed to the browser's error page.
fn is_framed(browser: &mut Browser, site: &str, url: &str) -> bool {
    browser.open(site);
    let tree = browser.call("Page.getFrameTree", json!({}));
    tree["frameTree"]["childFrames"][0]["frame"]["url"] == url
}

/// Creates the page and a notice with the forms of the web UI.
fn publish(browser: &mut Browser, node: &Node, embed: &str) {
    sign_in(browser, node);
    browser.open(&node.url("/page"));
    browser.follow("#new-page");
    browser.click("details.optional:has(#embed) > summary");
    for (field, text) in [
        ("#name", "acme"),
        ("#title", "Acme status"),
        ("#match", "customer: acme"),
        ("#password", "open sesame"),
        ("#embed", embed),
    ] {
        browser.fill(field, text);
    }
    browser.eval("document.querySelector('#days').value = '90'");
    browser.follow("#save");
    browser.until_text("#public-address", "/status/acme");
    browser.screenshot(&artifacts().join("status-pages-settings.png"));
    browser.follow("#new-notice");
    browser.fill("#title", "Slow checkout");
    browser.fill("#text", &format!("Read [the details]({embed}/details)."));
    browser.screenshot(&artifacts().join("status-pages-notice.png"));
    browser.follow("main button.primary");
    browser.call("Network.clearBrowserCookies", json!({}));
}

#[test]
fn a_visitor_enters_the_password_and_only_listed_sites_embed_the_page() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let slow = Server::start(|_| {
        std::thread::sleep(std::time::Duration::from_millis(20));
        response(200, "text/plain", "")
    });
    let node = Node::start(&format!(
        "targets: [{{ name: shop, http: 'http://{}', interval: 500ms, timeout: 500ms, fall: 50, \
         warn: {{ latency: 1ms }}, labels: {{ customer: acme }} }}]",
        slow.address
    ));
    // The proxy publishes nothing but the page, below a path that the node does not know.
    let proxy = free_address();
    let location = format!(
        "location /x/status/acme {{ proxy_pass {}; }}",
        node.url("/status/acme")
    );
    let Some(_nginx) = Nginx::start(node.directory.path(), proxy, &location) else {
        return;
    };
    let url = format!("http://{proxy}/x/status/acme");
    let (allowed, other) = (embedding(&url), embedding(&url));
    browser.set_screen(1200, 900, "light");
    publish(&mut browser, &node, &allowed);
    assert!(!node.text("/status").contains("Slow checkout"));
    node.wait_shows("/v1/targets/shop/badge.svg", "degraded");

    browser.open(&url);
    let shown = browser.eval("document.body.innerText.split(/\\s+/).join(' ').trim()");
    assert_eq!(shown, "Password Show status");
    browser.fill("#password", "wrong");
    browser.follow("button");
    browser.until_text("#password-notes", "The password is wrong");
    browser.screenshot(&artifacts().join("status-pages-password.png"));
    browser.fill("#password", "open sesame");
    browser.follow("button");
    browser.open(&url);
    browser.until_text(".why", "Degraded performance");
    browser.until_text("main", "90 days ago");
    browser.screenshot(&artifacts().join("status-pages-page.png"));
    let days = browser.eval("document.querySelector('.days').children.length");
    assert_eq!(days, 90);
    browser.until("getComputedStyle(document.querySelector('.services li')).display === 'grid'");
    browser.until("refresh().then(() => document.querySelector('.state.warning'))");
    let cookies = browser.call("Network.getCookies", json!({}));
    assert_eq!(cookies["cookies"][0]["path"], "/x/status/acme");
    assert_eq!(browser.eval("document.cookie"), "");
    browser.follow(".incident .text a");
    assert_eq!(browser.eval("location.href"), format!("{allowed}/details"));

    assert!(is_framed(&mut browser, &allowed, &url));
    assert!(!is_framed(&mut browser, &other, &url));
    let (default, ui) = (node.url("/status"), node.url("/"));
    let site = embedding(&default);
    assert!(!is_framed(&mut browser, &site, &default));
    let ui_site = embedding(&ui);
    let settings = json!({ "embed": [site, ui_site] }).to_string();
    assert_eq!(node.send("PUT", "/v1/status-page", &settings).status, 201);
    node.wait("the default page is embedded", || {
        is_framed(&mut browser, &site, &default)
    });
    assert!(!is_framed(&mut browser, &ui_site, &ui));
}
