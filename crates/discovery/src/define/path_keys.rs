//! Hides the keys of a listed URL's path in the title and the labels of its target.
//!
//! The name keeps them, because it identifies the target's history and silences.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Definition, check_name, redact};
use probes::Probe;

pub(super) fn hide(targets: &mut BTreeMap<Arc<str>, Definition>) {
    let mut titles: BTreeMap<String, usize> = BTreeMap::new();
    for target in targets.values_mut() {
        let probe = Probe::of(target);
        let (_, path) = redact::path_of(probe.address());
        let Cow::Owned(shown) = redact::path_keys(path) else {
            continue;
        };

        for (_, value) in &mut target.labels {
            *value = value.replace(path, &shown).into();
        }
        if target.name.contains(path) {
            let title = target.name.replace(path, &shown);
            let uses = titles.entry(title.clone()).or_default();
            *uses += 1;
            let title = match *uses {
                1 => title,
                number => format!("{title} ({number})"),
            };
            target.title = check_name(&title).is_ok().then(|| title.into());
        }
    }
}
