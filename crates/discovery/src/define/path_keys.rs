//! Hides the keys of a listed URL's path in the name and the labels of its target.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Definition;
use model::redact::{HIDDEN, is_key, path_of};
use probes::Probe;

pub(super) fn hide(targets: &mut BTreeMap<Arc<str>, Definition>) {
    let mut renamed = Vec::new();
    for (name, target) in targets.iter_mut() {
        let probe = Probe::of(target);
        let (_, path) = path_of(probe.address());
        if !path.split('/').any(is_key) {
            continue;
        }

        let shown = Vec::from_iter(path.split('/').map(stand_in)).join("/");
        target.name = target.name.replace(path, &shown).into();
        for (_, value) in &mut target.labels {
            *value = value.replace(path, &shown).into();
        }
        if target.name != *name {
            renamed.push(Arc::clone(name));
        }
    }

    for name in renamed {
        if let Some(target) = targets.remove(&name) {
            targets.insert(Arc::clone(&target.name), target);
        }
    }
}

/// A key gets a fingerprint, because URLs may differ in nothing else, and a name must not depend on the rest of the list.
fn stand_in(segment: &str) -> String {
    if !is_key(segment) {
        return segment.to_owned();
    }
    format!("{HIDDEN}{:012x}", base::hash64(segment.as_bytes()) >> 16)
}
