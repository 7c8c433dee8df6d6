//! Converts between one field of the target form and the value of its config key.

use config_reader::escape;
use config_reader::expand::expand;
use maud::Html;
use probes::profile::Profile;
use serde_json::{Value, json};

use super::fields::{self, Filter};
use crate::ui::common::document::{Control, Document, Setting, labels, line, take, text};
use crate::ui::common::failure::REGEX_SYNTAX;
use crate::ui::common::form::{Field, Form};

type Keys = &'static [&'static str];

/// A [`Setting`] whose keys depend on the target's kind.
pub(super) struct Input {
    pub(super) field: Field,
    pub(super) shape: Shape,
    /// The keys for each kind, starting with its name, or the keys of a setting outside the probe.
    pub(super) places: &'static [Keys],
    /// The kinds to which a setting outside the probe applies; `None` for all.
    pub(super) only: Option<Filter>,
}

#[derive(Clone, Copy)]
pub(super) enum Shape {
    Plain(Control),
    /// Several lines of text.
    Lines,
    /// `name=value` pairs, separated by commas.
    Labels,
    /// One item of a list. The fields of one list are in the order of their items.
    Item(Item),
    /// A further field of an item.
    Part(Control),
}

#[derive(Clone, Copy)]
pub(super) enum Item {
    /// A regex that finds plain text.
    Keyword,
    Regex,
    Send,
    Expect,
    /// A JSON rule, whose own field is its path.
    Rule,
}

const COMPARISON: &str = "json_comparison";
const COMPARED: &str = "json_value";
const ESCAPES: [(&str, &str); 3] = [("\r", r"\r"), ("\n", r"\n"), ("\t", r"\t")];

impl Input {
    /// Returns `None` if `kind` lacks this field.
    pub(super) fn keys(&self, kind: &str) -> Option<Keys> {
        let is_shared = |keys: Keys| Profile::named(keys[0]).is_none();
        let is_included = self
            .only
            .is_none_or(|only| Profile::named(kind).is_some_and(only));
        let mut places = self.places.iter().copied();
        places.find(|keys| keys[0] == kind || is_shared(keys) && is_included)
    }

    pub(super) const fn setting(&self, keys: Keys, control: Control) -> Setting {
        Setting {
            field: self.field,
            keys,
            control,
        }
    }

    pub(super) const fn control(&self) -> Control {
        match self.shape {
            Shape::Plain(control) | Shape::Part(control) => control,
            Shape::Lines => Control::Template,
            Shape::Labels | Shape::Item(_) => Control::Text,
        }
    }

    pub(super) fn show(&self, form: &Form) -> Html {
        self.setting(&[], self.control()).show(form)
    }

    /// Moves the value from `rest` to the form, if the field would return it unchanged.
    pub(super) fn fill(&self, kind: &str, form: &mut Form, rest: &mut Value) {
        let Some(keys) = self.keys(kind) else { return };
        let shown = match self.shape {
            Shape::Plain(control) => return self.setting(keys, control).fill(form, rest),
            Shape::Part(_) => None,
            Shape::Lines => take(rest, keys, |value| {
                let lines = expand(value.as_str()?, &|_| None).ok()?;
                let fits = !lines.contains(['\r', '\0']) && !lines.trim().is_empty();
                (fits && *value == *escape(&lines)).then_some(lines)
            }),
            Shape::Labels => Some(take_labels(rest)),
            Shape::Item(_) => take(rest, keys, |list| {
                let siblings = || fields::all().filter(|it| it.keys(kind) == Some(keys));
                let fields = fields_of(list, siblings())?;
                for Field { name, .. } in siblings().map(|it| it.field) {
                    form.set(name, fields.raw(name));
                }
                Some(fields.raw(self.field.name).to_owned())
            }),
        };
        if let Some(shown) = shown {
            form.set(self.field.name, shown);
        }
    }

    /// Adds the value of the field, unless it is empty.
    pub(super) fn add(&self, keys: Keys, form: &mut Form, document: &mut Document) {
        let field = self.field;
        let given = form.get(self.field.name).to_owned();
        match self.shape {
            _ if given.is_empty() => {}
            // Only a single value can be a keyword, as in `each: all`.
            Shape::Plain(Control::List) if !given.contains(',') => {
                document.set(form, field, keys, &text(&given));
            }
            Shape::Plain(control) => document.add(form, &self.setting(keys, control)),
            Shape::Lines => {
                let lines = Value::from(escape(form.raw(field.name)));
                document.set(form, field, keys, &lines);
            }
            Shape::Labels => {
                for (name, value) in labels(&given) {
                    document.set(form, field, &["labels", name], &text(value));
                }
            }
            Shape::Item(item) => match item.value(&given, form) {
                Ok(value) => document.push(form, field, keys, value),
                Err(why) => form.fail(COMPARED, why),
            },
            Shape::Part(_) if form.get("json_path").is_empty() => {
                form.fail(
                    field.name,
                    "the JSON path is missing; enter it, or clear this field",
                );
            }
            Shape::Part(_) => {}
        }
    }
}

/// Removes the labels that fit their field, except the one that has a field of its own.
fn take_labels(rest: &mut Value) -> String {
    let all = rest["labels"].as_object().cloned().unwrap_or_default();
    let keys = all.keys().filter(|key| *key != "status_page");
    let pairs = keys.filter_map(|key| {
        take(rest, &["labels", key], |value| {
            let pair = format!("{key}={}", line(value)?);
            (!pair.contains(',') && !key.contains('=') && key.trim() == key).then_some(pair)
        })
    });
    Vec::from_iter(pairs).join(", ")
}

/// The fields for all items of `list`. A list is never split between fields and YAML.
fn fields_of<'a>(list: &Value, inputs: impl Iterator<Item = &'a Input>) -> Option<Form> {
    let mut items = list.as_array()?.iter().peekable();
    let mut form = Form::default();
    for input in inputs {
        let (Shape::Item(item), Some(&next)) = (input.shape, items.peek()) else {
            continue;
        };
        let shown = item.text(next, &mut form);
        if let Some(shown) = shown.filter(|it| item.value(it, &form).as_ref() == Ok(next)) {
            form.set(input.field.name, shown);
            items.next();
        }
    }
    items.next().is_none().then_some(form)
}

impl Item {
    fn value(self, given: &str, form: &Form) -> Result<Value, &'static str> {
        Ok(match self {
            Self::Keyword => {
                let quoted = |c| {
                    REGEX_SYNTAX
                        .contains(c)
                        .then_some('\\')
                        .into_iter()
                        .chain([c])
                };
                text(&String::from_iter(given.chars().flat_map(quoted)))
            }
            Self::Regex => text(given),
            Self::Send => {
                let decode = |part: &str| {
                    let replace = |text: String, (real, written)| text.replace(written, real);
                    ESCAPES.into_iter().fold(part.to_owned(), replace)
                };
                let sent = Vec::from_iter(given.split(r"\\").map(decode)).join(r"\");
                json!({ "send": escape(&sent) })
            }
            Self::Expect => json!({ "expect": text(given) }),
            Self::Rule => rule(given, form.get(COMPARISON), form.get(COMPARED))?,
        })
    }

    /// The inverse of [`Self::value`], which the caller verifies. Further fields are set in `form`.
    fn text(self, value: &Value, form: &mut Form) -> Option<String> {
        match self {
            Self::Keyword => {
                let parts = line(value)?;
                Some(Vec::from_iter(parts.split(r"\\").map(|it| it.replace('\\', ""))).join(r"\"))
            }
            Self::Regex => line(value),
            Self::Send => {
                let sent = value["send"].as_str()?.replace('\\', r"\\");
                let replace = |text: String, (real, written)| text.replace(real, written);
                line(&ESCAPES.into_iter().fold(sent, replace).into())
            }
            Self::Expect => line(&value["expect"]),
            Self::Rule => {
                let (comparison, compared) = value.as_object()?.iter().find(|it| it.0 != "path")?;
                let is_json = |text: &str| serde_json::from_str::<Value>(text).is_ok();
                let compared = match (&**comparison, compared) {
                    ("exists" | "absent", _) => String::new(),
                    ("matches", _) => line(compared)?,
                    (_, Value::String(plain)) if !is_json(plain) => line(compared)?,
                    _ => line(&compared.to_string().into())?,
                };
                form.set(
                    COMPARISON,
                    if comparison == "equals" {
                        ""
                    } else {
                        comparison
                    },
                );
                form.set(COMPARED, compared);
                line(&value["path"])
            }
        }
    }
}

/// A value that is not valid JSON is a string.
fn rule(path: &str, comparison: &str, value: &str) -> Result<Value, &'static str> {
    let value = match (comparison, value) {
        ("exists" | "absent", "") => true.into(),
        ("exists" | "absent", _) => return Err("this comparison takes no value; clear the field"),
        (_, "") => return Err("enter the value to compare with, or choose 'exists'"),
        ("matches", _) => text(value),
        _ => serde_json::from_str(&escape(value)).unwrap_or_else(|_| text(value)),
    };
    let root = match path.chars().next() {
        Some('$') => "",
        Some('.' | '[') => "$",
        _ => "$.",
    };
    let comparison = if comparison.is_empty() {
        "equals"
    } else {
        comparison
    };
    Ok(json!({ "path": text(&format!("{root}{path}")), comparison: value }))
}
