//! Counts the targets that each sink matches, and finds the last deliveries in the journal.
//!
//! Both visit everything, so all requests share a result, and a slow one is kept for longer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use agent::handle::NodeHandle;
use base::{Duration, Wall};
use health::alerting::Matcher;
use tokio::sync::Mutex;

/// Counting stops after this.
const TIME_MAX: Duration = Duration::from_secs(1);
/// A result is kept for this multiple of the time that it took.
const KEPT_FOR: u32 = 50;

/// What is known about the targets and deliveries of each sink.
#[derive(Debug)]
pub struct Survey {
    /// Each list of matchers that is not empty, with the number of its targets.
    counts: Vec<(Box<[Matcher]>, usize)>,
    /// If not, the numbers are lower bounds.
    pub is_complete: bool,
    /// When each sink last accepted a notification about an outage, from any node.
    pub notified: BTreeMap<Arc<str>, Wall>,
    expires: Instant,
}

/// Shares a [`Survey`] between requests.
#[derive(Debug, Default)]
pub struct SurveyCache(Arc<Mutex<Option<Arc<Survey>>>>);

impl SurveyCache {
    /// A recent survey that covers `filters`.
    pub async fn get(
        &self,
        handle: &Arc<NodeHandle>,
        mut filters: Vec<Box<[Matcher]>>,
    ) -> Arc<Survey> {
        filters.retain(|it| !it.is_empty());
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
    fn take(handle: &NodeHandle, filters: Vec<Box<[Matcher]>>) -> Self {
        let started = Instant::now();
        let view = handle.view.load_full();
        let mut counts = Vec::from_iter(filters.into_iter().map(|it| (it, 0)));
        let is_complete = counts.is_empty()
            || view.rows(None).all(|row| {
                let target = row.definition();
                for (matchers, count) in &mut counts {
                    *count += usize::from(matchers.iter().all(|it| config::covers(it, &target)));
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

    /// The number of targets that `matchers` select; `None` if there are no matchers.
    pub fn count(&self, matchers: &[Matcher]) -> Option<usize> {
        let found = self.counts.iter().find(|it| *it.0 == *matchers);
        found.map(|it| it.1)
    }
}
