//! Many HTTP servers in one process: each has an address of its own and logs every request.
//!
//! One socket listens on all addresses, and each address's response can be changed at any time. The
//! request log is the only evidence of when a target was checked.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use testkit::http::{Server, response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The address of the first target on loopback.
pub(crate) const FIRST: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Up,
    Status503,
    /// Accepts the request and never responds.
    Silent,
    Reset,
}

/// All servers; they end with the process.
#[derive(Clone)]
pub(crate) struct Targets {
    first: Ipv4Addr,
    pub(crate) port: u16,
    state: Arc<Mutex<BTreeMap<usize, Target>>>,
}

#[derive(Default)]
struct Target {
    mode: Mode,
    requests: Vec<(Instant, char)>,
}

impl Targets {
    pub(crate) fn start() -> Self {
        Self::start_at(FIRST)
    }

    /// Servers from the address `first` on, in this thread's network.
    pub(crate) fn start_at(first: Ipv4Addr) -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().expect("a runtime");
        let listener = runtime.block_on(async {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
            socket.listen(4_096)
        });
        let listener = listener.expect("a free port");
        let targets = Self {
            first,
            port: listener.local_addr().expect("it is bound").port(),
            state: Arc::default(),
        };
        let server = targets.clone();
        std::thread::spawn(move || {
            raise_priority();
            runtime.block_on(server.accept(listener));
        });
        targets
    }

    pub(crate) fn address(&self, nth: usize) -> SocketAddr {
        let offset = u32::try_from(nth).expect("few targets");
        (
            Ipv4Addr::from_bits(self.first.to_bits() + offset),
            self.port,
        )
            .into()
    }

    pub(crate) fn url(&self, nth: usize) -> String {
        format!("http://{}/health", self.address(nth))
    }

    /// A config with these defaults, and `count` targets named `t0`, `t1` and so on.
    pub(crate) fn config(&self, count: usize, defaults: &str) -> String {
        let target = |nth| format!("  - {{ name: t{nth}, http: '{}' }}\n", self.url(nth));
        let list: String = (0..count).map(target).collect();
        format!("defaults: {{ {defaults} }}\ntargets:\n{list}")
    }

    pub(crate) fn set(&self, nth: usize, mode: Mode) {
        self.lock().entry(nth).or_default().mode = mode;
    }

    /// When a target received each request, and the node's number from its `X-By: nN` header.
    pub(crate) fn requests(&self, nth: usize) -> Vec<(Instant, char)> {
        self.lock().entry(nth).or_default().requests.clone()
    }

    pub(crate) fn is_checked_since(&self, nth: usize, from: Instant) -> bool {
        self.requests(nth).last().is_some_and(|(at, _)| *at >= from)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, Target>> {
        self.state.lock().expect("no panic")
    }

    async fn accept(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(tokio::spawn(self.clone().respond(stream))),
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    }

    async fn respond(self, mut stream: TcpStream) -> Option<()> {
        let SocketAddr::V4(local) = stream.local_addr().ok()? else {
            return None;
        };
        let nth = local.ip().to_bits().checked_sub(self.first.to_bits())?;
        let mut buffer = [0; 2_048];
        let length = stream.read(&mut buffer).await.ok().filter(|it| *it > 0)?;
        let response = match self.record(nth as usize, &buffer[..length]) {
            Mode::Up => response(200, "text/plain", "ok"),
            Mode::Status503 => response(503, "text/plain", "down"),
            Mode::Silent => {
                tokio::time::sleep(Duration::from_secs(10)).await;
                return None;
            }
            Mode::Reset => {
                return socket2::SockRef::from(&stream)
                    .set_linger(Some(Duration::ZERO))
                    .ok();
            }
        };
        stream.write_all(response.as_bytes()).await.ok()
    }

    fn record(&self, nth: usize, request: &[u8]) -> Mode {
        let text = String::from_utf8_lossy(request).to_ascii_lowercase();
        let node = text
            .split_once("x-by: n")
            .and_then(|it| it.1.chars().next());
        let mut state = self.lock();
        let target = state.entry(nth).or_default();
        target.requests.push((Instant::now(), node.unwrap_or('?')));
        target.mode
    }
}

/// A server that responds with 503 and `cause` while the returned flag is false.
pub(crate) fn shop(cause: &'static str) -> (Server, Arc<AtomicBool>) {
    let is_up = Arc::new(AtomicBool::new(true));
    let state = Arc::clone(&is_up);
    let server = Server::start(move |_| {
        if state.load(Relaxed) {
            response(200, "text/plain", "ok")
        } else {
            response(503, "text/plain", cause)
        }
    });
    (server, is_up)
}

/// Lets this thread run before all others, if the user may raise priorities. The server stands for
/// other machines, and its targets would really time out if it had to wait for a busy one.
pub(crate) fn raise_priority() {
    let thread = rustix::thread::gettid();
    // A nice value only counts within the process's scheduling group. The real-time class has no
    // such limit, but some containers refuse it.
    let _ = rustix::process::setpriority_process(Some(thread), -15);
    let id = thread.as_raw_nonzero().to_string();
    let _ = Command::new("chrt")
        .args(["--fifo", "--pid", "1", &id])
        .output();
}
