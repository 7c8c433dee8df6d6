//! What this node needs to deliver a notification, and how its own deliveries went.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base::Wall;
use health::Private;
use health::alerting::Answer;
use net::{Guard, lock};
use notify::Origin;

use super::NodeHandle;

/// The attempts of this process, by sink. Unlike the journal, they include tests, warnings and the
/// calls to dead man's switches.
#[derive(Debug, Default)]
pub struct Deliveries(Mutex<BTreeMap<Arc<str>, Attempts>>);

#[derive(Clone, Debug, Default)]
pub struct Attempts {
    pub delivered: Option<Wall>,
    /// The time of the first failure after that, and the latest error.
    pub failure: Option<(Wall, Private)>,
}

impl Deliveries {
    pub(crate) fn record(&self, sink: &Arc<str>, now: Wall, error: Option<&Arc<str>>) {
        let mut all = lock(&self.0);
        let attempts = all.entry(Arc::clone(sink)).or_default();
        let since = attempts.failure.take().map_or(now, |it| it.0);
        match error {
            Some(error) => attempts.failure = Some((since, Arc::clone(error).into())),
            None => attempts.delivered = Some(now),
        }
    }

    pub fn of(&self, sink: &str) -> Attempts {
        lock(&self.0).get(sink).cloned().unwrap_or_default()
    }

    pub(crate) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        lock(&self.0).retain(|sink, _| is_kept(sink));
    }
}

/// The value of the metric's label `result`, and the error.
pub(crate) fn result_of(answer: &Answer) -> (&'static str, Option<&Arc<str>>) {
    match answer {
        Answer::Delivered => ("heard", None),
        Answer::Refused(why) => ("refused", Some(why)),
        Answer::Rejected(why) => ("rejected", Some(why)),
        Answer::Doubtful(reached, why) if reached.is_empty() => ("lost", Some(why)),
        Answer::Partial(_, why) | Answer::Doubtful(_, why) => ("partial", Some(why)),
        Answer::Lost(why) => ("lost", Some(why)),
        Answer::Later(_, why) => ("postponed", Some(why)),
    }
}

impl NodeHandle {
    /// Whether any sink receives alerts. One that only serves a status page does not.
    pub fn has_sink_for_alerts(&self) -> bool {
        let alert_status = self.alert_status();
        let usable = self.applied.sinks();
        let without = usable.iter().map(|it| &it.sink);
        let without = without.filter(|it| !it.subscriptions.has_alerts());
        (alert_status.sinks.iter()).any(|sink| without.clone().all(|it| it.name != sink.name))
    }

    /// The sender of a notification that is sent now.
    pub fn origin(&self) -> Origin {
        Origin {
            node: Arc::clone(&self.identity.name),
            page: self.page(),
            now: self.clock.wall(),
        }
    }

    /// The address rules for sinks from the API.
    pub fn sink_guard(&self) -> Guard {
        Guard::opening(self.settings().allow_targets.clone())
    }
}
