//! Warns the sinks once when a start closes reads that were open, although neither `api.read` nor the Access
//! page says so. A scraper that is refused cannot raise its own alerts any more.
//!
//! The state is a record of the store file, so a backup has it too. A store without that record comes from a
//! release whose reads were open by default.

use base::{Duration, Time};
use health::alerting::{Fault, FaultDelivery};
use health::{Key, Record, Write};

use super::Driver;

/// How long the warning stays open after its delivery. A pager hides an incident that has ended, and
/// Alertmanager may not pass it on.
const OPEN_FOR: Duration = Duration::from_hours(1);
/// The warning ends after this time even if a sink has not received it, for example because of a silence.
const OPEN_MAX: Duration = Duration::from_hours(7 * 24);

const ADVICE: &str = "scrapers and API clients now need a token with the role read, and Prometheus' \
    alerts on this node's metrics cannot fire without one; create it on the Access page, because a token in \
    a config file disables the generated token and the owner's password";

/// The content of the record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    Open,
    /// Reads are closed, and the warning has not ended.
    Warning,
    #[default]
    Closed,
}

impl State {
    const fn encode(self) -> &'static [u8] {
        match self {
            Self::Open => b"open",
            Self::Warning => b"warning",
            Self::Closed => b"closed",
        }
    }

    /// The state in which the previous process has left `records`.
    fn of(records: &[Record]) -> Self {
        let Some(record) = records.iter().find(|it| it.key == Key::Reads) else {
            // A new store may already have the tag of a reset.
            let is_new = records.iter().all(|it| it.key == Key::Reset);
            return if is_new { Self::Closed } else { Self::Open };
        };
        let mut known = [Self::Open, Self::Warning].into_iter();
        known
            .find(|it| it.encode() == record.value)
            .unwrap_or_default()
    }
}

/// The progress of the warning.
#[derive(Debug, Default)]
pub(super) struct ClosedReads {
    state: State,
    /// Whether this start has closed reads, and has not logged that yet.
    must_log: bool,
    first_reported_at: Option<Time>,
    /// Since when nothing has been left to deliver.
    delivered_at: Option<Time>,
}

impl Driver {
    /// Compares this start with the previous run. Call this before the node's first write, so that no store of
    /// this release lacks the record. The setting of the Access page is unknown yet, and may cancel the warning.
    pub(super) fn restore_closed_reads(&mut self, records: &[Record]) {
        let previous = State::of(records);
        let state = if !self.handle.are_reads_closed() {
            State::Open
        } else if previous == State::Closed || self.handle.settings().sets_read() {
            State::Closed
        } else {
            State::Warning
        };
        self.closed_reads.must_log = previous == State::Open;
        self.store_reads(state);
    }

    /// Updates the record, and reports the fault while the warning lasts. The node must be ready.
    pub(super) fn report_closed_reads(&mut self) {
        let is_by_default = self.handle.are_reads_set_to_closed().is_none();
        let is_warning = self.closed_reads.state == State::Warning;
        let state = if !self.handle.are_reads_closed() {
            State::Open
        } else if is_warning && is_by_default && !self.has_warned() {
            State::Warning
        } else {
            State::Closed
        };
        if state != self.closed_reads.state {
            self.store_reads(state);
        }
        if state != State::Warning {
            return self.report_fault(Fault::ReadsClosed, &[]);
        }

        if std::mem::take(&mut self.closed_reads.must_log) {
            tracing::warn!(event = "reads_closed", "{ADVICE}");
        }
        if self.job_tokens.is_known {
            let mut parts = vec![ADVICE.to_owned()];
            parts.extend(self.job_tokens.warning.clone());
            self.report_fault(Fault::ReadsClosed, &parts);
        }
    }

    /// Whether the warning has served its purpose.
    fn has_warned(&mut self) -> bool {
        let now = self.handle.clock().now();
        let is_delivered = match self.node.fault_delivery(Fault::ReadsClosed) {
            FaultDelivery::Peer => return true,
            // An older member ignores the warning if it is a sink's sender. It must also find the warning after
            // its own upgrade, or it would raise another.
            FaultDelivery::Own => crate::upgrade::awaited_member(self.node.view()).is_none(),
            FaultDelivery::Pending => false,
        };

        let progress = &mut self.closed_reads;
        let first_reported_at = *progress.first_reported_at.get_or_insert(now);
        progress.delivered_at = is_delivered.then(|| progress.delivered_at.unwrap_or(now));
        progress
            .delivered_at
            .is_some_and(|at| now.since(at) >= OPEN_FOR)
            || now.since(first_reported_at) >= OPEN_MAX
    }

    fn store_reads(&mut self, state: State) {
        self.closed_reads.state = state;
        // The node numbers the batches, so this write joins its latest one.
        let write = Write::Set(Key::Reads, state.encode().to_vec());
        self.disk.write(self.last_batch, vec![write]);
    }
}
