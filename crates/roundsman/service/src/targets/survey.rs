//! Counts the targets that each sink matches, and finds the last deliveries in the journal.
//!
//! Both visit everything, so all requests share a result, and a slow one is kept for longer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use agent::handle::NodeHandle;
use base::{Duration, Wall};
use health::alerting::Sink;
use tokio::sync::Mutex;

/// Counting stops after this.
const TIME_MAX: Duration = Duration::from_secs(1);
/// A result is kept for this multiple of the time that it took.
const KEPT_FOR: u32 = 50;

/// What is known about the targets and deliveries of each sink.
#[derive(Debug)]
pub struct Survey {
    /// Each sink that has a filter, with the number of its targets.
    counts: Vec<(Sink, usize)>,
    /// If not, the numbers are lower bounds.
    pub is_complete: bool,
    /// When each sink last accepted a notification about an outage, from any node.
    pub notified: BTreeMap<Arc<str>, Wall>,
    expires: Instant,
}

#[derive(Debug, Default)]
pub struct SurveyCache(Arc<Mutex<Option<Arc<Survey>>>>);

impl SurveyCache {
    /// A recent survey that covers `filters`.
    pub async fn get(&self, handle: &Arc<NodeHandle>, mut filters: Vec<Sink>) -> Arc<Survey> {
        filters.retain(|it| it.matches_none || !it.of.is_empty());
        let mut last = Arc::clone(&self.0).lock_owned().await;
        if let Some(last) = last.as_ref().filter(|it| Instant::now() < it.expires)
            && filters.iter().all(|it| last.count(it).is_some())
        {
            return Arc::clone(last);
        }
        // The thread keeps the lock even if the client disconnects.
        let handle = Arc::clone(handle);
        let renew = move || Arc::clone(last.insert(Survey::take(&handle, filters).into()));
        let survey = tokio::task::spawn_blocking(renew).await;
        survey.expect("counting does not panic")
    }
}

impl Survey {
    fn take(handle: &NodeHandle, filters: Vec<Sink>) -> Self {
        let started = Instant::now();
        let view = handle.view_owned();
        let mut counts = Vec::from_iter(filters.into_iter().map(|it| (it, 0)));
        let is_complete = counts.is_empty()
            || view.rows(None).all(|row| {
                let target = row.definition();
                for (sink, count) in &mut counts {
                    *count += usize::from(config::is_routed_to(sink, &target));
                }
                started.elapsed() < TIME_MAX
            });
        Self {
            counts,
            is_complete,
            notified: handle.journal().last_notified(),
            expires: Instant::now() + started.elapsed() * KEPT_FOR,
        }
    }

    /// The number of targets whose alerts are routed to `sink`; `None` if it has no filter.
    pub fn count(&self, sink: &Sink) -> Option<usize> {
        let mut counts = self.counts.iter();
        let found = counts.find(|(known, _)| {
            known.name == sink.name
                && known.of == sink.of
                && known.matches_none == sink.matches_none
        });
        found.map(|(_, count)| *count)
    }
}
