//! A registry as another crate would write it, with the public API only.

use std::pin::Pin;
use std::sync::Arc;

use registry::conformance::{Report, Suite};
use registry::{
    Answer, Event, History, Key, Notice, Op, Registry, Reply, Revision, State, Watch, WatchSource,
};
use tokio::sync::watch;

#[derive(Clone, Copy, PartialEq)]
enum Defect {
    IgnoresComparisons,
    ReversesEvents,
}

#[derive(Clone)]
struct Outside {
    store: watch::Sender<(State, History)>,
    defect: Option<Defect>,
}

impl Registry for Outside {
    fn submit(&self, mut op: Op) -> Answer<'_, Reply> {
        Box::pin(async move {
            op.check()?;
            if let (Some(Defect::IgnoresComparisons), Op::Write { compares, .. }) =
                (self.defect, &mut op)
            {
                compares.clear();
            }
            let mut reply = None;
            self.store.send_modify(|(state, history)| {
                let (applied, events) = state.apply(&op);
                history.push(events);
                reply = Some(applied);
            });
            Ok(reply.expect("the closure has run"))
        })
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        let registry = self.clone();
        Watch::new(
            Follower {
                registry,
                prefix,
                after,
            },
            after,
        )
    }
}

struct Follower {
    registry: Outside,
    prefix: Key,
    after: Revision,
}

impl Follower {
    fn pending(&self, (state, history): &(State, History)) -> Option<Vec<Event>> {
        let events = history.since(&self.prefix, self.after);
        events.filter(|_| self.after <= state.revision())
    }
}

impl WatchSource for Follower {
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Notice> + Send + '_>> {
        Box::pin(async {
            let mut store = self.registry.store.subscribe();
            let store = store
                .wait_for(|store| self.pending(store) != Some(Vec::new()))
                .await;
            let Some(mut events) = store.ok().and_then(|store| self.pending(&store)) else {
                return Notice::Gap;
            };
            self.after = events.last().map_or(self.after, Event::revision);
            if self.registry.defect == Some(Defect::ReversesEvents) {
                events.reverse();
            }
            Notice::Events(events)
        })
    }
}

async fn run(defect: Option<Defect>) -> Report {
    let store = watch::Sender::new((State::new(), History::new(Revision(0), 10_000)));
    let registry = Outside { store, defect };
    Suite::new(move || Arc::new(registry.clone())).run().await
}

#[tokio::test]
async fn a_registry_built_on_the_public_api_conforms() {
    let report = run(None).await;
    assert!(report.failed.is_empty(), "{report:#?}");
    assert!(report.passed.contains(&"events_come_in_order_and_whole"));
    assert!(report.skipped.contains(&"a_restart_loses_nothing"));
}

#[tokio::test]
async fn the_suite_rejects_a_broken_registry() {
    for (defect, check) in [
        (Defect::IgnoresComparisons, "all_changes_are_made_or_none"),
        (
            Defect::ReversesEvents,
            "a_watch_resumes_where_another_stopped",
        ),
    ] {
        let report = run(Some(defect)).await;
        assert!(
            report.failed.iter().any(|(name, _)| *name == check),
            "{report:#?}"
        );
    }
}
