//! Handles SIGHUP, SIGTERM and SIGINT from the start of the process.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::SyncSender;

use agent::driver::Message;
use base::Duration;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::RunError;

/// The retry interval while the driver's queue is full.
const RETRY: Duration = Duration::from_millis(50);

/// Records signals that arrive before the node can handle them, so that they do not kill the
/// process.
///
/// `main` creates this first, before it knows whether the subcommand runs a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct EarlySignals {
    /// The process is not a node, so signals have their default effect.
    is_ordinary: Arc<AtomicBool>,
    hangup: Arc<AtomicBool>,
    end: Arc<AtomicBool>,
}

impl EarlySignals {
    /// Starts recording signals. If registration fails, they keep their default effect.
    #[must_use]
    pub(crate) fn keep() -> Self {
        let early = Self::default();
        let kept = [
            (SIGHUP, &early.hangup),
            (SIGTERM, &early.end),
            (SIGINT, &early.end),
        ];
        for (signal, received) in kept {
            let _ = flag::register(signal, Arc::clone(received));
            let _ = flag::register_conditional_default(signal, Arc::clone(&early.is_ordinary));
        }
        early
    }

    /// Restores the default effect of signals, including those already recorded.
    pub(crate) fn let_go(&self) {
        self.is_ordinary.store(true, Relaxed);
        for (signal, received) in [(SIGHUP, &self.hangup), (SIGTERM, &self.end)] {
            if received.load(Relaxed) {
                let _ = signal_hook::low_level::emulate_default_handler(signal);
            }
        }
    }
}

pub(super) struct Signals {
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
                .map_err(|error| RunError::Machine(format!("cannot listen for signals: {error}")))
        };
        Ok(Self {
            hangup: listen(SignalKind::hangup())?,
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            // Read these after the listeners exist, so that no signal is missed.
            has_hung_up: early.hangup.load(Relaxed),
            has_ended: early.end.load(Relaxed),
        })
    }

    /// Returns at SIGTERM or SIGINT; SIGHUP reloads.
    pub(super) async fn wait_for_end(&mut self, queue: &SyncSender<Message>) {
        if std::mem::take(&mut self.has_ended) {
            return;
        }
        let mut reloads = std::mem::take(&mut self.has_hung_up);
        loop {
            // Retry a reload while the queue is full.
            reloads = reloads && queue.try_send(Message::Reload).is_err();
            tokio::select! {
                _ = self.hangup.recv() => reloads = true,
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                () = tokio::time::sleep(RETRY), if reloads => {}
            }
        }
    }
}
