//! SIGHUP, SIGTERM and SIGINT, from the first moment of the process on.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::SyncSender;

use base::Duration;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::RunError;
use crate::driver::Message;

/// How soon a message is tried again that found the driver's queue full.
const AGAIN: Duration = Duration::from_millis(50);

/// Signals that come before anybody can act on them: kept, instead of ending the process.
///
/// Made first of all in `main`, where it is not known yet whether this process becomes a node.
#[derive(Clone, Debug, Default)]
pub struct EarlySignals {
    /// This process is no node: signals do what they do to any program.
    is_ordinary: Arc<AtomicBool>,
    hangup: Arc<AtomicBool>,
    end: Arc<AtomicBool>,
}

impl EarlySignals {
    /// Keeps signals from now on. On a machine that refuses, they end the process as always.
    #[must_use]
    pub fn keep() -> Self {
        let early = Self::default();
        let kept = [
            (SIGHUP, &early.hangup),
            (SIGTERM, &early.end),
            (SIGINT, &early.end),
        ];
        for (signal, came) in kept {
            let _ = flag::register(signal, Arc::clone(came));
            let _ = flag::register_conditional_default(signal, Arc::clone(&early.is_ordinary));
        }
        early
    }

    /// This process is no node: whatever came meanwhile takes effect, and so does what comes.
    pub fn let_go(&self) {
        self.is_ordinary.store(true, Relaxed);
        for (signal, came) in [(SIGHUP, &self.hangup), (SIGTERM, &self.end)] {
            if came.load(Relaxed) {
                let _ = signal_hook::low_level::emulate_default_handler(signal);
            }
        }
    }
}

/// The signals that a node listens to.
pub(super) struct Signals {
    /// What had come before this listened.
    has_hung_up: bool,
    has_ended: bool,
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(super) fn listen(early: &EarlySignals) -> Result<Self, RunError> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| RunError::Machine(format!("can't listen for signals: {error}")))
        };
        let (hangup, terminate, interrupt) = (
            listen(SignalKind::hangup())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::interrupt())?,
        );
        Ok(Self {
            // Read last, so that none falls between the two.
            has_hung_up: early.hangup.load(Relaxed),
            has_ended: early.end.load(Relaxed),
            hangup,
            terminate,
            interrupt,
        })
    }

    /// Returns at SIGTERM or SIGINT; SIGHUP reloads.
    pub(super) async fn wait_for_end(&mut self, queue: &SyncSender<Message>) {
        if std::mem::take(&mut self.has_ended) {
            return;
        }
        let mut reloads = std::mem::take(&mut self.has_hung_up);
        loop {
            // A reload that was asked for is not dropped when the queue is full for a moment.
            reloads = reloads && queue.try_send(Message::Reload).is_err();
            tokio::select! {
                _ = self.hangup.recv() => reloads = true,
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                () = tokio::time::sleep(AGAIN), if reloads => {}
            }
        }
    }
}
