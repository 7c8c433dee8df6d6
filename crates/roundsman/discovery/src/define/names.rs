//! Gives each target of a list its own name, because one address may be listed with several URLs
//! or sets of labels.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config_reader::quote;
use model::{Definition, encode_definition};

#[derive(Default)]
pub(super) struct Named {
    pub(super) targets: BTreeMap<Arc<str>, Definition>,
    /// The renamed definitions with their original names, to recognize identical duplicates.
    renamed: BTreeSet<Vec<u8>>,
    /// The last number that was appended to each name.
    numbers: BTreeMap<Arc<str>, usize>,
}

/// The address as a name has it.
fn address_of(target: &Definition) -> String {
    let probe = probes::Probe::of(target);
    crate::credentials::without_keys(&model::redact::login_and_parameters(probe.address()))
}

impl Named {
    /// Adds a target unless an identical one exists. If its name is taken, the name gets a suffix
    /// that depends on the rest of the list as little as possible.
    pub(super) fn insert(&mut self, definition: Definition) -> Result<(), String> {
        let base = Arc::clone(&definition.name);
        let Some(first) = self.targets.get(&base) else {
            self.targets.insert(base, definition);
            return Ok(());
        };
        if *first == definition || !self.renamed.insert(encode_definition(&definition).to_vec()) {
            return Ok(());
        }

        let address = Some(address_of(&definition)).filter(|own| *own != address_of(first));
        let labels = definition.labels.iter();
        let labels = labels.filter(|label| !first.labels.contains(label));
        let labels: Vec<String> = labels.map(|(k, v)| format!("{k}={v}")).collect();
        let labels = (!labels.is_empty()).then(|| labels.join(", "));

        let number = self.numbers.entry(Arc::clone(&base)).or_insert(1);
        let numbers = std::iter::repeat_with(|| {
            *number += 1;
            number.to_string()
        });
        let is_valid = |name: &String| model::check_name(name).is_ok();
        let with_suffix = |suffix: String| format!("{base} ({suffix})");
        let described = address.into_iter().chain(labels).map(with_suffix);
        let numbered = numbers.map(with_suffix).take_while(is_valid);
        let mut names = described.filter(is_valid).chain(numbered);
        let name = names.find(|name| !self.targets.contains_key(&**name));

        let name: Arc<str> = name
            .ok_or_else(|| format!("duplicate target {} is too long for a suffix", quote(&base)))?
            .into();
        self.targets
            .insert(Arc::clone(&name), Definition { name, ..definition });
        Ok(())
    }
}
