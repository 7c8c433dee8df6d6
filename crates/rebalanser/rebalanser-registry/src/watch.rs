//! Watches, independent of the backend that feeds them.

use std::pin::Pin;

use crate::{Event, Revision};

/// One message of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Events in revision order. The events of one write are never split across notices.
    Events(Vec<Event>),
    /// Events may have been lost. Read the keys again, and start a new watch after the revision of
    /// that read.
    Gap,
}

/// A stream of changes. It ends after [`Notice::Gap`], or when it is dropped.
pub struct Watch {
    source: Box<dyn Source>,
    after: Revision,
    ended: bool,
}

/// Supplies the notices of a [`Watch`]. A [`Registry`](crate::Registry) implements it for its watches.
///
/// It must deliver every matching event in the order of revisions, never split one write's events across notices,
/// and resume by itself after a lost connection. When it cannot, it returns [`Notice::Gap`] and is not called again.
pub trait Source: Send {
    /// Waits for the next notice. Must be cancel safe: dropping the future loses no event.
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Notice> + Send + '_>>;
}

impl Watch {
    /// Creates a watch whose `source` delivers the events after revision `after`.
    pub fn new(source: impl Source + 'static, after: Revision) -> Self {
        Self {
            source: Box::new(source),
            after,
            ended: false,
        }
    }

    /// Waits for the next notice. Returns `None` after a [`Notice::Gap`]. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Notice> {
        if self.ended {
            return None;
        }
        let notice = self.source.next().await;
        match &notice {
            Notice::Events(events) => {
                self.after = events.last().map_or(self.after, Event::revision);
            }
            Notice::Gap => self.ended = true,
        }
        Some(notice)
    }

    /// Returns the last delivered revision, after which another watch can resume.
    pub const fn after(&self) -> Revision {
        self.after
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch")
            .field("after", &self.after)
            .finish_non_exhaustive()
    }
}
