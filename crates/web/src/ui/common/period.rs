//! The periods of maintenance windows.

use base::Wall;
use health::Definition;
use health::alerting::{Kind, Patterns, Quiet, Quieting, Silence};
use notify::MaintenanceWindow;

/// The current or next period of a window. Occurrences that touch are one period.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period<'a> {
    pub(crate) from: Wall,
    pub(crate) until: Wall,
    pub(crate) window: &'a Silence,
}

impl<'a> Period<'a> {
    /// One period for each window that has not ended.
    pub(crate) fn next(quiet: &'a Quiet, now: Wall) -> impl Iterator<Item = Self> {
        // The occurrences of a window are adjacent and sorted.
        let windows = quiet
            .windows
            .chunk_by(|a, b| a.id == b.id && a.from < b.from);
        windows.filter_map(move |occurrences| {
            let mut rest = occurrences.iter().filter(|one| one.until > now);
            let window = &**rest.next()?;
            let until = rest.fold(window.until, |until, one| match one.from <= until {
                true => until.max(one.until),
                false => until,
            });
            Some(Self {
                from: window.from,
                until,
                window,
            })
        })
    }

    pub(crate) fn covers(&self, target: &Definition) -> bool {
        let patterns = Patterns(notify::pattern_matches);
        let mut matchers = self.window.of.iter();
        matchers.all(|it| it.selects(target, Kind::Outage, patterns))
    }

    pub(crate) fn is_announced(&self) -> bool {
        matches!(self.window.kind, Quieting::Window(_))
    }

    /// The window's public text.
    pub(crate) fn text(&self) -> Option<&'a str> {
        Some(&*self.window.why).filter(|text| *text != MaintenanceWindow::NO_TEXT)
    }
}
