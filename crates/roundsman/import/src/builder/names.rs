//! Makes names unique.

use std::collections::HashMap;

use super::Entry;

/// The names in use, each with the last number that was appended to it.
#[derive(Debug, Default)]
pub(crate) struct Taken(HashMap<String, usize>);

impl Taken {
    /// Takes the first that is free of `name`, `qualified`, and `name` with a number.
    pub(crate) fn claim(&mut self, name: &str, qualified: Option<String>) -> String {
        let mut preferred = [name.to_owned()].into_iter().chain(qualified);
        loop {
            let choice = preferred.next().unwrap_or_else(|| {
                let number = self.0.entry(name.to_owned()).or_insert(1);
                *number += 1;
                format!("{name} {number}")
            });
            if !self.0.contains_key(&choice) {
                self.0.insert(choice.clone(), 1);
                return choice;
            }
        }
    }
}

/// Derives a name that is not yet in `names`, and adds it.
pub(crate) fn unique_name(names: &mut Taken, target: &Entry) -> String {
    let clean = |text: &str| -> String {
        let text = text.trim().chars().take(150);
        text.map(|c| if c.is_control() { ' ' } else { c }).collect()
    };
    let name = match clean(&target.name) {
        name if name.is_empty() => "unnamed".to_owned(),
        name => name,
    };
    let group = target.group.as_deref().map(clean);
    names.claim(&name, group.map(|group| format!("{name} ({group})")))
}
