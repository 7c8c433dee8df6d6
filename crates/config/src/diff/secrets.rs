//! Finds the keys of a probe whose literal secrets have changed.
//!
//! The exported form hides secrets, so the stored fields are compared. If replacing an old field
//! with a new one leaves the export unchanged, they differ in a secret. Removing the field then
//! shows which key it belongs to. This works for every probe kind.

use std::collections::BTreeSet;

use base::wire::Reader;
use model::redact::HIDDEN;
use model::{Definition, ProbeSpec};
use probes::Probe;
use probes::target::target_to_json;

use super::{Leaves, differing, leaves};

/// The maximum number of pairs of fields to try for one target.
const PAIRS_MAX: usize = 256;

/// A tag and its content.
type Field<'a> = (u64, &'a [u8]);

fn fields(spec: &ProbeSpec) -> Vec<Field<'_>> {
    let mut reader = Reader::new(spec.bytes());
    std::iter::from_fn(|| Some((reader.number().ok()?, reader.bytes().ok()?))).collect()
}

/// The export of `target` with other fields, if they are a valid probe.
fn export(target: &Definition, fields: &[Field<'_>]) -> Option<Leaves> {
    let probe = ProbeSpec::new(target.probe.tag(), |w| {
        for &(tag, content) in fields {
            w.field_bytes(tag, content);
        }
    });
    Probe::decode(&probe).ok()?;
    let target = Definition {
        probe,
        ..target.clone()
    };
    Some(leaves(&target_to_json(&target)))
}

/// The keys whose hidden parts differ. `shown` is the export of `old`.
pub(super) fn changed(old: &Definition, new: &Definition, shown: &Leaves) -> BTreeSet<String> {
    let kind = probes::kind_of(old.probe.tag());
    let mut keys = BTreeSet::new();
    if old.probe == new.probe || kind != probes::kind_of(new.probe.tag()) {
        return keys;
    }
    let (before, after) = (fields(&old.probe), fields(&new.probe));
    let removed = before.iter().enumerate();
    let removed = removed.filter(|(_, field)| !after.contains(field));
    let added: Vec<&Field<'_>> = after.iter().filter(|it| !before.contains(it)).collect();
    let pairs = removed.flat_map(|(at, field)| {
        let same_tag = added.iter().filter(move |it| it.0 == field.0);
        same_tag.map(move |it| (at, **it))
    });
    for (at, replacement) in pairs.take(PAIRS_MAX) {
        let mut fields = before.clone();
        fields[at] = replacement;
        if export(old, &fields).as_ref() != Some(shown) {
            continue;
        }
        fields.remove(at);
        let without = export(old, &fields).unwrap_or_default();
        let is_hidden = |key: &&String| {
            shown
                .get(*key)
                .is_some_and(|it| it.to_string().contains(HIDDEN))
        };
        let affected = differing(shown, &without).filter(is_hidden);
        keys.insert(common_parent(affected).unwrap_or(kind).to_owned());
    }
    // Secrets that were only reordered are not among the pairs.
    if keys.is_empty() && export(old, &after).as_ref() == Some(shown) {
        keys.insert(kind.to_owned());
    }
    keys
}

/// The longest path that contains all `keys`.
fn common_parent<'k>(mut keys: impl Iterator<Item = &'k String>) -> Option<&'k str> {
    let mut parent: &str = keys.next()?;
    for key in keys {
        let is_inside = |parent: &str| {
            let rest = key.strip_prefix(parent);
            rest.is_some_and(|rest| rest.starts_with(['.', '[']))
        };
        while !is_inside(parent) {
            parent = &parent[..parent.rfind(['.', '['])?];
        }
    }
    Some(parent)
}
