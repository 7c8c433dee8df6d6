//! The HTTP server of one trial. It records when it receives requests, and fails on command.

use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Instant;

use anyhow::Result;
use socket2::SockRef;
use testkit::fixtures::read_request;
use testkit::{free_address, http};

use crate::case::Failure;

#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    listener: TcpListener,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    is_failing: bool,
    requests: Vec<Instant>,
}

impl Target {
    pub(crate) fn start() -> Result<Self> {
        let address = free_address();
        let listener = TcpListener::bind(address)?;
        let state = Arc::<Mutex<State>>::default();

        let accepting = listener.try_clone()?;
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            while let Ok((stream, _)) = accepting.accept() {
                let state = Arc::clone(&shared);
                thread::spawn(move || respond(stream, &state));
            }
        });

        Ok(Self {
            address,
            listener,
            state,
        })
    }

    /// Fails all checks from now on.
    pub(crate) fn fail(&self, failure: Failure) -> Result<()> {
        match failure {
            // Unlike closing the socket, this takes effect while another thread waits in `accept`.
            Failure::Refused => SockRef::from(&self.listener).shutdown(Shutdown::Both)?,
            Failure::Status503 => lock(&self.state).is_failing = true,
        }
        Ok(())
    }

    pub(crate) fn first_request_after(&self, time: Instant) -> Option<Instant> {
        let state = lock(&self.state);
        state.requests.iter().copied().find(|&at| at > time)
    }

    pub(crate) fn count_requests(&self, period: Range<Instant>) -> usize {
        let state = lock(&self.state);
        let within = state.requests.iter().filter(|&at| period.contains(at));
        within.count()
    }
}

fn respond(mut stream: TcpStream, state: &Mutex<State>) {
    if read_request(&mut stream).is_empty() {
        return;
    }

    let mut state = lock(state);
    state.requests.push(Instant::now());
    let status = if state.is_failing { 503 } else { 200 };
    let _ = stream.write_all(http::empty(status).as_bytes());
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("the lock is not poisoned")
}
