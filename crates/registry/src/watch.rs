//! Watches, independent of the backend that feeds them.

use std::pin::Pin;

use crate::{Event, Revision};

/// One message of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// What has happened, in the order of revisions; never a part of a write.
    Events(Vec<Event>),
    /// Events were lost, or may have been: read again, and watch after what the read says.
    Gap,
}

/// Events as they happen. Ends after [`Notice::Gap`]; dropping it ends it, too.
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
    /// A watch whose `source` delivers the events after revision `after`.
    pub fn new(source: impl Source + 'static, after: Revision) -> Self {
        Self {
            source: Box::new(source),
            after,
            ended: false,
        }
    }

    /// Waits for the next notice; `None` once events were lost. Dropping the future loses nothing.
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

    /// The last revision that was told; another watch may go on after it.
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
