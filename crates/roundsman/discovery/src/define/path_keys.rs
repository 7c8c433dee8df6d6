//! Hides the keys of a listed URL's path in the name and the labels of its target.

use model::Definition;
use model::redact::{is_key, path_of};

use crate::credentials::without_keys;

/// `target`, whose name and labels no longer have the keys in the paths of `addresses`.
pub(super) fn hide(mut target: Definition, addresses: [&str; 2]) -> Definition {
    for address in addresses {
        let (_, path) = path_of(address);
        if !path.split('/').any(is_key) {
            continue;
        }

        let shown = without_keys(path);
        target.name = target.name.replace(path, &shown).into();
        for (_, value) in &mut target.labels {
            *value = value.replace(path, &shown).into();
        }
    }
    target
}
