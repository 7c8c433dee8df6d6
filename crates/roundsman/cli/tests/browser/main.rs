//! Tests the real binary's web UI in Chromium, directly and through nginx.

mod containers;
mod first_week;
mod import;
mod list;
mod outage;
mod reports;
mod sso;
mod status_pages;
#[path = "../support/mod.rs"]
mod support;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use support::node::Node;
use testkit::Nginx;
use testkit::browser::{Browser, artifacts};
use testkit::http::{Server, empty};

/// A server that closes every connection that requests `/shop` while the returned flag is false.
fn target_server() -> (SocketAddr, Arc<AtomicBool>) {
    let is_up = Arc::new(AtomicBool::new(true));
    let state = Arc::clone(&is_up);
    let server = Server::start(move |request| {
        if state.load(Relaxed) || !request.line.starts_with("GET /shop") {
            empty(200)
        } else {
            String::new()
        }
    });
    (server.address, is_up)
}

/// How the browser reaches the node.
#[derive(Clone, Copy)]
enum Access {
    Direct,
    /// Through nginx under `/up`, with this path in `proxy_pass`. With `/`, nginx strips the prefix.
    Proxied(&'static str),
}

/// A node, and the way in which the browser reaches it.
struct Site {
    node: Node,
    /// The URL of the web UI, without the final slash.
    url: String,
    /// The path of that URL.
    prefix: &'static str,
    _nginx: Option<Nginx>,
}

impl Site {
    /// `None` if nginx is needed but not installed.
    fn start(access: Access, text: &str) -> Option<Self> {
        let mut node = Node::prepare(&[], &[], "");
        let (folder, address) = (node.directory.path(), node.address);
        let (public, prefix, nginx) = match access {
            Access::Direct => (address, "", None),
            Access::Proxied(path) => {
                // While this file exists, the proxy responds with its own login page.
                let expired = folder.join("expired");
                let location = format!(
                    "location /up/ {{ default_type text/html; \
                     if (-f {}) {{ return 200 '<h1>Log in</h1>'; }} proxy_pass http://{address}{path}; }}",
                    expired.display()
                );
                let public = testkit::free_address();
                let nginx = Nginx::start(folder, public, &location)?;
                (public, "/up", Some(nginx))
            }
        };
        let url = format!("http://{public}{prefix}");
        node.replace_config(&text.replace("$URL", &url));
        let mut command = node.command();
        command.args(["--listen", &address.to_string()]);
        node.spawn_command(command);
        node.wait_ready();
        Some(Self {
            node,
            url,
            prefix,
            _nginx: nginx,
        })
    }

    /// Replaces the config and sends SIGHUP.
    fn reload(&self, text: &str) {
        self.node.replace_config(&text.replace("$URL", &self.url));
        self.node.signal("HUP");
    }
}

fn sign_in(browser: &mut Browser, node: &Node) {
    browser.open(&node.url("/sign-in"));
    browser.fill("#token", support::client::TOKEN);
    browser.follow("#use-token");
}

fn contains(url: &str, text: &str) -> String {
    format!("fetch('{url}').then(it => it.text()).then(it => it.includes('{text}'))")
}

fn class_of(name: &str, class: &str) -> String {
    format!("document.querySelector('[data-key=\"{name}\"]')?.className === '{class}'")
}

#[test]
fn a_target_that_goes_down_is_seen_found_and_opened_without_a_reload() {
    watch_an_outage(Access::Direct);
}

#[test]
fn an_outage_is_seen_behind_nginx_and_a_login_page_is_not_live() {
    watch_an_outage(Access::Proxied(""));
}

#[test]
fn a_new_user_gets_from_an_empty_node_to_a_published_notice() {
    act_as_a_new_user(Access::Direct);
}

#[test]
fn a_new_user_does_the_same_behind_nginx() {
    act_as_a_new_user(Access::Proxied("/"));
}

fn watch_an_outage(access: Access) {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let (server, is_up) = target_server();
    let mut targets = String::new();
    for n in 0..12 {
        let group = ["web", "mail"][n % 2];
        targets += &format!(
            "  - {{ name: steady-{n}, http: \"http://{server}/{n}\", group: {group}, interval: 1s }}\n"
        );
    }
    targets += &format!("  - {{ name: shop, http: \"http://{server}/shop\", group: web }}\n");
    let defaults =
        "node: { name: night }\ndefaults: { interval: 200ms, timeout: 100ms, fall: 2, rise: 2 }\n";
    let config = format!("{defaults}api: {{ url: '$URL' }}\ntargets:\n{targets}");
    let Some(site) = Site::start(access, &config) else {
        return;
    };
    let Site { url, prefix, .. } = &site;
    browser.set_screen(1400, 900, "light");
    browser.open(&format!("{url}/"));
    browser.until("document.querySelector('#pulse').dataset.state === 'live'");
    browser.until(&class_of("shop", "up"));
    browser.until("document.querySelectorAll('tbody tr.up').length === 13");
    browser.eval("window.isTheSamePage = true");

    is_up.store(false, Relaxed);
    browser.until(&class_of("shop", "down"));
    browser.until("document.title.startsWith('(1 down)')");
    browser.until("document.querySelector('#said').textContent.startsWith('shop is down: ')");
    assert_eq!(browser.eval("window.isTheSamePage"), true);
    browser.screenshot(&artifacts().join("page-down.png"));

    browser.press("/");
    browser.type_text("shop");
    browser.until("document.querySelectorAll('tbody tr').length === 1");
    browser.press("ArrowDown");
    assert_eq!(browser.eval("document.activeElement.textContent"), "shop");
    browser.press("Enter");
    browser.until(&format!("location.pathname === '{prefix}/targets/shop'"));
    browser.until("document.querySelector('.why')?.textContent.startsWith('down since ')");
    browser.screenshot(&artifacts().join("page-target.png"));

    is_up.store(true, Relaxed);
    browser.until("document.querySelector('h1 .state.up')");
    browser.press("Escape");
    browser.until(&format!("location.pathname === '{prefix}/'"));
    browser.until("document.querySelectorAll('tbody tr').length > 0");
    assert_eq!(browser.console_errors(), [""; 0]);

    if matches!(access, Access::Proxied(_)) {
        let pulse = "document.querySelector('#pulse').dataset.state";
        browser.until(&format!("{pulse} === 'live'"));
        // The event stream stays open, so only the refresh can reveal the login page.
        let expired = site.node.path("expired");
        std::fs::write(&expired, "").expect("a file");
        browser.until(&format!("{pulse} !== 'live'"));
        std::fs::remove_file(&expired).expect("the file exists");
        browser.until(&format!("{pulse} === 'live'"));
    }
}

fn act_as_a_new_user(access: Access) {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let (server, is_up) = target_server();
    let shop = format!("http://{server}/shop");
    let config = "node: { name: night }\ntargets: []\napi:\n  url: $URL\n";
    let Some(site) = Site::start(access, config) else {
        return;
    };
    let Site { url, .. } = &site;
    browser.set_screen(1100, 900, "light");
    browser.open(&format!("{url}/"));
    browser.until_text("main", "No targets yet");
    browser.follow("#first-steps a");
    browser.until_text("main", "roundsman sign-in");
    browser.screenshot(&artifacts().join("new-user-token.png"));

    site.reload(&format!(
        "{config}  allow_targets: [127.0.0.1/32]\n  \
         tokens: [{{ name: ann, role: admin, token: correct-horse }}]\n",
    ));
    browser.until(&contains(&format!("{url}/sign-in"), "--token-file"));
    browser.fill("#token", "correct-horse");
    browser.follow("#use-token");
    assert_eq!(browser.eval("document.cookie"), "");

    // Signing in has led on to the form.
    browser.until("document.activeElement.id === 'address'");
    // The keyword is not submitted while the address is that of another kind.
    browser.fill("#keyword", "absent");
    browser.fill("#address", "db.example:5432");
    browser.until_text("#kind", "Automatic: TCP port");
    browser.until("document.querySelector('#name').placeholder === 'db.example:5432'");
    browser.until("document.querySelector('#send').checkVisibility() && document.querySelector('#keyword').disabled");
    browser.open(&format!("{url}/new-target"));
    browser.fill("#name", "shop");
    browser.fill("#address", &shop);
    browser.fill("#interval", "1m");
    browser.fill("#retry_interval", "5s");
    browser.until_text("#timing", "about 40 s; ignores failures shorter than 10 s");
    browser.fill("#retry_interval", "");
    browser.fill("#interval", "often");
    browser.click("details:has(#fall) summary");
    browser.fill("#fall", "1");
    browser.fill("#labels", "status_page=Web shop");
    browser.follow("#save");
    browser.until_text("#interval-notes .invalid", "Invalid duration");
    browser.until("document.activeElement.id === 'interval'");
    browser.screenshot(&artifacts().join("new-user-error.png"));
    // The single check of a test must not time out on a loaded machine.
    browser.fill("#interval", "1m");
    browser.fill("#timeout", "10s");
    browser.follow("#test");
    browser.until_text(".trial", "Test passed");
    browser.screenshot(&artifacts().join("new-user-test.png"));
    browser.follow("#save");
    browser.until_text("h1", "shop");

    browser.follow("#edit");
    browser.fill("#interval", "500ms");
    browser.fill("#timeout", "500ms");
    browser.follow("#save");
    browser.until("document.querySelector('h1 .state.up')");
    is_up.store(false, Relaxed);
    browser.until("document.querySelector('.why.down')");

    browser.click("#quiet > summary");
    browser.click("#silence summary");
    browser.fill("#comment", "new disk");
    browser.screenshot(&artifacts().join("new-user-outage.png"));
    browser.follow("#silence button");
    browser.until_text(".notes", "Silenced by ann until ");
    browser.screenshot(&artifacts().join("new-user-silence.png"));

    browser.follow(".bar a[href$='/incidents']");
    browser.follow("main a[href$='/notices']");
    browser.fill("#title", "Checkout is <b>unavailable");
    browser.fill("#text", "We are replacing a disk.");
    browser.click("input[name='service:Web shop']");
    browser.follow("main button.primary");
    browser.follow("main a[href*='/status']");
    // The public page is cached for a moment.
    browser.until(&contains(&format!("{url}/status"), "a disk"));
    browser.open(&format!("{url}/status?again"));
    browser.until_text("main", "Checkout is <b>unavailable");
    browser.screenshot(&artifacts().join("new-user-notice.png"));

    browser.open(&format!("{url}/targets/shop"));
    // With one ID, as on a page that stays open, the second pause is no duplicate.
    let same_id = "for (const it of document.querySelectorAll('[name=form_id]')) it.value = 'same'";
    for is_first in [true, false] {
        browser.eval(same_id);
        browser.click("#quiet > summary");
        browser.click("#pause summary");
        browser.follow("#pause button");
        browser.until_text(".why.paused", "by ann");
        if is_first {
            browser.eval(same_id);
            browser.follow("#resume");
            browser.until("!document.querySelector('.why.paused')");
        }
    }
    browser.follow("#resume");
    browser.until("document.querySelector('.why.down')");
    browser.click("#more summary");
    browser.follow("#delete");
    browser.follow("main button");
    browser.until_text("main", "No targets yet");
    browser.follow("header button");
    browser.until_text(".account", "Sign in");

    assert_eq!(browser.script_errors(), [""; 0]);
}

#[test]
fn a_background_tab_shows_an_outage_and_an_update_keeps_the_selection() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let (server, is_up) = target_server();
    let target = |name| format!("  - {{ name: {name}, http: 'http://{server}/{name}' }}\n");
    let node = Node::start(&format!(
        "defaults: {{ interval: 500ms, timeout: 500ms, fall: 2, rise: 1 }}\ntargets:\n{}",
        ["blog", "mail", "shop"].map(target).concat()
    ));
    sign_in(&mut browser, &node);
    browser.until("document.querySelectorAll('tbody tr.up').length === 3");
    let icon = "document.querySelector('link[rel=icon]').href";
    let calm = browser.eval(icon);

    browser.click("#first-steps summary");
    browser.click("[name='target:mail']");
    browser.eval("document.querySelector('[name=duration]').value = '1d'");
    browser.eval("document.addEventListener('refreshed', () => window.wasRefreshed = true)");
    is_up.store(false, Relaxed);
    browser.until("document.querySelector('tbody tr').dataset.key === 'shop' && wasRefreshed");
    let kept = "[[...document.querySelectorAll('input:checked')].map(it => it.name), ticked.textContent, \
        document.activeElement.name, document.querySelector('[name=duration]').value, \
        document.querySelector('#first-steps details').open].join()";
    assert_eq!(
        browser.eval(kept),
        "target:mail,1 selected,target:mail,1d,true"
    );
    // A row moves to the top at its first failed check, before the target is down.
    browser.until(&format!("{icon} !== {calm}"));
    browser.follow("#bulk-pause");
    browser.until_text("#done", "Paused 1 target");
    browser.until(&class_of("mail", "paused"));

    let tab = browser.call(
        "Target.createTarget",
        serde_json::json!({ "url": "about:blank" }),
    );
    browser.call("Target.activateTarget", tab);
    browser.until("document.hidden && source === null && document.title.startsWith('(1 down)')");
    is_up.store(true, Relaxed);
    browser.until(&format!(
        "document.title === 'roundsman' && {icon} === {calm}"
    ));
    assert_eq!(browser.console_errors(), [""; 0]);
}
