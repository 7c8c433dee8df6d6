//! Starts and stops the work on a resource, and handles its end.

use std::time::Duration;

use super::{End, Run};
use crate::protocol::member::Member;
use crate::protocol::member::failing::{FAILURES_TO_REPORT, SHORT_RUN};
use crate::protocol::record::Name;
use crate::protocol::{Defect, LogEvent, Output, Silence};

/// The delay before work that has ended by itself is restarted. It doubles with each short run in a
/// row, up to `RESTART_DELAY_DOUBLINGS` times.
const RESTART_DELAY: Duration = Duration::from_millis(100);
const RESTART_DELAY_DOUBLINGS: u32 = 7;
/// From this many unexpected ends in a row on, each is logged, whether the work failed or
/// completed.
const ENDS_TO_LOG: u32 = FAILURES_TO_REPORT;

impl Member {
    /// Tells the application to start the work on a resource with this fencing token.
    pub(super) fn start(&mut self, name: &Name, token: u64) {
        let now = self.now.long;
        self.work.started_tokens.insert(name.clone(), token);
        self.work
            .runs
            .insert(name.clone(), Run::Running { token, since: now });

        // If the resource has a `Failing` record from earlier runs here, set the timer that deletes
        // the record once this run has lasted long enough.
        self.clear_failing_record_once_healthy(name, now);
        self.begin_serving(name, token);

        // Tell the application when the lease ends. An idle member does not announce that.
        self.outputs
            .push_back(Output::Until(self.sequencer.lease_end()));
        self.outputs.push_back(Output::Start {
            resource: name.clone(),
            token,
        });
    }

    /// Asks the application to stop the work on a resource, and sets a timer for the stop timeout.
    /// The lock stays held until the work has ended or is abandoned.
    pub(super) fn stop(&mut self, name: &Name, token: u64) {
        let since = self.now.long;
        let by = since + self.config.stop_timeout();
        self.work
            .runs
            .insert(name.clone(), Run::Stopping { token, since });
        self.work.reconcile_at(by, name);

        self.outputs.push_back(Output::Stop {
            resource: name.clone(),
            token,
            by,
        });

        if self.config.has_test_defect(Defect::ReleasesEarly) {
            self.work.runs.remove(name);
            self.work.dirty.insert(name.clone());
        }
    }

    /// Deals with work that was asked to stop at `since`, if its stop timeout has passed. Depending
    /// on the silence policy, abandons the work, exits the process or keeps waiting.
    ///
    /// Returns whether the work was abandoned, so that its lock may be released.
    pub(super) fn enforce_stop_timeout(
        &mut self,
        name: &Name,
        token: u64,
        since: Duration,
    ) -> bool {
        let stopping_for = self.now.long.saturating_sub(since);
        if stopping_for < self.config.stop_timeout() {
            return false;
        }

        match self.config.silence {
            // Abandon the work below. The resource can refuse its requests, because the next owner
            // has a larger fencing token.
            Silence::Fence => {}
            // End the work by ending the process.
            Silence::Exit => {
                self.outputs.push_back(Output::Exit);
                return false;
            }
            // Keep the lock for as long as the work runs, and look again after a TTL.
            Silence::Wait => {
                self.count_as_unserved(name);
                self.log(LogEvent::Overdue(name.clone(), stopping_for));
                let again = self.now.long + self.config.ttl;
                self.work.reconcile_at(again, name);
                return false;
            }
        }

        self.work.runs.remove(name);
        self.log(LogEvent::Overdue(name.clone(), stopping_for));
        self.outputs.push_back(Output::Abandoned {
            resource: name.clone(),
            token,
        });
        true
    }

    /// Stops work that has noticed by itself that its lease expired.
    pub(in crate::protocol::member) fn stop_expired_work(&mut self, name: &Name, token: u64) {
        if let Some(Run::Running { token: current, .. } | Run::Retrying { token: current }) =
            self.work.runs.get(name)
            && *current == token
        {
            self.stop(name, token);
            self.work.dirty.insert(name.clone());
        }
    }

    /// Like [`Self::handle_work_ended`], but keeps the resource for what the work has left behind.
    pub(in crate::protocol::member) fn handle_retry(
        &mut self,
        name: &Name,
        token: u64,
        has_failed: bool,
    ) {
        if let Some(Run::Running {
            token: current,
            since,
        }) = self.work.runs.get(name).copied()
            && current == token
        {
            let end = if has_failed {
                End::Failed
            } else {
                End::Completed
            };
            self.handle_unexpected_end(name, self.now.long.saturating_sub(since), end);
            self.work.runs.insert(name.clone(), Run::Retrying { token });
            self.work.dirty.insert(name.clone());
        }
    }

    /// Records that work has ended. A report with another token is about an earlier run, and is ignored.
    pub(in crate::protocol::member) fn handle_work_ended(
        &mut self,
        name: &Name,
        token: u64,
        end: End,
    ) {
        match self.work.runs.get(name).copied() {
            Some(Run::Running {
                token: current,
                since,
            }) if current == token => {
                let ran = self.now.long.saturating_sub(since);
                self.handle_unexpected_end(name, ran, end);
                if self.config.has_test_defect(Defect::EndedStaysEnded) {
                    return;
                }
            }
            Some(Run::Retrying { token: current }) if current == token => {}
            Some(Run::Stopping { token: current, .. }) if current == token => {
                // The work has ended on request, which breaks a series of unexpected ends.
                self.work.unexpected_ends.remove(name);
            }
            _ => return,
        }

        // The next `reconcile` releases the lock or restarts the work.
        self.work.runs.remove(name);
        self.work.dirty.insert(name.clone());
    }

    /// Handles work that ended after running for `ran`, without being asked to stop. Delays its
    /// restart, and counts the run as a failure or a success.
    fn handle_unexpected_end(&mut self, name: &Name, ran: Duration, end: End) {
        if end == End::Interrupted {
            return;
        }
        let was_short = ran < SHORT_RUN;
        let earlier_ends = if was_short {
            self.work.unexpected_ends(name)
        } else {
            // A long run breaks the series of unexpected ends.
            0
        };
        self.count_end_and_delay_restart(name, earlier_ends);

        if end == End::Failed || end == End::Unreported && was_short {
            self.count_failure(name, ran);
        } else {
            self.clear_failures(name);
        }
    }

    /// Counts an unexpected end of the work, and delays the restart by a time that doubles with
    /// each end in a row. Every restart needs a write, so quick restarts would flood the registry.
    fn count_end_and_delay_restart(&mut self, name: &Name, earlier_ends: u32) {
        let ends_in_a_row = earlier_ends + 1;
        self.work
            .unexpected_ends
            .insert(name.clone(), ends_in_a_row);

        let backoff = RESTART_DELAY * (1 << earlier_ends.min(RESTART_DELAY_DOUBLINGS));
        self.work.hold_back(name, self.now.long + backoff);
        if ends_in_a_row >= ENDS_TO_LOG {
            self.log(LogEvent::Ended(name.clone(), ends_in_a_row, backoff));
        }
    }
}
