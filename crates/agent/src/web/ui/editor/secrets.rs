//! Puts a target's stored secrets back into an edited document, which has only their placeholders.

use config_reader::{Kind, Node, Position};
use health::Definition;
use health::redact::HIDDEN;
use probes::target::{target_to_json, target_with_secrets};
use serde_json::Value;

pub(super) const UNKNOWN: &str = "a value with *** was changed or moved, so its stored secret no longer applies; enter the secret again";

/// Restores each hidden value that is unchanged and in its old place. Returns the positions of the
/// other placeholders.
pub(super) fn restore(root: &mut Node<'_>, current: &Definition) -> Vec<Position> {
    let (shown, real) = (target_to_json(current), target_with_secrets(current));
    let mut unknown = Vec::new();
    if shown != real {
        visit(root, &shown, &real, &mut unknown);
    }
    unknown
}

fn visit(node: &mut Node<'_>, shown: &Value, real: &Value, unknown: &mut Vec<Position>) {
    match &mut node.kind {
        Kind::Scalar { text, .. } if !text.contains(HIDDEN) => {}
        Kind::Scalar { text, plain } => {
            // A plain field shows a list of one item as that item.
            let [shown, real] = [shown, real].map(|it| it.get(0).unwrap_or(it).as_str());
            if let Some(real) = real.filter(|_| shown == Some(&**text)) {
                (*text, *plain) = (real.to_owned().into(), false);
            } else {
                unknown.push(node.at);
                node.kind = Kind::Refused;
            }
        }
        Kind::Map(pairs) => {
            for (key, inner) in pairs {
                visit(inner, &shown[&*key.text], &real[&*key.text], unknown);
            }
        }
        Kind::List(items) => {
            let edited = Vec::from_iter(items.iter().map(|item| item.clone().into_value()));
            let before = shown.as_array().map_or(&[][..], Vec::as_slice);
            for (at, item) in items.iter_mut().enumerate() {
                match origin(&edited, before, at) {
                    Some(old) => visit(item, &shown[old], &real[old], unknown),
                    None => visit(item, &Value::Null, &Value::Null, unknown),
                }
            }
        }
        Kind::Refused => {}
    }
}

/// The former index of `edited[at]`, unless that is ambiguous: an item must never receive the
/// secret of another.
fn origin(edited: &[Value], before: &[Value], at: usize) -> Option<usize> {
    // If at most one item was modified, all items are still in their places.
    let changes = edited.iter().zip(before).filter(|(new, old)| new != old);
    if edited.len() == before.len() && changes.count() <= 1 {
        return Some(at);
    }
    let equal = |list: &[Value]| Vec::from_iter((0..list.len()).filter(|i| list[*i] == edited[at]));
    let (now, then) = (equal(edited), equal(before));
    let index = now.iter().position(|i| *i == at)?;
    (now.len() == then.len()).then(|| then[index])
}
