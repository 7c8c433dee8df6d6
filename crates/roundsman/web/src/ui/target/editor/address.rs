//! Chooses the name of a new target.

use health::{Definition, View};

pub(super) use config::address::{complete, implies_tls, is_needed, key, kind};

/// A name that no target has.
pub(super) fn name(view: &View, kind: &str, address: &str) -> String {
    match kind {
        "push" => unused(view, "heartbeat"),
        _ => unused(view, &config::address::name(address)),
    }
}

/// `name`, with a number if it is taken.
pub(super) fn unused(view: &View, name: &str) -> String {
    let stem = String::from_iter(name.chars().take(Definition::NAME_MAX - 8));
    let numbered = (2..).map(|number: u32| format!("{stem}-{number}"));
    let mut names = [name.to_owned()].into_iter().chain(numbered);
    names
        .find(|it| view.resolve(it).is_none())
        .expect("the number of targets is limited")
}
