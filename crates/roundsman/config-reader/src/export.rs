//! Builds the JSON form of a config, omitting default values.

use base::Duration;
use model::redact::{HIDDEN, hide};
use serde_json::{Map, Value};

use crate::duration_text;

pub type Object = Map<String, Value>;

/// An entry of an [`Object`].
pub fn pair(key: &str, value: &str) -> (String, Value) {
    (key.to_owned(), value.into())
}

pub fn put(out: &mut Object, key: &str, value: impl Into<Value>) {
    out.insert(key.to_owned(), value.into());
}

/// Sets `key` unless `value` is the default.
pub fn put_if<T: Into<Value> + PartialEq>(out: &mut Object, key: &str, value: T, default: T) {
    if value != default {
        put(out, key, value);
    }
}

pub fn put_some(out: &mut Object, key: &str, value: Option<&str>) {
    if let Some(value) = value {
        put(out, key, value);
    }
}

pub fn put_duration(out: &mut Object, key: &str, value: Option<Duration>) {
    put_some(out, key, value.map(duration_text).as_deref());
}

pub fn put_object(out: &mut Object, key: &str, object: Object) {
    if !object.is_empty() {
        put(out, key, object);
    }
}

/// The name of `value`; the inverse of [`Decoder::choice`](crate::decode::Decoder::choice).
pub fn choice_name<T: Copy + PartialEq>(choices: &[(&'static str, T)], value: T) -> &'static str {
    let found = choices.iter().find(|&&(_, known)| known == value);
    found.expect("the table names every value").0
}

/// Hides a body or a dialogue line, unless it is too short for a credential, such as `PING`.
pub fn hide_sent(text: &str) -> &str {
    let line = text.trim_end();
    if line.len() <= 5 && !line.contains(char::is_numeric) || hide(line) == line {
        text
    } else {
        HIDDEN
    }
}
