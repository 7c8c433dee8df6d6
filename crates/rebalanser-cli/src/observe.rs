//! The health, readiness and metrics of `run`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rebalanser::Member;

use crate::monitor::{Check, Metrics, Source};

/// What the supervisors of commands count.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    starts: AtomicU64,
    kills: AtomicU64,
    invalid_lines: AtomicU64,
}

impl Counters {
    pub(crate) fn started(&self) {
        self.starts.fetch_add(1, Relaxed);
    }

    pub(crate) fn killed(&self) {
        self.kills.fetch_add(1, Relaxed);
    }

    pub(crate) fn invalid_line(&self) {
        self.invalid_lines.fetch_add(1, Relaxed);
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Observer {
    pub(crate) counters: Arc<Counters>,
}

impl Observer {
    pub(crate) fn watch(&self, _: &Member) {}
    pub(crate) fn unwatch(&self) {}
}

impl Source for Observer {
    fn health(&self) -> Check {
        Ok("starting".into())
    }
    fn readiness(&self) -> Check {
        Err("starting".into())
    }
    fn metrics(&self, _: &mut Metrics) {}
}
