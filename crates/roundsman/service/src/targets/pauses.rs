//! Describes the pauses that apply to a target.

use std::sync::Arc;

use health::{Pause, Row, Selector, View};
use net::text::rfc3339;

use crate::format::{labels, strings, time};
use crate::published::readable::Labels;
use crate::targets;

pub(crate) fn describe_one(selector: &Selector) -> String {
    describe(std::slice::from_ref(selector))
}

pub(crate) fn describe(selectors: &[Selector]) -> String {
    let each = selectors.iter().map(|selector| match selector {
        Selector::Name(name) => format!("'{name}'"),
        Selector::Labels(labels) => {
            let pairs = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}")));
            format!("the labels {}", pairs.join(" "))
        }
    });
    Vec::from_iter(each).join(", ")
}

/// Of the pauses that apply to a target, the one that ends last.
fn longest<'a>(view: &'a View, row: &'a Row) -> Option<(&'a Selector, &'a Arc<Pause>)> {
    let pauses = view.pauses().of(row);
    pauses.max_by_key(|(_, pause)| (pause.until.is_none(), pause.until))
}

/// Completes a sentence that ends with "paused".
pub(crate) fn cause(view: &View, row: &Row, shown: Labels) -> String {
    let Some((selector, pause)) = longest(view, row).filter(|_| !row.definition().paused) else {
        return "in the target's configuration".to_owned();
    };
    let by = Some(&*pause.by).filter(|by| !by.is_empty());
    let mut text = format!("by {}", by.unwrap_or("an operator"));
    if let Selector::Labels(_) = selector {
        text += &format!(" through {}", describe_one(&shown.selector(selector)));
    }
    if let Some(until) = pause.until {
        text += &format!(" until {}", rfc3339(until));
    }
    if !pause.comment.is_empty() {
        text += &format!(": {}", pause.comment);
    }
    text
}

/// The `pause` field of a target.
pub(super) fn of_target(view: &View, row: &Row, shown: Labels) -> Option<api::Pause> {
    longest(view, row)
        .map(|(selector, pause)| describe_pause(view, &shown.selector(selector), pause))
}

pub fn describe_pause(view: &View, selector: &Selector, pause: &Pause) -> api::Pause {
    let (target, labels) = match selector {
        Selector::Name(name) => (Some(name.to_string()), None),
        Selector::Labels(pairs) => (None, Some(labels(&Vec::from_iter(pairs.clone())))),
    };
    api::Pause {
        title: target
            .as_deref()
            .and_then(|name| targets::field(view, name)),
        target,
        labels,
        except: strings(&pause.except),
        since: time(pause.since),
        until: pause.until.map(time),
        by: pause.by.to_string(),
        comment: pause.comment.to_string(),
    }
}
