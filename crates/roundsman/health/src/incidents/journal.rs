//! The journal: a replicated record of what happened during each incident, from which readers assemble the list.
//!
//! The node that observes a fact writes it as an immutable [`Entry`], so entries never conflict and a takeover
//! needs no handover. Start reading at [`Journal::incidents`]. See `docs/internals/journal.md`.

mod entry;
pub(crate) mod event_log;
mod expiry;
mod incident;
mod paths;
mod reader;
mod retention;
mod salvage;
mod sighting;
mod sightings;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

pub use entry::{Acknowledgement, Entry, Fact, Notification, Observation, RecordId};
pub(crate) use event_log::{EventLog, SavedEvents};
pub use incident::{Ending, Incident};
pub use model::alerting::IncidentKind;
pub use reader::{Cursor, Journal, Selection};
pub use retention::{BYTES_MAX, RECORDS_PER_TARGET};
pub use salvage::Salvage;
pub(crate) use sighting::{Cause, Topic};
pub use sightings::GAPS_MAX;
pub(crate) use sightings::Observed;
pub(crate) use writer::JournalWriter;
