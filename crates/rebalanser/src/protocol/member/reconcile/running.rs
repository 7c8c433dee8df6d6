//! Starts and stops the work on a resource, and handles its end.

use std::time::Duration;

use super::{End, Run};
use crate::protocol::member::Member;
use crate::protocol::member::failing::{FAILURES_TO_REPORT, SHORT_RUN};
use crate::protocol::record::Name;
use crate::protocol::{Defect, LogEvent, Output, Silence};

impl Member {
    pub(super) fn start(&mut self, name: &Name, token: u64) {
        let since = self.now.long;
        self.work.started_tokens.insert(name.clone(), token);
        self.work
            .runs
            .insert(name.clone(), Run::Running { token, since });
        self.unmark_if_healthy(name, since);
        self.begin_serving(name, token);

        // Renewals are not announced while the member is idle, so announce the lease before the work starts.
        self.outputs
            .push_back(Output::Until(self.sequencer.lease_end()));
        self.outputs.push_back(Output::Start {
            resource: name.clone(),
            token,
        });
    }

    pub(super) fn stop(&mut self, name: &Name, token: u64) {
        let since = self.now.long;
        let by = since + self.config.stop_timeout();
        self.work
            .runs
            .insert(name.clone(), Run::Stopping { token, since });
        self.work.timers.insert((by, name.clone()));

        self.outputs.push_back(Output::Stop {
            resource: name.clone(),
            token,
            by,
        });

        if self.config.defect == Some(Defect::ReleasesEarly) {
            self.work.runs.remove(name);
            self.work.dirty.insert(name.clone());
        }
    }

    /// Abandons work that has exceeded its stop timeout, and returns whether it did.
    pub(super) fn abandon_if_overdue(&mut self, name: &Name, token: u64, since: Duration) -> bool {
        let took = self.now.long.saturating_sub(since);
        if took < self.config.stop_timeout() {
            return false;
        }

        match self.config.silence {
            // Abandon the work. The next owner's larger token lets the resource reject it.
            Silence::Fence => {}
            Silence::Exit => {
                self.outputs.push_back(Output::Exit);
                return false;
            }
            // Keep the lock for as long as the work runs, and look again after a TTL.
            Silence::Wait => {
                self.mark_hanging(name);
                self.log(LogEvent::Overdue(name.clone(), took));
                let again = self.now.long + self.config.ttl;
                self.work.timers.insert((again, name.clone()));
                return false;
            }
        }

        self.work.runs.remove(name);
        self.log(LogEvent::Overdue(name.clone(), took));
        self.outputs.push_back(Output::Abandoned {
            resource: name.clone(),
            token,
        });
        true
    }

    /// Stops work that has noticed by itself that its lease expired.
    pub(in crate::protocol::member) fn stop_expired_work(&mut self, name: &Name, token: u64) {
        if let Some(Run::Running { token: current, .. }) = self.work.runs.get(name)
            && *current == token
        {
            self.stop(name, token);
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
                self.handle_unexpected_end(name, self.now.long.saturating_sub(since), end);
                if self.config.defect == Some(Defect::EndedStaysEnded) {
                    return;
                }
            }
            Some(Run::Stopping { token: current, .. }) if current == token => {
                self.work.unexpected_ends.remove(name);
            }
            _ => return,
        }

        // The next `reconcile` releases the lock or restarts the work.
        self.work.runs.remove(name);
        self.work.dirty.insert(name.clone());
    }

    /// Handles work that ended after running for `ran`, without being asked to stop.
    fn handle_unexpected_end(&mut self, name: &Name, ran: Duration, end: End) {
        // Back off before the restart. Each restart needs a write, so work that keeps ending
        // immediately would flood the registry.
        let ended = self.work.unexpected_ends.entry(name.clone()).or_default();
        if ran >= SHORT_RUN {
            *ended = 0;
        }
        let backoff = Duration::from_millis(100 << (*ended).min(7));
        *ended += 1;
        let times = *ended;
        self.work.hold_back(name, self.now.long + backoff);

        if times >= FAILURES_TO_REPORT {
            self.log(LogEvent::Ended(name.clone(), times, backoff));
        }

        match end {
            End::Failed => self.count_failure(name, ran),
            End::Unreported if ran < SHORT_RUN => self.count_failure(name, ran),
            End::Unreported | End::Completed => self.clear_failures(name),
        }
    }
}
