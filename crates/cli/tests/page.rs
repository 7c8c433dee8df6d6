//! Tests the real binary's web UI in Chromium, directly and through nginx.

#[path = "page/devtools.rs"]
mod devtools;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use devtools::{Browser, artifacts};
use tempfile::TempDir;
use testkit::Nginx;

/// A server that can be switched to close every connection that requests `/shop`.
fn patient(answers: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 1_024];
            let read = stream.read(&mut request).unwrap_or(0);
            if answers.load(Relaxed) || !request[..read].starts_with(b"GET /shop") {
                let _unread = stream.write_all(
                    b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
                );
            }
        }
    });
    address
}

/// How the browser reaches the node.
#[derive(Clone, Copy)]
enum Access {
    Direct,
    /// Through nginx under `/up`, with this path in `proxy_pass`. With `/`, nginx strips the prefix.
    Proxied(&'static str),
}

/// The binary with a config of its own; killed when dropped.
struct Node {
    child: Child,
    /// The URL of the web UI, without the final slash.
    url: String,
    /// The path of that URL.
    prefix: &'static str,
    _nginx: Option<Nginx>,
    directory: TempDir,
}

impl Node {
    /// `None` if nginx is needed but not installed.
    fn start(access: Access, text: &str) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a directory");
        let (folder, address) = (directory.path(), testkit::free_address());
        let (front, prefix, nginx) = match access {
            Access::Direct => (address, "", None),
            Access::Proxied(path) => {
                // While this file exists, the proxy responds with its own login page.
                let expired = folder.join("expired");
                let location = format!(
                    "location /up/ {{ default_type text/html; \
                     if (-f {}) {{ return 200 '<h1>Log in</h1>'; }} proxy_pass http://{address}{path}; }}",
                    expired.display()
                );
                let front = testkit::free_address();
                (front, "/up", Some(Nginx::start(folder, front, &location)?))
            }
        };
        let (url, config) = (format!("http://{front}{prefix}"), folder.join("page.yaml"));
        std::fs::write(&config, text.replace("$URL", &url)).expect("a config");
        let log = std::fs::File::create(folder.join("log")).expect("a log");
        let child = Command::new(testkit::roundsman!())
            .arg("run")
            .arg(&config)
            .arg("--data-dir")
            .arg(folder.join("data"))
            .args(["--listen", &address.to_string()])
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the node starts");
        let node = Self {
            child,
            url,
            prefix,
            _nginx: nginx,
            directory,
        };
        let end = Instant::now() + Duration::from_secs(30);
        while std::net::TcpStream::connect(address).is_err() {
            assert!(Instant::now() < end, "the node does not listen");
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(node)
    }

    /// Replaces the config and sends SIGHUP.
    fn reload(&self, text: &str) {
        let text = text.replace("$URL", &self.url);
        std::fs::write(self.directory.path().join("page.yaml"), text).expect("a config");
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::HUP).expect("a signal");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _reaped = self.child.wait();
    }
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
    let Some(chromium) = testkit::program("ROUNDSMAN_TEST_CHROMIUM", "chromium") else {
        return;
    };
    let answers = Arc::new(AtomicBool::new(true));
    let server = patient(Arc::clone(&answers));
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
    let Some(node) = Node::start(access, &config) else {
        return;
    };
    let Node { url, prefix, .. } = &node;
    let mut browser = Browser::start(&chromium);
    browser.appear(1400, 900, "light");
    browser.open(&format!("{url}/"));
    browser.until("document.querySelector('#pulse').dataset.state === 'live'");
    browser.until(&class_of("shop", "up"));
    browser.until("document.querySelectorAll('tbody tr.up').length === 13");
    browser.eval("window.isTheSamePage = true");

    answers.store(false, Relaxed);
    browser.until(&class_of("shop", "down"));
    browser.until("document.title.startsWith('(1 down)')");
    browser.until("document.querySelector('#said').textContent.startsWith('shop is down: ')");
    assert_eq!(browser.eval("window.isTheSamePage"), true);
    browser.picture(&artifacts().join("page-down.png"));

    browser.press("/");
    browser.type_text("shop");
    browser.until("document.querySelectorAll('tbody tr').length === 1");
    browser.press("ArrowDown");
    assert_eq!(browser.eval("document.activeElement.textContent"), "shop");
    browser.press("Enter");
    browser.until(&format!("location.pathname === '{prefix}/targets/shop'"));
    browser.until("document.querySelector('.why')?.textContent.startsWith('down since ')");
    browser.picture(&artifacts().join("page-target.png"));

    answers.store(true, Relaxed);
    browser.until("document.querySelector('.why.up')");
    browser.press("Escape");
    browser.until(&format!("location.pathname === '{prefix}/'"));
    browser.until("document.querySelectorAll('tbody tr').length > 0");
    assert_eq!(browser.complaints(), [""; 0]);

    if matches!(access, Access::Proxied(_)) {
        let pulse = "document.querySelector('#pulse').dataset.state";
        browser.until(&format!("{pulse} === 'live'"));
        // The event stream stays open, so only the refresh can reveal the login page.
        let expired = node.directory.path().join("expired");
        std::fs::write(&expired, "").expect("a file");
        browser.until(&format!("{pulse} !== 'live'"));
        std::fs::remove_file(&expired).expect("the file exists");
        browser.until(&format!("{pulse} === 'live'"));
    }
}

fn act_as_a_new_user(access: Access) {
    let Some(chromium) = testkit::program("ROUNDSMAN_TEST_CHROMIUM", "chromium") else {
        return;
    };
    let answers = Arc::new(AtomicBool::new(true));
    let site = format!("http://{}/shop", patient(Arc::clone(&answers)));
    let config = "node: { name: night }\ntargets: []\napi:\n  url: $URL\n";
    let Some(node) = Node::start(access, config) else {
        return;
    };
    let Node { url, .. } = &node;
    let mut browser = Browser::start(&chromium);
    browser.appear(1100, 900, "light");
    browser.open(&format!("{url}/"));
    browser.until_text("main", "No targets yet");
    browser.follow("main a.primary");
    browser.until_text("main", "roundsman keygen > token");
    browser.picture(&artifacts().join("new-user-token.png"));

    node.reload(&format!(
        "{config}  allow_targets: [127.0.0.1/32]\n  \
         tokens: [{{ name: ann, role: admin, token: correct-horse }}]\n",
    ));
    browser.until(&contains(&format!("{url}/sign-in"), "<form"));
    browser.follow("main a");
    browser.fill("#token", "correct-horse");
    browser.follow("main button");
    assert_eq!(browser.eval("document.cookie"), "");

    browser.follow("main a.primary");
    browser.fill("#name", "shop");
    browser.fill("#address", &site);
    browser.fill("#interval", "often");
    browser.fill("#fall", "1");
    browser.fill("#public", "Web shop");
    browser.follow("#save");
    browser.until_text("#interval-notes .invalid", "Invalid duration");
    browser.until("document.activeElement.id === 'interval'");
    browser.picture(&artifacts().join("new-user-error.png"));
    // The single check of a test must not time out on a loaded machine.
    browser.fill("#interval", "1m");
    browser.fill("#timeout", "10s");
    browser.follow("#test");
    browser.until_text(".trial", "Test passed");
    browser.picture(&artifacts().join("new-user-test.png"));
    browser.follow("#save");
    browser.until_text("h1", "shop");

    browser.follow("#edit");
    browser.fill("#interval", "500ms");
    browser.fill("#timeout", "500ms");
    browser.follow("#save");
    browser.until("document.querySelector('.why.up')");
    answers.store(false, Relaxed);
    browser.until("document.querySelector('.why.down')");

    browser.click("#silence summary");
    browser.fill("#comment", "new disk");
    browser.picture(&artifacts().join("new-user-outage.png"));
    browser.follow("#silence button");
    browser.until_text(".notes", "Silenced by ann until ");
    browser.picture(&artifacts().join("new-user-silence.png"));

    browser.follow("header a[href$='/notices']");
    browser.fill("#title", "Checkout is <b>unavailable");
    browser.fill("#text", "We are replacing a disk.");
    browser.click("input[name='service:Web shop']");
    browser.follow("main button.primary");
    browser.follow("main a[href*='/status']");
    // The public page is cached for a moment.
    browser.until(&contains(&format!("{url}/status"), "a disk"));
    browser.open(&format!("{url}/status?again"));
    browser.until_text("main", "Checkout is <b>unavailable");
    browser.picture(&artifacts().join("new-user-notice.png"));

    browser.open(&format!("{url}/targets/shop"));
    browser.click("#pause summary");
    browser.follow("#pause button");
    browser.until_text(".why.paused", "by ann");
    browser.follow("#resume");
    browser.until("document.querySelector('.why.down')");
    browser.follow("#delete");
    browser.follow("main button");
    browser.until_text("main", "No targets yet");
    browser.follow("header button");
    browser.until_text("header nav", "Sign in");

    // Chromium also logs the status of error pages and interrupted streams.
    let errors = browser.complaints().iter();
    let errors = errors.filter(|it| !it.contains(r#""source":"network""#));
    assert_eq!(Vec::from_iter(errors), [""; 0]);
}
