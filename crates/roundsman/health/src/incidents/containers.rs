//! Decides the warnings about a container that has crashed and was restarted, or that is gone.

use base::Wall;
use model::between;
use model::container::{CRASH_WINDOW, Report};

use crate::alerts::Warning;

/// A container's warnings after a check. `stored` has the target's warnings so far.
pub(super) fn warnings(report: Option<&Report>, stored: &[Warning], now: Wall) -> Vec<Warning> {
    let Some(report) = report else {
        return Vec::new();
    };

    let crash = crash_warning(report, stored, now);
    let absence = report.watch.is_gone().then(|| {
        // Reuse the stored warning, so that the time of its start stays the same.
        let earlier = stored
            .iter()
            .find(|warning| matches!(warning, Warning::Gone(_)));
        earlier.cloned().unwrap_or(Warning::Gone(now))
    });
    crash.into_iter().chain(absence).collect()
}

/// Crashes in quick succession share one warning, and so cause one message.
fn crash_warning(report: &Report, stored: &[Warning], now: Wall) -> Option<Warning> {
    let recent_warning = stored.iter().find(|warning| match warning {
        Warning::Crashed { last, .. } => between(*last, now) < CRASH_WINDOW,
        _ => false,
    });
    let Some(cause) = report.crash else {
        return recent_warning.cloned();
    };

    Some(Warning::Crashed {
        first: recent_warning.map_or(now, |warning| warning.incident().began),
        last: now,
        cause,
    })
}
