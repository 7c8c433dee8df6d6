//! Keeps the keys that the user has not edited exactly as they are stored.
//!
//! Fields sort lists, add defaults and rewrite times. The change log would show each of these as an edit.

use serde_json::Value;

/// Restores each key of `stored` that is the same in `entered` and in `opened`, which is the result of the form
/// without any input. The `linked` keys depend on each other, so they are restored together or not at all.
pub(crate) fn restore(entered: &mut Value, opened: &Value, stored: &Value, linked: &[&str]) {
    let is_same = |key: &str| entered.get(key) == opened.get(key);
    let are_linked_same = linked.iter().copied().all(is_same);
    let objects = [opened, stored].into_iter().filter_map(Value::as_object);
    let mut keys = Vec::from_iter(objects.flat_map(|it| it.keys()).map(String::as_str));
    keys.retain(|key| is_same(key) && (are_linked_same || !linked.contains(key)));
    let Some(entered) = entered.as_object_mut() else {
        return;
    };
    for key in keys {
        match stored.get(key) {
            Some(value) => entered.insert(key.to_owned(), value.clone()),
            None => entered.remove(key),
        };
    }
}
