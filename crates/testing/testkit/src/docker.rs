//! A mock Docker daemon that replays the responses in `recorded/`.
//!
//! They come from real engines; CONTRIBUTING.md says how to record them again. Each container has its
//! own clock, which continues from the time of its recording.
#![expect(clippy::unwrap_used, reason = "test support")]

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixtures::{read_request, response, serve};

/// The folders of the recorded engines.
pub const ENGINES: [&str; 2] = ["docker", "podman"];

pub struct Recording {
    pub status: u16,
    /// The value of its `Date` header.
    pub date: SystemTime,
    /// The value of its `Api-Version` header, or empty.
    pub version: String,
    pub body: String,
}

impl Recording {
    /// Reads `recorded/ENGINE/NAME.http`.
    pub fn of(engine: &str, name: &str) -> Self {
        let path = format!(
            "{}/recorded/{engine}/{name}.http",
            env!("CARGO_MANIFEST_DIR")
        );
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let text = text.replace("\r\n", "\n");
        let (head, body) = text.split_once("\n\n").unwrap();
        let header = |name| crate::fixtures::header(head, name);
        Self {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            date: httpdate::parse_http_date(header("Date")).unwrap(),
            version: header("Api-Version").to_owned(),
            body: body.to_owned(),
        }
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }
}

#[derive(Clone)]
pub struct Container {
    /// Its item in the list.
    pub summary: Value,
    /// Its description.
    pub details: Value,
    /// The daemon's time at `set_at`.
    date: SystemTime,
    set_at: Instant,
}

impl Container {
    pub fn recorded(engine: &str, name: &str) -> Self {
        let recording = Recording::of(engine, name);
        let details = recording.json();
        let list = Recording::of(engine, "list").json();
        let listed = list.as_array().unwrap();

        // Some containers were removed before the list was recorded.
        let summary = listed.iter().find(|item| item["Id"] == details["Id"]);
        let summary = summary.cloned().unwrap_or_else(|| {
            let mut summary = Self::recorded(engine, "running").summary;
            summary["Id"] = details["Id"].clone();
            summary["State"] = details["State"]["Status"].clone();
            summary
        });

        Self {
            summary,
            details,
            date: recording.date,
            set_at: Instant::now(),
        }
    }

    /// A running container that was started with `--rm` an hour ago.
    pub fn temporary(engine: &str) -> Self {
        Self::recorded(engine, "temporary").later(3_600)
    }

    /// The daemon's time, `seconds` ago.
    pub fn ago(&self, seconds: u64) -> Value {
        let time = self.date - Duration::from_secs(seconds);
        Timestamp::try_from(time)
            .expect("a recent time")
            .to_string()
            .into()
    }

    /// The same container, created and started `seconds` ago.
    #[must_use]
    pub fn aged(mut self, seconds: u64) -> Self {
        self.details["Created"] = self.ago(seconds);
        self.details["State"]["StartedAt"] = self.ago(seconds);
        self
    }

    /// The same container `seconds` later.
    #[must_use]
    pub fn later(mut self, seconds: u64) -> Self {
        self.date += Duration::from_secs(seconds);
        self
    }

    /// The same container at this machine's time.
    #[must_use]
    pub fn today(mut self) -> Self {
        self.date = SystemTime::now();
        self
    }

    #[must_use]
    pub fn labelled(mut self, name: &str, value: &str) -> Self {
        self.summary["Labels"][name] = value.into();
        self
    }

    /// The container with another ID, which starts with `digits`.
    #[must_use]
    pub fn with_id(mut self, digits: &str) -> Self {
        let id = Value::from(format!("{digits:0<64}"));
        self.summary["Id"] = id.clone();
        self.details["Id"] = id;
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Serving,
    /// It accepts connections, and never responds.
    Frozen,
    /// A proxy responds with this status and an HTML page.
    Proxy(u16),
}

struct State {
    engine: &'static str,
    version: String,
    mode: Mode,
    containers: BTreeMap<String, Container>,
    /// The events of all containers, oldest first.
    events: Vec<Value>,
    /// Whether other events have filled the daemon's buffer, so that one may be missing without a restart.
    is_busy: bool,
    requests: Vec<String>,
}

/// A daemon on a Unix socket and on a TCP port.
pub struct Daemon {
    state: Arc<Mutex<State>>,
    directory: TempDir,
    port: SocketAddr,
}

impl Daemon {
    /// A daemon of one of the [`ENGINES`], without containers.
    pub fn start(engine: &'static str) -> Self {
        let state = Arc::new(Mutex::new(State {
            engine,
            version: Recording::of(engine, "ping").version,
            mode: Mode::Serving,
            containers: BTreeMap::new(),
            events: Vec::new(),
            is_busy: true,
            requests: Vec::new(),
        }));

        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join("docker.sock")).unwrap();
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                thread::spawn(move || respond(&state, stream));
            }
        });

        let shared = Arc::clone(&state);
        let port = serve(move |stream| respond(&shared, stream));
        Self {
            state,
            directory,
            port,
        }
    }

    pub fn socket(&self) -> String {
        let path: PathBuf = self.directory.path().join("docker.sock");
        path.display().to_string()
    }

    /// The address of the TCP port, as a URL.
    pub fn url(&self) -> String {
        format!("tcp://{}", self.port)
    }

    /// Adds or replaces the container `name`, whose clock starts now.
    pub fn set(&self, name: &str, mut container: Container) {
        container.summary["Names"] = json!([format!("/{name}")]);
        container.details["Name"] = format!("/{name}").into();
        container.set_at = Instant::now();
        self.state
            .lock()
            .unwrap()
            .containers
            .insert(name.to_owned(), container);
    }

    pub fn remove(&self, name: &str) {
        self.state.lock().unwrap().containers.remove(name);
    }

    /// Removes a container with the events that were recorded as `events-ENDING`.
    pub fn remove_after(&self, name: &str, ending: &str) {
        self.add_events(name, ending);
        self.remove(name);
    }

    /// Gives a container the events that were recorded as `events-ENDING`. They happen at its current
    /// time, and it has had half a minute to react to any signal.
    pub fn add_events(&self, name: &str, ending: &str) {
        let mut state = self.state.lock().unwrap();
        let container = state.containers[name].clone();
        let now = container.date + container.set_at.elapsed();
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap();

        // The start of the run that ends is long past.
        let recording = Recording::of(state.engine, &format!("events-{ending}"));
        let events = recording.body.lines();
        let events = events.map(|line| serde_json::from_str::<Value>(line).unwrap());
        let is_start = |event: &Value| event["Action"] == "init" || event["Action"] == "start";
        for mut event in events.skip_while(is_start) {
            let age = if event["Action"] == "kill" { 30 } else { 0 };
            event["time"] = (now.as_secs() - age).into();
            event["Actor"]["ID"] = container.details["Id"].clone();
            event["Actor"]["Attributes"]["name"] = name.into();
            state.events.push(event);
        }
    }

    /// Drops the events with this action, as a daemon does with its oldest.
    pub fn forget_events(&self, action: &str) {
        let mut state = self.state.lock().unwrap();
        state.events.retain(|event| event["Action"] != action);
    }

    /// Drops all events, as a restart of Docker does.
    pub fn restart(&self) {
        let mut state = self.state.lock().unwrap();
        state.events.clear();
        state.is_busy = false;
    }

    pub fn set_mode(&self, mode: Mode) {
        self.state.lock().unwrap().mode = mode;
    }

    /// Replaces the daemon by one that accepts only this API version.
    pub fn set_version(&self, version: &str) {
        version.clone_into(&mut self.state.lock().unwrap().version);
    }

    /// The method and path of each request so far.
    pub fn requests(&self) -> Vec<String> {
        self.state.lock().unwrap().requests.clone()
    }
}

fn respond(state: &Mutex<State>, mut stream: impl Read + Write) {
    let request = read_request(&mut stream);
    let Some((line, _)) = request.split_once(" HTTP/") else {
        return;
    };
    let mut state = state.lock().unwrap();
    state.requests.push(line.to_owned());
    let text = match state.mode {
        Mode::Serving => state.response(line),
        Mode::Proxy(status) => response(status, "", "<html>proxy</html>"),
        Mode::Frozen => {
            drop(state);
            let _ = stream.read(&mut [0]);
            return;
        }
    };
    drop(state);
    let _ = stream.write_all(text.as_bytes());
}

impl State {
    /// The header by which Podman identifies itself.
    fn signature(&self) -> &'static str {
        match self.engine {
            "podman" => "Libpod-Api-Version: 5.4.2\r\n",
            _ => "",
        }
    }

    /// The events of all containers in the requested time. A filter selects more than its name, too.
    fn events(&self, query: &str) -> String {
        let parameter = |name: &str| query.split('&').find_map(|it| it.strip_prefix(name));
        let time = |name| parameter(name).unwrap().parse::<u64>().unwrap();
        if self.engine == "podman" && parameter("stream=") != Some("false") {
            return response(500, "", "the real response would not end");
        }
        if self.is_busy && parameter("filters=").is_none() {
            let other = json!({ "Type": "container", "Action": "exec_die" });
            return response(200, self.signature(), &format!("{other}\n").repeat(256));
        }

        let period = time("since=")..=time("until=");
        let is_selected = |event: &&Value| period.contains(&event["time"].as_u64().unwrap());
        let events = self.events.iter().filter(is_selected);
        let lines = String::from_iter(events.map(|event| format!("{event}\n")));
        response(200, self.signature(), &lines)
    }

    fn response(&self, line: &str) -> String {
        let replay = |engine, name| {
            let recording = Recording::of(engine, name);
            response(recording.status, "", &recording.body)
        };

        if line == "GET /_ping" {
            return response(200, &format!("Api-Version: {}\r\n", self.version), "OK");
        }
        if let Some(query) = line.strip_prefix(&format!("GET /v{}/events?", self.version)) {
            return self.events(query);
        }
        let Some(path) = line.strip_prefix(&format!("GET /v{}/containers/", self.version)) else {
            return replay("docker", "old-version");
        };

        if path.starts_with("json") {
            let is_listed =
                |it: &&Container| path.contains("all=1") || it.summary["State"] == "running";
            let listed = self.containers.values().filter(is_listed);
            let listed = Value::from_iter(listed.map(|it| it.summary.clone()));
            return response(200, "", &listed.to_string());
        }

        let name = path.strip_suffix("/json").unwrap();
        // A name takes precedence over the start of an ID.
        let has_id = |it: &&Container| it.details["Id"].as_str().unwrap().starts_with(name);
        let found = match self.containers.get(name) {
            Some(named) => vec![named],
            None => self.containers.values().filter(has_id).collect(),
        };
        match found[..] {
            [] => replay(self.engine, "missing"),
            [container] => {
                let date = httpdate::fmt_http_date(container.date + container.set_at.elapsed());
                response(
                    200,
                    &format!("Date: {date}\r\n{}", self.signature()),
                    &container.details.to_string(),
                )
            }
            _ => replay("docker", "ambiguous"),
        }
    }
}
