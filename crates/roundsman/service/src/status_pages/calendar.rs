//! The calendar days that a page shows.

use base::Wall;
use config::status_page::StatusPage;
use history::ledger::Span;
use jiff::civil::Date;

use super::dates;

/// The days, oldest first and ending today, each with its first moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Calendar(pub Vec<(Date, Wall)>);

impl Calendar {
    /// The days that `page` shows at `now`, in its time zone.
    pub fn of(page: &StatusPage, now: Wall) -> Self {
        let today = dates::local(page, now).date();
        let dates = std::iter::successors(Some(today), |it| it.yesterday().ok());
        let days = dates.take(page.days.into()).filter_map(|date| {
            let start = date.to_zoned_datetime(page.timezone.clone()).ok()?;
            Some((date, Wall(start.timestamp().as_millisecond())))
        });
        let mut days = Vec::from_iter(days);
        days.reverse();
        Self(days)
    }

    /// The position of the day that contains `at`; `None` before the first.
    pub fn position(&self, at: Wall) -> Option<usize> {
        self.0.partition_point(|it| it.1 <= at).checked_sub(1)
    }

    /// The time of each day. Today has no end.
    pub(crate) fn spans(&self) -> impl Iterator<Item = Span> {
        let starts = self.0.iter().map(|(_, start)| start.0);
        let ends = starts.clone().skip(1).chain([Span::ALWAYS.until]);
        starts.zip(ends).map(|(from, until)| Span { from, until })
    }
}
