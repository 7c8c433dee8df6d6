//! Puts a target's stored secrets back into an edited document, which has only their placeholders.

use config_reader::{Kind, Node, Position};
use health::Definition;
use health::redact::HIDDEN;
use probes::target::{target_to_json, target_with_secrets};
use serde_json::Value;
use url::Url;

const UNKNOWN: &str = "a value with *** was changed or moved, so its stored secret no longer applies; enter the secret again";

const REDIRECTED: &str = "the destination was changed, and a stored secret is not sent to a new one; enter the secret again in place of ***";
/// The keys that determine which server receives the secrets beside and below them.
const DESTINATIONS: [&str; 4] = ["url", "token_url", "address", "resolver"];

type Errors = Vec<(Position, &'static str)>;

/// Restores each hidden value that is unchanged, in its old place and for its old destination.
/// Returns an error for each other placeholder.
pub(super) fn restore(root: &mut Node<'_>, current: &Definition) -> Errors {
    let shown = target_to_json(current);
    let real = target_with_secrets(current);
    let mut errors = Vec::new();
    if shown != real {
        visit(root, &shown, &real, false, &mut errors);
    }
    errors
}

fn visit(
    node: &mut Node<'_>,
    shown: &Value,
    real: &Value,
    is_redirected: bool,
    errors: &mut Errors,
) {
    match &mut node.kind {
        Kind::Scalar { text, .. } if !text.contains(HIDDEN) => {}
        Kind::Scalar { text, plain } => {
            // A plain field shows a list of one item as that item.
            let [shown, real] = [shown, real].map(|it| it.get(0).unwrap_or(it).as_str());
            match real.filter(|_| shown == Some(&**text)) {
                // The user typed these asterisks, for example in a pattern.
                Some(real) if real == &**text => {}
                Some(real) if !is_redirected => (*text, *plain) = (real.to_owned().into(), false),
                known => {
                    errors.push((node.at, known.map_or(UNKNOWN, |_| REDIRECTED)));
                    node.kind = Kind::Refused;
                }
            }
        }
        Kind::Map(pairs) => {
            let has_changed = |key: &&str| {
                let pair = pairs.iter().find(|pair| pair.0.text == *key);
                let new = pair.map(|pair| pair.1.clone().into_value());
                server(&new.unwrap_or_default()) != server(&shown[*key])
            };
            let is_redirected = is_redirected || DESTINATIONS.iter().any(has_changed);
            for (key, inner) in pairs {
                visit(
                    inner,
                    &shown[&*key.text],
                    &real[&*key.text],
                    is_redirected,
                    errors,
                );
            }
        }
        Kind::List(items) => {
            let edited = Vec::from_iter(items.iter().map(|item| item.clone().into_value()));
            let before = shown.as_array().map_or(&[][..], Vec::as_slice);
            for (at, item) in items.iter_mut().enumerate() {
                match origin(&edited, before, at) {
                    Some(old) => visit(item, &shown[old], &real[old], is_redirected, errors),
                    None => visit(item, &Value::Null, &Value::Null, is_redirected, errors),
                }
            }
        }
        Kind::Refused => {}
    }
}

/// The scheme, host and port of a URL, or the whole of any other value.
fn server(value: &Value) -> String {
    let url = value.as_str().and_then(|text| Url::parse(text).ok());
    let server = url.and_then(|url| {
        let host = url.host_str()?;
        let port = url.port_or_known_default();
        Some(format!("{} {host} {port:?}", url.scheme()))
    });
    server.unwrap_or_else(|| value.to_string())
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
    let now = equal(edited);
    let then = equal(before);
    let index = now.iter().position(|i| *i == at)?;
    (now.len() == then.len()).then(|| then[index])
}
