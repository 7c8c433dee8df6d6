//! Warns of pauses without an expiry that are a week old, and so may have been forgotten.

use std::sync::Arc;

use base::Wall;

use crate::alerts::{Incident, Kind, Subject, after};
use crate::targets::{Pause, Pauses, Row};
use crate::timing::PAUSE_TOO_LONG;

/// The pauses that were older than [`PAUSE_TOO_LONG`] at the last refresh.
#[derive(Debug, Default)]
pub(crate) struct LongPauses(Vec<Arc<Pause>>);

impl LongPauses {
    /// Updates the list of overly long pauses, and returns whether it has changed.
    pub(crate) fn refresh(&mut self, pauses: &Pauses, wall: Wall) -> bool {
        let all = pauses.iter().map(|(_, pause)| pause);
        let old = all.filter(|pause| is_too_long(pause, wall));
        let has_changed = !old.clone().eq(&self.0);
        if has_changed {
            self.0 = old.cloned().collect();
        }
        has_changed
    }
}

fn is_too_long(pause: &Pause, wall: Wall) -> bool {
    pause.until.is_none() && after(pause.since, PAUSE_TOO_LONG) <= wall
}

/// Warns of the target's oldest long pause, if any. The detail says who paused it, and why.
pub(crate) fn add_long_pause(subject: &mut Subject, pauses: &Pauses, row: &Row, wall: Wall) {
    let oldest = pauses
        .of(row)
        .map(|(_, pause)| pause)
        .filter(|pause| is_too_long(pause, wall))
        .min_by_key(|pause| pause.since);
    let Some(pause) = oldest else {
        return;
    };

    let incident = Incident::warning(Kind::LongPause, pause.since);
    subject.incidents = subject
        .incidents
        .iter()
        .cloned()
        .chain([incident])
        .collect();

    let parts: Vec<&str> = [&*pause.by, &*pause.comment]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect();
    let text = parts.join(": ");
    subject.detail = (!text.is_empty()).then(|| text.into());
}
