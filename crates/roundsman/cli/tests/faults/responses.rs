//! Measures the target server, so that a report distinguishes a slow server from a false alarm.
//!
//! Empty connections wait in the same queues as the nodes' requests, but are not logged as checks.

use std::io::{self, Read};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

use testkit::Background;

use crate::support::targets::{Targets, raise_priority};

/// The pause between two connections.
const EVERY: Duration = Duration::from_millis(100);
/// A connection that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Measures in the background, and stops when it is dropped.
pub(crate) struct ResponseMeter(Background<Measurements>);

#[derive(Default)]
struct Measurements {
    /// The longest response time, and how long after the start it began.
    slowest: (Duration, Duration),
    failures: usize,
}

impl ResponseMeter {
    pub(crate) fn start(targets: &Targets) -> Self {
        let (address, zero, priority) = (targets.address(0), Instant::now(), Once::new());
        let measure = move |all: &Mutex<Measurements>| {
            priority.call_once(raise_priority);
            let from = Instant::now();
            let has_failed = connect(address).is_err();
            let sample = (from.elapsed(), from - zero);
            let mut all = all.lock().expect("no panic");
            all.slowest = all.slowest.max(sample);
            all.failures += usize::from(has_failed);
        };
        Self(Background::repeat(EVERY, measure))
    }

    pub(crate) fn summary(&self) -> String {
        let all = self.0.state();
        format!(
            "the target server's slowest response took {} ms, at {:.1} s; {} connections failed",
            all.slowest.0.as_millis(),
            all.slowest.1.as_secs_f64(),
            all.failures
        )
    }
}

/// Sends nothing, and waits until the server closes the connection.
fn connect(address: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_end(&mut Vec::new()).map(drop)
}
