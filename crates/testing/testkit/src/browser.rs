//! A real Chromium, headless, driven over its DevTools protocol.
//!
//! Controls one page in one browser. Calls block until the browser responds. The web UI tests use
//! it with the binary and with a router that serves fake targets.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;
use tungstenite::{Message, WebSocket};

use crate::{Process, Wait};

/// Disables Chromium's background networking, first-run pages and window.
const ARGUMENTS: [&str; 13] = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--disable-extensions",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-default-browser-check",
    "--hide-scrollbars",
    "--remote-debugging-port=0",
];

pub struct Browser {
    _process: Process,
    socket: WebSocket<TcpStream>,
    session: String,
    calls: u64,
    console_errors: Vec<String>,
    _profile: TempDir,
}

impl Browser {
    /// Starts the installed Chromium, or records a skip.
    pub fn installed() -> Option<Self> {
        crate::program("ROUNDSMAN_TEST_CHROMIUM", "chromium").map(|file| Self::start(&file))
    }

    /// Starts `chromium` with an empty page.
    pub fn start(chromium: &Path) -> Self {
        let profile = tempfile::tempdir().expect("a folder for the profile");
        let child = Command::new(chromium)
            .args(ARGUMENTS)
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn();
        let mut process = Process(child.expect("Chromium starts"));

        let mut stderr = BufReader::new(process.0.stderr.take().expect("piped"));
        let url = devtools_url(&mut stderr);
        // Chromium goes on writing; a full pipe would stop it.
        std::thread::spawn(move || std::io::copy(&mut stderr, &mut std::io::sink()));

        let host = url
            .trim_start_matches("ws://")
            .split('/')
            .next()
            .expect("a host");
        let stream = TcpStream::connect(host).expect("Chromium listens");
        stream
            .set_read_timeout(Some(Duration::from_secs(30)))
            .expect("a socket option");
        let (socket, _) = tungstenite::client(url.as_str(), stream).expect("a websocket");

        let mut browser = Self {
            _process: process,
            socket,
            session: String::new(),
            calls: 0,
            console_errors: Vec::new(),
            _profile: profile,
        };
        browser.attach();
        browser
    }

    fn attach(&mut self) {
        let page = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached = self.call(
            "Target.attachToTarget",
            json!({ "targetId": page["targetId"], "flatten": true }),
        );
        self.session = attached["sessionId"]
            .as_str()
            .expect("a session")
            .to_owned();
        for domain in [
            "Page.enable",
            "Runtime.enable",
            "Log.enable",
            "Network.enable",
        ] {
            self.call(domain, json!({}));
        }
    }

    /// Calls `method` and waits for its result.
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        let message = self.exchange(method, params);
        assert!(message["error"].is_null(), "{method}: {}", message["error"]);
        message["result"].clone()
    }

    fn exchange(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut request = json!({ "id": self.calls, "method": method, "params": params });
        if !self.session.is_empty() {
            request["sessionId"] = self.session.as_str().into();
        }
        self.socket
            .send(Message::text(request.to_string()))
            .expect("Chromium reads");
        loop {
            let Message::Text(text) = self.socket.read().expect("Chromium responds") else {
                continue;
            };
            let message: Value = serde_json::from_str(&text).expect("JSON");
            if message["id"] == self.calls {
                return message;
            }
            self.record_error(&message);
        }
    }

    fn record_error(&mut self, event: &Value) {
        let params = &event["params"];
        let is_error = match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => true,
            Some("Runtime.consoleAPICalled") => params["type"] == "error",
            Some("Log.entryAdded") => params["entry"]["level"] == "error",
            _ => false,
        };
        if is_error {
            self.console_errors.push(params.to_string());
        }
    }

    pub fn console_errors(&mut self) -> &[String] {
        self.eval("0");
        &self.console_errors
    }

    /// Like [`Self::console_errors`], without the statuses of error pages and interrupted streams,
    /// which Chromium also logs.
    pub fn script_errors(&mut self) -> Vec<&String> {
        let errors = self.console_errors().iter();
        errors
            .filter(|it| !it.contains(r#""source":"network""#))
            .collect()
    }

    /// Opens `url` and waits until it is loaded.
    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
        let here = serde_json::to_string(url).expect("text");
        self.until(&format!(
            "document.readyState === 'complete' && location.href.startsWith({here})"
        ));
    }

    pub fn eval(&mut self, script: &str) -> Value {
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let done = self.call("Runtime.evaluate", params);
        assert!(
            done["exceptionDetails"].is_null(),
            "{script}: {}",
            done["exceptionDetails"]
        );
        done["result"]["value"].clone()
    }

    /// Waits until `condition` holds in the page; at most 10 s.
    pub fn until(&mut self, condition: &str) {
        let script = format!("Promise.resolve({condition}).then(Boolean)");
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let result = Wait::secs(10).every_ms(30).poll(|| {
            // The call fails while the browser replaces the document.
            let message = self.exchange("Runtime.evaluate", params.clone());
            let holds = message["result"]["result"]["value"] == true;
            holds.then_some(()).ok_or(message)
        });
        result.unwrap_or_else(|message| panic!("not within 10 s: {condition}: {message}"));
    }

    /// Presses and releases `key`; a single character is also typed.
    pub fn press(&mut self, key: &str) {
        let mut params = json!({ "type": "keyDown", "key": key });
        match key {
            "Enter" => {
                params["text"] = "\r".into();
                params["windowsVirtualKeyCode"] = 13.into();
            }
            key if key.chars().count() == 1 => params["text"] = key.into(),
            _ => {}
        }
        self.call("Input.dispatchKeyEvent", params);
        self.call(
            "Input.dispatchKeyEvent",
            json!({ "type": "keyUp", "key": key }),
        );
    }

    /// Types `text` where the focus is.
    pub fn type_text(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Clicks the element, which must be visible and not covered. One script finds and clicks it,
    /// because a live update could move it between two calls.
    pub fn click(&mut self, selector: &str) {
        let element = format!("document.querySelector({})", json!(selector));
        self.until(&element);
        self.eval(&format!(
            "{{ const it = {element}; it.scrollIntoView({{ block: 'center' }});
            const [box] = it.getClientRects();
            const hit = document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
            if (!it.contains(hit)) throw new Error('the element is covered');
            it.focus(); it.click(); it.select?.(); }}"
        ));
    }

    /// Clicks a link or a submit button, and waits for the next page.
    pub fn follow(&mut self, selector: &str) {
        self.eval("window.isPreviousPage = true");
        self.click(selector);
        self.until("!window.isPreviousPage && document.readyState === 'complete'");
    }

    /// Follows a link of the navigation bar.
    pub fn go_to(&mut self, path: &str) {
        let tab = match path {
            "/maintenance" => "/",
            "/nodes" | "/access" | "/-/changes" => "/notifications",
            tab => tab,
        };
        self.follow(&format!("header nav a[href='{tab}']"));
        if tab != path {
            self.follow(&format!(".subpages a[href='{path}']"));
        }
    }

    /// The visible text of an element.
    pub fn text(&mut self, selector: &str) -> String {
        let text = self.eval(&format!(
            "document.querySelector({}).innerText",
            json!(selector)
        ));
        text.as_str().expect("text").to_owned()
    }

    /// Opens a link that redirects.
    pub fn visit(&mut self, link: &str) {
        self.eval("window.isPreviousPage = true");
        self.call("Page.navigate", json!({ "url": link }));
        self.until("!window.isPreviousPage && document.readyState === 'complete'");
    }

    pub fn fill(&mut self, selector: &str, text: &str) {
        self.click(selector);
        self.type_text(text);
    }

    pub fn until_text(&mut self, selector: &str, text: &str) {
        let (selector, text) = (json!(selector), json!(text));
        self.until(&format!(
            "document.querySelector({selector})?.innerText.includes({text})"
        ));
    }

    /// Sets the window size and the colour scheme.
    pub fn set_screen(&mut self, width: u32, height: u32, scheme: &str) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        self.call(
            "Emulation.setEmulatedMedia",
            json!({ "features": features }),
        );
    }

    pub fn screenshot(&mut self, file: &Path) {
        let taken = self.call("Page.captureScreenshot", json!({ "format": "png" }));
        let bytes = BASE64_STANDARD
            .decode(taken["data"].as_str().expect("text"))
            .expect("base64");
        std::fs::write(file, bytes).expect("the picture is written");
    }
}

fn devtools_url(stderr: &mut impl BufRead) -> String {
    let mut line = String::new();
    loop {
        line.clear();
        let read = stderr
            .read_line(&mut line)
            .expect("Chromium's standard error");
        assert!(read > 0, "Chromium ended before it listened");
        if let Some(url) = line.trim().strip_prefix("DevTools listening on ") {
            return url.to_owned();
        }
    }
}

/// Where pictures are kept: `ROUNDSMAN_TEST_ARTIFACTS`, or the build's folder for test files.
pub fn artifacts() -> PathBuf {
    // The test is in `target/PROFILE/deps`.
    let test = std::env::current_exe().expect("the test has a path");
    let in_target = || test.with_file_name("../../tmp");
    let folder = std::env::var_os("ROUNDSMAN_TEST_ARTIFACTS").map_or_else(in_target, PathBuf::from);
    std::fs::create_dir_all(&folder).expect("a folder for pictures");
    folder
}
