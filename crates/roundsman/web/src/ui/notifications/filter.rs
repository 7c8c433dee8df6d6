//! Explains a sink's filter in its form, and asks before a new filter leaves the sink without targets.

use agent::handle::NodeHandle;
use notify::SinkConfig;
use service::edits::effects::Review;
use service::targets::routing::Routing;

use crate::ui::common::coverage::selects_nothing;

/// States what happens if nothing is ticked. `edited` is the name of an existing sink.
pub(super) fn hint(edited: Option<&str>) -> String {
    let rule = "If you tick nothing, it applies only to the targets that choose it under Notify in their own form.";
    match edited {
        Some(_) => format!("{rule} Saving then chooses it there for its present targets."),
        None => rule.to_owned(),
    }
}

/// Has a warning if the filter of `config` selects no target, unless the saved one selects none either.
pub(super) async fn review(handle: &NodeHandle, config: &SinkConfig) -> Review {
    let sink = &config.sink;
    if sink.matches_none {
        return Review::default();
    }

    let routing = Routing::of(handle);
    let saved = routing.sinks().iter().find(|saved| saved.name == sink.name);
    let before = saved.map(|saved| saved.of.clone()).unwrap_or_default();
    let after = sink.of.clone();

    let view = handle.view_owned();
    let loses_all = move || selects_nothing(&view, &after) && !selects_nothing(&view, &before);
    let search = tokio::task::spawn_blocking(loses_all);

    let mut review = Review::default();
    if search.await.expect("a comparison does not panic") {
        let warning = "the filter selects no target; a target must match each list that has a tick";
        review.warnings.push(warning.to_owned());
    }
    review
}

/// A warning if the saved sink `name` has a filter. Someone who removes its last tick may expect the alerts to stop.
pub(super) fn lost_last_tick(handle: &NodeHandle, name: &str) -> Option<String> {
    let routing = Routing::of(handle);
    let saved = routing.sinks().iter().find(|saved| *saved.name == *name)?;
    let had_ticks = !saved.matches_none && !saved.of.is_empty();

    let warning = "the notification keeps its present targets, because nothing is ticked; \
        to remove a target, untick the notification under Notify in that target's form";
    had_ticks.then(|| warning.to_owned())
}
