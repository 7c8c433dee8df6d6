//! The periods of maintenance windows.

use base::Wall;
use health::Definition;
use health::alerting::{Kind, Patterns, Quiet, Quieting, Silence};
use notify::MaintenanceWindow;

/// The current or next period of a window. Occurrences that touch are one period.
#[derive(Clone, Copy, Debug)]
pub struct Period<'a> {
    pub from: Wall,
    pub until: Wall,
    /// The first occurrence in the period.
    pub window: &'a Silence,
}

impl<'a> Period<'a> {
    /// One period for each window that has not ended.
    pub fn next(quiet: &'a Quiet, now: Wall) -> impl Iterator<Item = Self> {
        // The occurrences of a window are adjacent and sorted.
        let windows = quiet
            .windows
            .chunk_by(|a, b| a.id == b.id && a.from < b.from);
        windows.filter_map(move |occurrences| {
            let mut rest = occurrences.iter().filter(|one| one.until > now);
            let window = &**rest.next()?;
            let until = rest.fold(window.until, |until, one| {
                if one.from <= until {
                    until.max(one.until)
                } else {
                    until
                }
            });
            Some(Self {
                from: window.from,
                until,
                window,
            })
        })
    }

    pub fn covers(&self, target: &Definition) -> bool {
        let patterns = Patterns(notify::pattern_matches);
        let mut matchers = self.window.of.iter();
        matchers.all(|it| it.selects(target, Kind::Outage, patterns))
    }

    /// Whether status pages show the window.
    pub fn is_announced(&self) -> bool {
        matches!(self.window.kind, Quieting::Window(_))
    }

    /// The window's public text.
    pub fn text(&self) -> Option<&'a str> {
        Some(&*self.window.why).filter(|text| *text != MaintenanceWindow::NO_TEXT)
    }
}
