//! The names of the sinks and windows whose own name is taken.

use std::collections::HashSet;

use config_reader::Diagnostic;
use health::alerting::Sink;

/// Leaves room for the suffix.
const STEM_MAX: usize = Sink::NAME_MAX - 20;

fn copy_prefix(name: &str) -> String {
    format!("{} (imported", &name[..name.floor_char_boundary(STEM_MAX)])
}

/// Whether `other` is `name`, or a name that an import derives from it.
pub(super) fn is_derived(other: &str, name: &str) -> bool {
    other == name || other.starts_with(&copy_prefix(name))
}

/// The names that a new item must not take.
pub(super) struct Names {
    pub(super) taken: HashSet<String>,
    /// The names in the request, each of which is kept for its own item.
    pub(super) requested: HashSet<String>,
}

impl Names {
    /// Takes the first that is free of `NAME`, `NAME (imported)`, `NAME (imported 2)` and so on.
    pub(super) fn claim(&mut self, name: &str) -> String {
        let prefix = copy_prefix(name);
        [name.to_owned(), format!("{prefix})")]
            .into_iter()
            .chain((2..).map(|number| format!("{prefix} {number})")))
            .filter(|it| it == name || !self.requested.contains(it))
            .find(|it| self.taken.insert(it.clone()))
            .expect("the numbers do not end")
    }
}

pub(super) fn duplicate(name: &str) -> Diagnostic {
    format!("an earlier item has the name '{name}' too").into()
}
