//! Tests the real binary's web UI in Chromium.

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

/// The binary with a config of its own; killed when dropped.
struct Node {
    child: Child,
    address: SocketAddr,
    directory: TempDir,
}

impl Node {
    fn start(text: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let config = directory.path().join("page.yaml");
        let address = testkit::free_address();
        std::fs::write(&config, text).expect("a config");
        let log = std::fs::File::create(directory.path().join("log")).expect("a log");
        let child = Command::new(testkit::roundsman!())
            .arg("run")
            .arg(&config)
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .args(["--listen", &address.to_string()])
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the node starts");
        let node = Self {
            child,
            address,
            directory,
        };
        let end = Instant::now() + Duration::from_secs(30);
        while std::net::TcpStream::connect(node.address).is_err() {
            assert!(Instant::now() < end, "the node does not listen");
            std::thread::sleep(Duration::from_millis(20));
        }
        node
    }

    /// Replaces the config and sends SIGHUP.
    fn reload(&self, text: &str) {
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

fn class_of(name: &str, class: &str) -> String {
    format!("document.querySelector('[data-key=\"{name}\"]')?.className === '{class}'")
}

#[test]
fn a_target_that_goes_down_is_seen_found_and_opened_without_a_reload() {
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
    let node = Node::start(&format!("{defaults}targets:\n{targets}"));
    let mut browser = Browser::start(&chromium);
    browser.appear(1400, 900, "light");
    browser.open(&format!("http://{}/", node.address));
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
    browser.until("location.pathname === '/targets/shop'");
    browser.until("document.querySelector('.why')?.textContent.startsWith('down since ')");
    browser.picture(&artifacts().join("page-target.png"));

    answers.store(true, Relaxed);
    browser.until("document.querySelector('.why.up')");
    browser.press("Escape");
    browser.until("location.pathname === '/'");
    browser.until("document.querySelectorAll('tbody tr').length > 0");
    assert_eq!(browser.complaints(), [""; 0]);
}

#[test]
fn a_new_user_gets_from_an_empty_node_to_a_published_notice() {
    let Some(chromium) = testkit::program("ROUNDSMAN_TEST_CHROMIUM", "chromium") else {
        return;
    };
    let answers = Arc::new(AtomicBool::new(true));
    let site = format!("http://{}/shop", patient(Arc::clone(&answers)));
    let node = Node::start("node: { name: night }\ntargets: []\n");
    let mut browser = Browser::start(&chromium);
    browser.appear(1100, 900, "light");
    browser.open(&format!("http://{}/", node.address));
    browser.until_text("main", "No targets yet");
    browser.follow("main a.primary");
    browser.until_text("main", "roundsman keygen > token");
    browser.picture(&artifacts().join("new-user-token.png"));

    node.reload(
        "node: { name: night }\ntargets: []\napi:\n  allow_targets: [127.0.0.1/32]\n  \
         tokens: [{ name: ann, role: admin, token: correct-horse }]\n",
    );
    browser.until("fetch('/sign-in').then(it => it.text()).then(it => it.includes('<form'))");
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

    browser.follow("header a[href='/notices']");
    browser.fill("#title", "Checkout is <b>unavailable");
    browser.fill("#text", "We are replacing a disk.");
    browser.click("input[name='service:Web shop']");
    browser.follow("main button.primary");
    browser.follow("main a[href^='/status']");
    // The public page is cached for a moment.
    browser.until("fetch('/status').then(it => it.text()).then(it => it.includes('a disk'))");
    browser.open(&format!("http://{}/status?again", node.address));
    browser.until_text("main", "Checkout is <b>unavailable");
    browser.picture(&artifacts().join("new-user-notice.png"));

    browser.open(&format!("http://{}/targets/shop", node.address));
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
