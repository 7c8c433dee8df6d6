//! Turns the alerts that a search has found into a sink's queue of messages, slice by slice.
//!
//! The *sorting* is the second half of an evaluation. It makes four passes over the alerts, because
//! each [`Pass`] needs a conclusion about all alerts from the one before. A turn visits one slice
//! of each pass that it reaches, so fewer alerts than one slice are sorted in a single turn.
//!
//! No message starts meanwhile, because the queue is empty. An alert whose subject or record
//! changes between two slices is listed in [`Delivery::outdated`], which keeps it from being sent.
//! A change that affects all alerts calls [`Delivery::discard_sorting`].
//! Start reading at [`Alerts::sort_slice`].

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time, Wall};

use super::batching::{Batches, fill_queue};
use super::delivery::{Alert, Delivery};
use super::due::Due;
use super::waiting::Survey;
use super::warnings::WarningCategory;
use super::{Alerts, Sink};

/// The progress of a sorting. The alerts that the current pass has kept are in [`Due::alerts`].
#[derive(Debug)]
pub(super) struct Sorting {
    pass: Pass,
    unvisited: std::vec::IntoIter<Alert>,
}

/// A pass over the due alerts, with what it has found so far.
#[derive(Debug)]
enum Pass {
    /// Drops the alerts that must not be sent.
    Select(Selection),
    /// Lets new outages join groups, and finds how long each category of warnings waits.
    Group(BTreeMap<WarningCategory, Duration>),
    /// Drops the warnings of these categories, and finds whether outages and recoveries wait.
    Survey(BTreeSet<WarningCategory>, Survey),
    /// Puts each alert that need not wait into a message.
    Batch(Batches),
}

/// The state of [`Pass::Select`].
#[derive(Debug)]
pub(super) struct Selection {
    /// A silence has changed during the search, so it may suppress alerts that were found earlier.
    pub(super) must_match_silences: bool,
    /// The next value of [`Delivery::unsent_recoveries`].
    pub(super) unsent_recoveries: BTreeMap<u64, usize>,
}

/// What every step of one turn's sorting needs.
pub(super) struct SortingTurn<'a> {
    pub(super) sink: &'a Sink,
    pub(super) delivery: &'a mut Delivery,
    pub(super) due: &'a mut Due,
    pub(super) now: Time,
    pub(super) wall: Wall,
    pub(super) is_any_target_failing: &'a dyn Fn() -> bool,
}

impl Sorting {
    /// Starts to sort the alerts that a finished search has left in `due`.
    pub(super) fn start(delivery: &mut Delivery, due: &mut Due) -> Self {
        delivery.retries.unmark_all();
        due.groups.note_recoveries_in_flight(delivery);

        let selection = Selection {
            must_match_silences: due.have_silences_changed,
            unsent_recoveries: BTreeMap::new(),
        };
        Self::of_pass(Pass::Select(selection), due)
    }

    /// Starts a pass over the alerts that the previous one has kept.
    fn of_pass(pass: Pass, due: &mut Due) -> Self {
        let unvisited = std::mem::take(&mut due.alerts).into_iter();
        Self { pass, unvisited }
    }
}

impl Alerts {
    /// Does one turn's share of the sorting. Returns what remains to be done, or `None` once the
    /// sink's queue is filled.
    pub(super) fn sort_slice(
        &mut self,
        mut sorting: Sorting,
        turn: &mut SortingTurn<'_>,
    ) -> Option<Sorting> {
        // Finish in one turn after a discarded sorting, or a stream of inputs could discard them all.
        let must_finish = std::mem::take(&mut turn.delivery.was_sorting_discarded);
        let slice_size = if must_finish {
            usize::MAX
        } else {
            self.slice_size
        };

        loop {
            let slice = Vec::from_iter(sorting.unvisited.by_ref().take(slice_size));
            self.rest.note_step(slice.len(), turn.now);

            self.visit(&mut sorting.pass, slice, turn);
            if sorting.unvisited.len() > 0 {
                return Some(sorting);
            }

            let next_pass = self.conclude(sorting.pass, turn)?;
            sorting = Sorting::of_pass(next_pass, turn.due);
        }
    }

    /// Applies `pass` to one slice of the alerts, and keeps those that the next pass needs.
    fn visit(&mut self, pass: &mut Pass, mut slice: Vec<Alert>, turn: &mut SortingTurn<'_>) {
        #[cfg(test)]
        {
            self.sorted += slice.len();
        }

        match pass {
            Pass::Select(selection) => self.select_alerts_to_send(selection, &mut slice, turn),
            Pass::Group(warning_waits) => {
                self.join_groups(&mut slice, turn);
                self.shorten_warning_waits(turn.delivery, &slice, warning_waits);
            }
            Pass::Survey(waiting_warnings, survey) => {
                self.drop_waiting_warnings(turn.delivery, &mut slice, waiting_warnings);
                self.add_to_survey(survey, &slice, turn);
            }
            Pass::Batch(batches) => return self.add_to_batches(batches, slice, turn),
        }
        turn.due.alerts.append(&mut slice);
    }

    /// Acts on the findings of a `pass` that has visited all alerts. Returns the next pass, if any.
    fn conclude(&mut self, pass: Pass, turn: &mut SortingTurn<'_>) -> Option<Pass> {
        match pass {
            Pass::Select(selection) => {
                self.finish_selection(selection, turn);

                let groups = &mut turn.due.groups;
                groups.begin_arranging(turn.sink, turn.delivery, &self.subjects, turn.wall);
                Some(Pass::Group(BTreeMap::new()))
            }
            Pass::Group(warning_waits) => {
                self.finish_groups(turn);

                let waiting_warnings =
                    self.waiting_warnings(turn.sink, turn.delivery, &warning_waits, turn.now);
                let survey = Survey::new(&turn.due.alerts);
                Some(Pass::Survey(waiting_warnings, survey))
            }
            Pass::Survey(_, survey) => {
                let waiting = self.decide_waiting(survey, turn);
                Some(Pass::Batch(Batches::new(waiting, turn.now, turn.wall)))
            }
            Pass::Batch(batches) => {
                fill_queue(turn.delivery, batches);
                None
            }
        }
    }

    /// Puts related outages into one group, so that a pager rings once for them. Takes the alerts
    /// that may wait for more changes of their group out of `slice`.
    fn join_groups(&self, slice: &mut Vec<Alert>, turn: &mut SortingTurn<'_>) {
        let groups = &mut turn.due.groups;
        groups.join_and_take_changes(turn.sink, turn.delivery, &self.subjects, slice, turn.wall);
    }

    /// Puts back the alerts whose group has finished waiting, and notes in [`Delivery::rechecks`]
    /// which groups to check again.
    fn finish_groups(&mut self, turn: &mut SortingTurn<'_>) {
        let groups = std::mem::take(&mut turn.due.groups);
        let next_evaluation_at =
            groups.finish_arranging(turn.delivery, &mut turn.due.alerts, turn.wall);
        if let Some(at) = next_evaluation_at {
            self.evaluate_at_wall(turn.now, turn.wall, at);
        }

        // Another evaluation must store the times of the rechecks.
        self.needs_evaluation |= !turn.delivery.rechecks.is_empty();
    }
}
