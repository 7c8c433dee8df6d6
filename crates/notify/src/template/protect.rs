//! Distinguishes a template's own punctuation from that of the data, through all operations.
//!
//! A character that must not be escaped is *protected*: it is moved to a private range of Unicode, which
//! data cannot contain. Operations that only copy text need nothing more. Those that inspect text run on
//! the plain text, and their result gets the protection of their input.

use std::collections::{BTreeMap, VecDeque};

use minijinja::machinery::Instruction;
use minijinja::value::{Kwargs, Rest, ValueKind};
use minijinja::{Environment, Error, State, Value, filters};

/// The protected form of an ASCII character is this far above it.
const PROTECTED: u32 = 0x10_FF00;
/// Surrounds each value in a rendered template.
pub(super) const MARK: char = '\u{10FF80}';
/// Precedes a value that is JSON already.
pub(super) const SERIALIZED: char = '\u{10FF81}';
/// Like [`PROTECTED`], for the result of [`as_text`]. Control characters have no such form.
const TEXT: u32 = 0x10_FF80;

pub(super) fn protected(c: char) -> char {
    let moved = char::from_u32(PROTECTED + u32::from(c));
    moved.filter(|_| c.is_ascii()).unwrap_or(c)
}

/// Marks punctuation of the template that is escaped like data, because the author meant it as text.
pub(super) fn as_text(c: char) -> char {
    let moved = char::from_u32(TEXT + u32::from(c));
    moved.filter(|_| c.is_ascii_punctuation()).unwrap_or(c)
}

pub(super) fn unprotected(c: char) -> char {
    let below = |start| u32::from(c).checked_sub(start).and_then(char::from_u32);
    let text = below(TEXT).filter(char::is_ascii_punctuation);
    let syntax = below(PROTECTED).filter(char::is_ascii);
    text.or(syntax).unwrap_or(c)
}

pub(super) fn is_protected(c: char) -> bool {
    (PROTECTED..TEXT).contains(&u32::from(c))
}

/// Protects the characters of `text` that are in `special`.
pub(super) fn protect(text: &str, special: &str) -> String {
    convert(text, special, protected)
}

/// The reverse of [`protect`].
pub(super) fn unprotect(text: &str, special: &str) -> String {
    convert(text, special, unprotected)
}

fn convert(text: &str, special: &str, change: fn(char) -> char) -> String {
    let converted = text.chars().map(|c| {
        let plain = unprotected(c);
        if special.contains(plain) {
            change(plain)
        } else {
            c
        }
    });
    converted.collect()
}

pub(super) fn plain_text(text: &str) -> String {
    text.chars().map(unprotected).collect()
}

fn plain(value: &Value) -> Value {
    map_text(value, &plain_text)
}

/// Prepares a value for its conversion to text. A list would spell out the private characters in it.
pub(super) fn printable(value: &Value) -> Value {
    match value.kind() {
        ValueKind::String => value.clone(),
        _ => plain(value),
    }
}

/// The variables without private characters, so that a target cannot pass its text as the template's.
pub(super) fn without_private(context: &serde_json::Value) -> serde_json::Value {
    let text = context
        .to_string()
        .replace(|c| u32::from(c) >= PROTECTED, "\u{FFFD}");
    serde_json::from_str(&text).expect("only characters in strings were replaced")
}

/// Changes all strings in a value, except for keys. The budget or the parser has limited its depth.
pub(super) fn map_text(value: &Value, change: &dyn Fn(&str) -> String) -> Value {
    changed(value, change).unwrap_or_else(|| value.clone())
}

/// `None` if nothing changes, so that objects such as the labels keep their type.
fn changed(value: &Value, change: &dyn Fn(&str) -> String) -> Option<Value> {
    if let Some(text) = value.as_str() {
        let new = change(text);
        return (new != text).then(|| with_safety_of(value, new));
    }

    let mut pairs = Vec::from_iter(value.as_object()?.try_iter_pairs()?);
    let mut is_changed = false;
    for (key, inner) in &mut pairs {
        let names_key = value.is_kwargs() && key.as_str() == Some("attribute");
        if !names_key && let Some(new) = changed(inner, change) {
            *inner = new;
            is_changed = true;
        }
    }

    let pairs = pairs.into_iter();
    is_changed.then(|| match value.kind() {
        ValueKind::Map if value.is_kwargs() => {
            let named = pairs.map(|(key, inner)| (key.to_string(), inner));
            named.collect::<Kwargs>().into()
        }
        ValueKind::Map => pairs.collect(),
        _ => pairs.map(|(_, inner)| inner).collect(),
    })
}

fn with_safety_of(original: &Value, text: String) -> Value {
    if original.is_safe() {
        Value::from_safe_string(text)
    } else {
        text.into()
    }
}

/// The filter that prepares the list of operands for an instruction that inspects text.
pub(super) const fn operand_filter(instruction: &Instruction<'_>) -> Option<&'static str> {
    use Instruction as I;
    match instruction {
        I::Eq
        | I::Ne
        | I::Gt
        | I::Gte
        | I::Lt
        | I::Lte
        | I::In
        | I::CompareAndPreserve(_)
        | I::PerformTest(..) => Some("$plain"),
        I::GetItem => Some("$plain_index"),
        I::BuildMap(_) => Some("$plain_keys"),
        I::StringConcat => Some("$printable"),
        _ => None,
    }
}

/// Calls a built-in filter with operands that may have protected text. The first operand is the input.
type Adapter = fn(&State<'_, '_>, &Value, &[Value]) -> Result<Value, Error>;

/// Adds the filters of [`operand_filter`], and adapts the built-in filters that inspect text.
pub(super) fn install(environment: &mut Environment<'static>) {
    environment.add_filter("$plain", plain);
    environment.add_filter("$printable", |operands: &Value| {
        Ok::<Value, Error>(operands.try_iter()?.map(|it| printable(&it)).collect())
    });
    for (name, first) in [("$plain_keys", 0), ("$plain_index", 1)] {
        environment.add_filter(name, move |operands: &Value| {
            let mut operands = Vec::from_iter(operands.try_iter()?);
            for key in operands.iter_mut().skip(first).step_by(2) {
                *key = plain(key);
            }
            Ok::<_, Error>(operands)
        });
    }

    let mut adapt = |name: &'static str, filter: Value, adapter: Adapter| {
        environment.add_filter(name, move |state: &State<'_, '_>, operands: Rest<Value>| {
            adapter(state, &filter, &operands)
        });
    };
    adapt("int", Value::from_function(filters::int), call_plain);
    adapt("float", Value::from_function(filters::float), call_plain);
    adapt("pprint", Value::from_function(filters::pprint), call_plain);
    adapt("attr", Value::from_function(filters::attr), look_up);
    adapt("groupby", Value::from_function(filters::groupby), look_up);
    adapt("string", Value::from_function(filters::string), copy);
    adapt("lower", Value::from_function(filters::lower), copy);
    adapt("upper", Value::from_function(filters::upper), copy);
    adapt(
        "capitalize",
        Value::from_function(filters::capitalize),
        copy,
    );
    adapt("title", Value::from_function(filters::title), restyle);
    adapt("indent", Value::from_function(filters::indent), restyle);
    adapt("trim", Value::from_function(filters::trim), cut);
    adapt("split", Value::from_function(filters::split), cut);
    adapt("lines", Value::from_function(filters::lines), cut);
    adapt("select", Value::from_function(filters::select), pick);
    adapt("reject", Value::from_function(filters::reject), pick);
    adapt(
        "selectattr",
        Value::from_function(filters::selectattr),
        pick,
    );
    adapt(
        "rejectattr",
        Value::from_function(filters::rejectattr),
        pick,
    );
    adapt("sort", Value::from_function(filters::sort), pick);
    adapt("unique", Value::from_function(filters::unique), pick);
    adapt("min", Value::from_function(filters::min), pick);
    adapt("max", Value::from_function(filters::max), pick);
    adapt("replace", Value::from_function(filters::replace), replace);
    adapt("format", Value::from_function(filters::format), format);
}

fn call_plain(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    filter.call(state, &Vec::from_iter(operands.iter().map(plain)))
}

/// For a filter that copies the punctuation of its input.
fn copy(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    filter.call(state, &Vec::from_iter(operands.iter().map(printable)))
}

/// For a filter whose first argument is a key.
fn look_up(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    let mut operands = operands.to_vec();
    if let Some(key) = operands.get_mut(1) {
        *key = plain(key);
    }
    filter.call(state, &operands)
}

/// For a filter that only changes letters or adds spaces.
fn restyle(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    let result = call_plain(state, filter, operands)?;
    let input = operands[0].as_str().unwrap_or_default();
    let is_punctuation = |c: char| c.is_ascii_punctuation() || c.is_ascii_whitespace();
    let mut originals = input
        .chars()
        .filter(|c| is_punctuation(unprotected(*c)))
        .peekable();
    let restore = |c| originals.next_if(|it| unprotected(*it) == c).unwrap_or(c);
    let text = result.to_string().chars().map(restore).collect();
    Ok(with_safety_of(&result, text))
}

/// For a filter that returns one substring, or a list of the substrings between separators.
fn cut(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    let result = call_plain(state, filter, operands)?;
    let Some(input) = operands[0].as_str() else {
        return Ok(result);
    };
    let separator = operands.get(1).and_then(Value::as_str);
    let separator = plain_text(separator.unwrap_or_default());

    let text = plain_text(input);
    let mut rest = text.as_str();
    let mut originals = input.chars();
    let mut take = |part: &str| String::from_iter(originals.by_ref().take(part.chars().count()));
    let mut restore = |piece: Value| {
        let part = piece.as_str().unwrap_or_default();
        let Some((skipped, after)) = rest.split_once(part) else {
            return piece;
        };
        take(skipped);
        let original = take(part);
        take(&separator);
        rest = after.strip_prefix(&separator).unwrap_or_default();
        with_safety_of(&piece, original)
    };
    match result.kind() {
        ValueKind::String => Ok(restore(result)),
        _ => Ok(result.try_iter()?.map(restore).collect()),
    }
}

/// For a filter that returns one or several elements of its input.
fn pick(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    let result = call_plain(state, filter, operands)?;
    if changed(&operands[0], &plain_text).is_none() {
        return Ok(result);
    }

    let key = |element: &Value| format!("{:?}", plain(element));
    let mut originals = BTreeMap::<String, VecDeque<Value>>::new();
    for element in operands[0].try_iter()? {
        originals
            .entry(key(&element))
            .or_default()
            .push_back(element);
    }
    let is_element = result.kind() != ValueKind::Seq || originals.contains_key(&key(&result));
    let mut restore = |element: Value| {
        let equal = originals.get_mut(&key(&element));
        equal.and_then(VecDeque::pop_front).unwrap_or(element)
    };
    if is_element {
        return Ok(restore(result));
    }
    Ok(result.try_iter()?.map(restore).collect())
}

fn replace(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    // The built-in filter rejects missing and undefined operands.
    let checked = call_plain(state, filter, operands)?;
    let input = printable(&operands[0]).to_string();
    let from = plain(&operands[1]).to_string();
    let to = printable(&operands[2]).to_string();
    // In `replace('+', '\\+')`, the second plus still belongs to the data.
    let repeated = matches!(&*from, "+" | "=").then(|| protect(&from, &from));

    let mut originals = input.chars();
    let mut text = String::new();
    for (index, kept) in plain_text(&input).split(&from).enumerate() {
        if index > 0 {
            let found = String::from_iter(originals.by_ref().take(from.chars().count()));
            match &repeated {
                Some(repeated) => text.push_str(&to.replace(repeated, &found)),
                // So does the result of `replace('&amp;', '&')`.
                None if found.contains('&') && plain_text(&to) == "&" => text.push('&'),
                None => text.push_str(&to),
            }
        }
        text.extend(originals.by_ref().take(kept.chars().count()));
    }
    Ok(with_safety_of(&checked, text))
}

fn format(state: &State<'_, '_>, filter: &Value, operands: &[Value]) -> Result<Value, Error> {
    let pattern = map_text(&operands[0], &with_plain_specifiers);
    let has_keys = pattern.as_str().is_some_and(|it| it.contains("%("));
    let prepare = if has_keys { Value::clone } else { printable };
    let mut prepared = vec![pattern];
    prepared.extend(operands[1..].iter().map(prepare));
    filter.call(state, &prepared)
}

/// Makes specifiers such as `%+d` and `%(key)s` readable for the filter `format`.
fn with_plain_specifiers(pattern: &str) -> String {
    let mut text = String::new();
    let mut rest = pattern.chars().peekable();
    while let Some(c) = rest.next() {
        if unprotected(c) != '%' {
            text.push(c);
        } else if let Some(percent) = rest.next_if_eq(&protected('%')) {
            // This is the start of an escape sequence, as in `%%20`.
            text.push(percent);
        } else {
            text.push('%');
            let mut is_in_key = false;
            for c in rest.by_ref().map(unprotected) {
                text.push(c);
                is_in_key = c == '(' || is_in_key && c != ')';
                if !is_in_key && (c == '%' || c.is_ascii_alphabetic()) {
                    break;
                }
            }
        }
    }
    text
}
