//! A watch that a background task feeds, for the network backends.

use std::pin::Pin;

use tokio::sync::mpsc;

use crate::watch::Source;
use crate::{Event, Notice, Revision, Watch};

/// How many notices may wait for the reader.
const WAITING: usize = 16;

/// The task's sending end of the watch.
pub(crate) struct Feed {
    notices: mpsc::Sender<Notice>,
}

struct Fed(mpsc::Receiver<Notice>);

/// Spawns `task` and returns its watch. The task ends when [`Feed`] reports that the watch was
/// dropped.
pub(crate) fn fed<T>(after: Revision, task: impl FnOnce(Feed) -> T) -> Watch
where
    T: Future<Output = ()> + Send + 'static,
{
    let (notices, taken) = mpsc::channel(WAITING);
    let closed = notices.clone();
    let task = task(Feed { notices });
    tokio::spawn(async move {
        tokio::select! {
            () = task => {}
            () = closed.closed() => {}
        }
    });
    Watch::new(Fed(taken), after)
}

impl Feed {
    /// Sends the events, if there are any. Returns `false` once the watch has been dropped.
    pub(crate) async fn events(&self, events: Vec<Event>) -> bool {
        events.is_empty() || self.notices.send(Notice::Events(events)).await.is_ok()
    }
}

impl Source for Fed {
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Notice> + Send + '_>> {
        // The task ends when it cannot resume from its last revision.
        Box::pin(async { self.0.recv().await.unwrap_or(Notice::Gap) })
    }
}
