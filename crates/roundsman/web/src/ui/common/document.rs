//! Converts between the fields of a form and the keys of a config item, so that forms and files share a parser.
//!
//! Each key appears in exactly one place: in a [`Setting`] if its value fits, and otherwise in a YAML field.
//! A [`Document`] merges both. A value from a setting gets an artificial line number, which leads an error
//! of the parser back to its field.

use config_reader::error::Errors;
use config_reader::expand::expand;
use config_reader::yaml::document;
use config_reader::{
    ConfigError, Diagnostic, ErrorKind, Key, Kind, Node, Position, escape, is_empty, message, term,
};
use maud::Html;
use serde_json::Value;

use super::form::{Field, Form};
use super::labels::Labels;
use super::units;

/// The first artificial line number. No form has this many lines.
const FIELD_LINES: u32 = 1 << 24;
/// The value of a label that was entered without one. Imported tags of Uptime Kuma have the same.
pub(crate) const BARE_LABEL: &str = "true";

/// A field, and the keys that lead to its value. An empty field leaves the key out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) field: Field,
    pub(crate) keys: &'static [&'static str],
    pub(crate) control: Control,
}

/// How a value is entered. Except in a template, `${` is text, not a variable.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Control {
    Text,
    /// A duration, in seconds unless it has a unit.
    Duration,
    /// A duration with a choice of units. The handler must call [`units::join`] on a submitted form.
    Units,
    /// Several lines, which are kept as they are.
    Template,
    /// A list, separated by commas.
    List,
    /// A mapping, with one `name: value` per line.
    Pairs,
    /// One of these values, each with its label. The first is usually empty, for the default.
    Choice(&'static [(&'static str, &'static str)]),
    /// A checkbox that sets the key to this value.
    Flag(bool),
}

impl Setting {
    pub(crate) fn show(&self, form: &Form) -> Html {
        let rows = form.raw(self.field.name).lines().count().clamp(1, 16) + 1;
        match self.control {
            Control::Text | Control::Duration | Control::List => form.input(self.field),
            Control::Units => units::show(form, self.field),
            Control::Template | Control::Pairs => form.textarea(self.field, rows),
            Control::Choice(options) => form.select(self.field, options),
            Control::Flag(_) => form.checkbox(self.field),
        }
    }

    /// Moves this setting's value from `rest` to the form, if the field would return it unchanged.
    pub(crate) fn fill(&self, form: &mut Form, rest: &mut Value) {
        let item = |value: &Value| line(value).filter(|text| !text.contains(','));
        let pair = |(key, value): (&String, &Value)| {
            let is_plain = !key.contains([':', '$']) && line(&Value::from(&**key)).is_some();
            Some(format!("{key}: {}", line(value).filter(|_| is_plain)?))
        };

        let fits = |value: &Value| match (self.control, value) {
            (Control::Text | Control::Duration | Control::Units, value) => line(value),
            (Control::Template, Value::String(text)) if !text.contains('\r') => Some(text.clone()),
            (Control::List, Value::Array(all)) => {
                Some(all.iter().map(item).collect::<Option<Vec<_>>>()?.join(", "))
            }
            (Control::List, value) => item(value),
            (Control::Pairs, Value::Object(all)) => {
                Some(all.iter().map(pair).collect::<Option<Vec<_>>>()?.join("\n"))
            }
            (Control::Choice(all), value) => line(value).filter(|it| all.iter().any(|o| o.0 == it)),
            (Control::Flag(set), Value::Bool(given)) if set == *given => Some("on".to_owned()),
            _ => None,
        };

        let fits = |value: &Value| fits(value).filter(|text| !text.trim().is_empty());
        if let Some(text) = take(rest, self.keys, fits) {
            form.set(self.field.name, text);
        }
        if matches!(self.control, Control::Units) {
            units::simplify(form, self.field);
        }
    }
}

/// The value as text, if a one-line field returns it unchanged.
pub(crate) fn line(value: &Value) -> Option<String> {
    let text = match value {
        Value::String(text) => expand(text, &|_| None)
            .ok()
            .filter(|it| escape(it) == *text)?,
        Value::Number(number) => number.to_string(),
        _ => return None,
    };
    (!text.is_empty() && text.trim() == text && !text.contains(char::is_control)).then_some(text)
}

/// Removes the value at `keys` if `fits` converts it, and the mappings that this leaves empty.
pub(crate) fn take(
    value: &mut Value,
    keys: &[&str],
    fits: impl FnOnce(&Value) -> Option<String>,
) -> Option<String> {
    let object = value.as_object_mut()?;
    let (key, deeper) = keys.split_first()?;
    let inner = object.get_mut(*key)?;
    let text = match deeper {
        [] => fits(inner)?,
        _ => take(inner, deeper, fits)?,
    };
    if deeper.is_empty() || inner.as_object().is_some_and(|rest| rest.is_empty()) {
        object.remove(*key);
    }
    Some(text)
}

/// The keys of a submitted form.
pub(crate) struct Document {
    pub(crate) root: Node<'static>,
    yaml: Field,
    /// The field of each artificial line.
    fields: Vec<&'static str>,
    /// The settings that errors may refer to. [`Self::add`] records its own.
    pub(crate) labels: Labels,
}

fn node(line: u32, kind: Kind<'static>) -> Node<'static> {
    let at = Position { line, column: 1 };
    Node { at, kind }
}

impl Document {
    /// Begins with the keys in the field `yaml`. Returns `None` after an error, which is recorded there.
    pub(crate) fn of(form: &mut Form, yaml: Field) -> Option<Self> {
        let mut errors = Errors::default();
        let parsed = document(form.raw(yaml.name), &mut errors);
        let parsed = parsed.map(|root| root.map(Node::into_owned));

        let mut root = node(0, Kind::Map(Vec::new()));
        match parsed.map(|root| root.filter(|root| !is_empty(root))) {
            Ok(None) => {}
            Ok(Some(given)) if matches!(given.kind, Kind::Map(_)) => root.kind = given.kind,
            Ok(Some(other)) => errors.push(
                other.at,
                "expected keys with values, such as 'timeout: 5s'".to_owned(),
            ),
            Err(error) => errors.push(error.at, error.message),
        }

        let document = Self {
            root,
            yaml,
            fields: Vec::new(),
            labels: Labels::default(),
        };
        let errors = errors.into_sorted("");
        document.fail_all(form, &errors);
        errors.is_empty().then_some(document)
    }

    /// Whether the document has this key at its top level.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.get(&[key]).is_some()
    }

    pub(crate) fn get(&self, keys: &[&str]) -> Option<&Node<'static>> {
        let mut node = &self.root;
        for key in keys {
            let Kind::Map(pairs) = &node.kind else {
                return None;
            };
            let (_, value) = pairs.iter().find(|(name, _)| name.text == *key)?;
            node = value;
        }
        Some(node)
    }

    /// Adds the value of a setting's field, unless the field is empty.
    pub(crate) fn add(&mut self, form: &mut Form, setting: &Setting) {
        let Setting {
            field,
            keys,
            control,
        } = *setting;
        self.labels.add(*setting);

        let given = form.get(field.name).to_owned();
        let value = match control {
            _ if given.is_empty() => return,
            Control::Text | Control::Choice(_) => text(&given),
            Control::Duration | Control::Units => text(&with_unit(&given)),
            Control::Template => form.raw(field.name).into(),
            Control::Flag(value) => value.into(),
            Control::List => given
                .split(',')
                .filter(|it| !it.trim().is_empty())
                .map(text)
                .collect(),
            Control::Pairs => {
                for pair in given.lines().filter(|it| !it.trim().is_empty()) {
                    match pair.split_once(':') {
                        Some((key, value)) => {
                            self.set(form, field, &[keys, &[key.trim()]].concat(), &text(value))
                        }
                        None => form.fail(field.name, "each line must have the form 'name: value'"),
                    }
                }
                return;
            }
        };

        self.set(form, field, keys, &value);
    }

    /// Errors in the value are shown at `field`.
    pub(crate) fn set(&mut self, form: &mut Form, field: Field, keys: &[&str], value: &Value) {
        let value = self.node_at(field, value);
        if insert(&mut self.root, keys, value).is_none() {
            let message = message!(
                "{} conflicts with another value in this form; remove one",
                term::key(&keys.join("."))
            );
            form.fail(field.name, self.labels.reword(field.name, &message));
        }
    }

    /// Appends an item to the list at `keys`, which may not exist yet.
    pub(crate) fn push(&mut self, form: &mut Form, field: Field, keys: &[&str], item: Value) {
        let node = self.node_at(field, &item);
        let found = keys
            .iter()
            .try_fold(&mut self.root.kind, |parent, key| match parent {
                Kind::Map(pairs) => {
                    Some(&mut pairs.iter_mut().find(|it| it.0.text == *key)?.1.kind)
                }
                _ => None,
            });
        match found {
            Some(Kind::List(items)) => items.push(node),
            _ => self.set(form, field, keys, &vec![item].into()),
        }
    }

    fn node_at(&mut self, field: Field, value: &Value) -> Node<'static> {
        let mut node = config::items::node_of(value);
        move_to(&mut node, FIELD_LINES + self.fields.len() as u32);
        self.fields.push(field.name);
        node
    }

    /// Records the errors of a parser at their fields.
    pub(crate) fn fail_all(&self, form: &mut Form, errors: &[ConfigError]) {
        // After an invalid URL, a sink's parser misses the URL and reads no further keys.
        let is_consequence = |it: &ConfigError| match it.kind {
            ErrorKind::Missing => it.key == "url",
            ErrorKind::UnknownKey => it.line >= FIELD_LINES,
            _ => false,
        };
        let has_cause = !errors.iter().all(is_consequence);
        for error in errors
            .iter()
            .filter(|it| !(has_cause && is_consequence(it)))
        {
            self.fail(form, error.line, error.clone());
        }
    }

    /// Records an error at the field that `line` belongs to.
    pub(crate) fn fail(&self, form: &mut Form, line: u32, error: impl Into<Diagnostic>) {
        let error = without_files(error.into());
        let message = &error.message;
        let (name, message) = match line.checked_sub(FIELD_LINES) {
            Some(index) => {
                let name = self.fields[index as usize];
                (name, self.labels.reword(name, message))
            }
            // An error of the whole document is usually a consequence of the field errors.
            None if line == 0 && !form.is_valid() => return,
            None if line == 0 => ("", self.labels.reword("", message)),
            None => (self.yaml.name, format!("line {line}: {message}").into()),
        };
        form.fail(name, error.reworded(message));
    }
}

/// Replaces a message that offers a variable or a file, which only a config file can read.
fn without_files(error: Diagnostic) -> Diagnostic {
    const NO_VARIABLES: &str =
        "variables work only in config files; enter the value, or write '$${' for the text '${'";
    match error.kind {
        ErrorKind::UnsetVariable => Diagnostic::needs_file(NO_VARIABLES),
        ErrorKind::Missing if !error.key.is_empty() => {
            error.reworded(message!("{} is required", term::key(error.key)))
        }
        _ => error,
    }
}

/// The value of a one-line field.
pub(crate) fn text(text: &str) -> Value {
    escape(text.trim()).into()
}

/// A typed duration as a config file needs it: a number means seconds.
pub(crate) fn with_unit(typed: &str) -> String {
    let unit = if is_number(typed) { "s" } else { "" };
    format!("{typed}{unit}")
}

/// Whether a typed duration is a number without a unit.
pub(crate) fn is_number(typed: &str) -> bool {
    typed.ends_with(|c: char| c.is_ascii_digit()) && typed.parse::<f64>().is_ok()
}

/// The name and value of a typed label, such as `team=pay` or `critical`.
fn label(typed: &str) -> (&str, &str) {
    let (name, value) = typed.split_once('=').unwrap_or((typed, BARE_LABEL));
    (name.trim(), value.trim())
}

/// The labels in a field that separates them with commas.
pub(crate) fn labels(typed: &str) -> impl Iterator<Item = (&str, &str)> {
    typed
        .split(',')
        .filter(|it| !it.trim().is_empty())
        .map(label)
}

fn move_to(node: &mut Node<'_>, line: u32) {
    node.at.line = line;
    match &mut node.kind {
        Kind::List(items) => items.iter_mut().for_each(|item| move_to(item, line)),
        Kind::Map(pairs) => pairs.iter_mut().for_each(|(key, value)| {
            key.at.line = line;
            move_to(value, line);
        }),
        Kind::Scalar { .. } | Kind::Refused => {}
    }
}

/// Returns `None` if the place is taken, or lies inside a value that is not a mapping.
fn insert(parent: &mut Node<'static>, keys: &[&str], value: Node<'static>) -> Option<()> {
    let (Kind::Map(pairs), [key, deeper @ ..]) = (&mut parent.kind, keys) else {
        return None;
    };
    if let Some((_, inner)) = pairs.iter_mut().find(|pair| pair.0.text == *key) {
        return insert(inner, deeper, value);
    }
    let at = value.at;
    let text = (*key).to_owned().into();
    let mut inner = node(at.line, Kind::Map(Vec::new()));
    match deeper {
        [] => inner = value,
        _ => insert(&mut inner, deeper, value)?,
    }
    pairs.push((Key { at, text }, inner));
    Some(())
}
