//! Converts between a definition and the fields of its form.
//!
//! Each setting appears in exactly one place: in a plain field if it fits one, and otherwise in the
//! YAML field. Both are merged into one document for the API's parser. A value from a plain field
//! gets an artificial line number, which leads an error back to that field.

use config_reader::error::Errors;
use config_reader::yaml::Reader;
use config_reader::{Key, Kind, Node, Position, is_empty};
use health::{Definition, check_name};
use maud::{Markup, html};
use probes::Probe;
use probes::target::{parse_target_node, target_to_json};
use serde_json::Value;

use super::secrets;
use crate::web::api::Problem;
use crate::web::ui::form::{Field, Form};
use crate::web::ui::yaml;

const fn field(
    name: &'static str,
    label: &'static str,
    example: &'static str,
    hint: &'static str,
) -> Field {
    Field {
        name,
        label,
        hint,
        example,
    }
}

pub(super) const NAME: Field = field("name", "Name", "shop", "");
const KIND: Field = field("kind", "Probe", "", "");
const ADDRESS: Field = field(
    "address",
    "Address",
    "https://shop.example/healthz",
    "A URL or host:port. For icmp a host, for dns the name to look up, and for push the time between heartbeats.",
);
const STATUS: Field = field("status", "Expected status", "200-299", "");
const BODY: Field = field("body", "Body regex", "Any body", "");
const INTERVAL: Field = field("interval", "Interval", "10s", "");
const TIMEOUT: Field = field("timeout", "Timeout", "2s", "");
const FALL: Field = field("fall", "Failures until down", "3", "");
const RISE: Field = field("rise", "Successes until up", "2", "");
const GROUP: Field = field("group", "Group", "None", "");
const PUBLIC: Field = field("public", "Name on the public page", "Not shown", "");
const LABELS: Field = field("labels", "Labels", "team=pay, env=prod", "");
pub(super) const SETTINGS: Field = field(
    "settings",
    "More settings (YAML)",
    "http:\n  headers: { Accept: application/json }\ndepends_on: [gateway]",
    "Any other keys of a target, as in the config file. *** stands for a stored secret, which is kept unless you replace it or change the host.",
);

/// The fields that hold one setting each, and the keys that lead to that setting.
const PLAIN: [(Field, &[&str]); 8] = [
    (STATUS, &["http", "expect", "status"]),
    (BODY, &["http", "expect", "body", "matches"]),
    (INTERVAL, &["interval"]),
    (TIMEOUT, &["timeout"]),
    (FALL, &["fall"]),
    (RISE, &["rise"]),
    (GROUP, &["group"]),
    (PUBLIC, &["labels", "status_page"]),
];

/// The first artificial line number. No form has this many lines.
const FIELD_LINES: u32 = 1 << 24;

pub(super) fn fields(form: &Form) -> Markup {
    let kinds = Vec::from_iter(kinds().map(|kind| (kind, kind)));
    html! {
        div.fields.probe { (form.select(KIND, &kinds)) (form.input(ADDRESS)) }
        div.fields.http { (form.input(STATUS)) (form.input(BODY)) }
        div.fields { @for it in [INTERVAL, TIMEOUT, FALL, RISE] { (form.input(it)) } }
        div.fields.wide { @for it in [GROUP, LABELS, PUBLIC] { (form.input(it)) } }
        (form.textarea(SETTINGS, form.raw(SETTINGS.name).lines().count().clamp(4, 24) + 1))
    }
}

/// The kinds that an API target may use.
fn kinds() -> impl Iterator<Item = &'static str> {
    Probe::kinds().filter(|kind| *kind != "exec")
}

/// The probe's key for the value of [`ADDRESS`].
fn address_key(kind: &str, address: &str) -> &'static str {
    match kind {
        "http" | "websocket" => "url",
        "postgres" if address.contains("://") => "url",
        "dns" => "name",
        "push" => "every",
        _ => "address",
    }
}

/// The form of an existing target. Fails if saving that form unchanged would change the target.
pub(super) fn fill(definition: &Definition) -> Result<Form, Problem> {
    let (mut form, mut rest) = (Form::default(), target_to_json(definition));
    let kind = probes::kind_of(definition.probe.tag());
    take(&mut rest, &["name"], |_| Some(String::new()));
    form.set(KIND.name, kind);
    for key in ["url", "address", "name", "every"] {
        let fits = |value: &Value| line(value).filter(|text| address_key(kind, text) == key);
        if let Some(address) = take(&mut rest, &[kind, key], fits) {
            form.set(ADDRESS.name, address);
        }
    }
    for (field, keys) in PLAIN {
        let fits = |value: &Value| match value.as_array().map(Vec::as_slice) {
            Some([only]) => line(only),
            Some(codes) if field.name == STATUS.name => Some(
                codes
                    .iter()
                    .map(line)
                    .collect::<Option<Vec<_>>>()?
                    .join(", "),
            ),
            _ => line(value),
        };
        form.set(field.name, take(&mut rest, keys, fits).unwrap_or_default());
    }
    let labels = definition.labels.iter().filter_map(|(key, _)| {
        take(&mut rest, &["labels", key], |value| {
            let pair = format!("{}={}", line(&Value::from(&**key))?, line(value)?);
            (!pair.contains(',') && !key.contains('=')).then_some(pair)
        })
    });
    form.set(LABELS.name, Vec::from_iter(labels).join(", "));
    form.set(SETTINGS.name, yaml::write(&rest));
    match read(&mut form, &definition.name, Some(definition)) {
        Some(same) if same == *definition => Ok(form),
        _ => Err(Problem::conflict(
            "this form cannot preserve all settings of the target; replace the target through the API",
        )),
    }
}

/// The value as text, if a one-line field returns it unchanged.
fn line(value: &Value) -> Option<String> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return None,
    };
    (!text.is_empty() && text.trim() == text && !text.contains(char::is_control)).then_some(text)
}

/// Removes the value at `keys` if `fits` converts it, and the mappings that this leaves empty.
fn take(
    value: &mut Value,
    keys: &[&str],
    fits: impl FnOnce(&Value) -> Option<String>,
) -> Option<String> {
    let (object, (key, deeper)) = (value.as_object_mut()?, keys.split_first()?);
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

/// The definition that a form describes, with the secrets of `current` in place of their
/// placeholders. Returns `None` if the form has errors, which are recorded at their fields.
pub(super) fn read(
    form: &mut Form,
    name: &str,
    current: Option<&Definition>,
) -> Option<Definition> {
    let checked = check_name(name).map_err(|why| form.fail(NAME.name, why.to_string()));
    let mut document = Document::of(form)?;
    document.add_fields(form);
    if let Some(current) = current {
        for (at, message) in secrets::restore(&mut document.root, current) {
            document.fail(form, at.line, message);
        }
    }
    let name = checked.map_or("unnamed", |()| name);
    let root = std::mem::replace(&mut document.root.kind, Kind::Refused);
    // As in the API, no variable is defined.
    let parsed = parse_target_node(name, node(0, root), &|_| None);
    for error in parsed.as_ref().err().into_iter().flatten() {
        document.fail(form, error.line, &error.message);
    }
    parsed.ok().filter(|_| form.is_valid())
}

struct Document {
    root: Node<'static>,
    /// The field of each artificial line.
    fields: Vec<&'static str>,
}

fn node(line: u32, kind: Kind<'static>) -> Node<'static> {
    let at = Position { line, column: 1 };
    Node { at, kind }
}

impl Document {
    /// Parses the YAML field.
    fn of(form: &mut Form) -> Option<Self> {
        let text = config_reader::json::to_yaml(form.raw(SETTINGS.name)).into_owned();
        let mut errors = Errors::default();
        let parsed = Reader::open(&text).and_then(|reader| {
            let Some(mut reader) = reader else {
                return Ok(None);
            };
            let root = reader.node(&mut errors)?;
            reader.close().map(|()| Some(root.into_owned()))
        });
        let mut root = node(0, Kind::Map(Vec::new()));
        match parsed.map(|root| root.filter(|root| !is_empty(root))) {
            Ok(None) => {}
            Ok(Some(given)) if matches!(given.kind, Kind::Map(_)) => root.kind = given.kind,
            Ok(Some(other)) => errors.push(
                other.at,
                "expected keys with values, such as 'confirm: 1'".to_owned(),
            ),
            Err(error) => errors.push(error.at, error.message),
        }
        let document = Self {
            root,
            fields: Vec::new(),
        };
        let errors = errors.into_sorted("");
        for error in &errors {
            document.fail(form, error.line, &error.message);
        }
        errors.is_empty().then_some(document)
    }

    fn add_fields(&mut self, form: &mut Form) {
        let (kind, address) = (
            form.get(KIND.name).to_owned(),
            form.get(ADDRESS.name).to_owned(),
        );
        let in_settings = Probe::kinds().find(|kind| self.has(kind));
        if self.has("name") {
            form.fail(SETTINGS.name, "the name cannot be set here; remove 'name'");
        }
        match in_settings {
            // The node rejects the probe and explains why.
            Some(other) if !kinds().any(|known| known == other) => {}
            Some(other) if other != kind => {
                form.fail(
                    KIND.name,
                    format!("the settings below are for '{other}'; choose it or change them"),
                );
            }
            Some(_) if address.is_empty() => {}
            _ if kind == "http_steps" => match address.is_empty() {
                true => form.fail(SETTINGS.name, "list the steps here, under 'http_steps'"),
                false => form.fail(ADDRESS.name, "each step has its own URL; clear the field"),
            },
            _ if !kinds().any(|known| known == kind) => form.fail(KIND.name, "choose a probe"),
            _ => {
                // A key that the probe lacks has to be added in the YAML field.
                let probe = node(self.line_for(SETTINGS), Kind::Map(Vec::new()));
                insert(&mut self.root, &[&kind], probe);
                self.add(
                    form,
                    ADDRESS,
                    &[&kind, address_key(&kind, &address)],
                    &address,
                );
            }
        }
        for (field, keys) in PLAIN {
            match form.get(field.name).to_owned() {
                text if text.is_empty() => {}
                _ if keys[0] == "http" && kind != "http" => {
                    form.fail(
                        field.name,
                        "this applies only to http probes; clear the field",
                    );
                }
                text => self.add(form, field, keys, &text),
            }
        }
        let labels = form.get(LABELS.name).to_owned();
        for pair in labels.split(',').filter(|pair| !pair.trim().is_empty()) {
            match pair
                .split_once('=')
                .map(|(key, value)| (key.trim(), value.trim()))
            {
                Some((key, value)) => self.add(form, LABELS, &["labels", key], value),
                None => form.fail(
                    LABELS.name,
                    format!("expected name=value, not '{}'", pair.trim()),
                ),
            }
        }
    }

    fn has(&self, key: &str) -> bool {
        matches!(&self.root.kind, Kind::Map(pairs) if pairs.iter().any(|pair| pair.0.text == key))
    }

    fn line_for(&mut self, field: Field) -> u32 {
        self.fields.push(field.name);
        FIELD_LINES + self.fields.len() as u32 - 1
    }

    fn add(&mut self, form: &mut Form, field: Field, keys: &[&str], text: &str) {
        let line = self.line_for(field);
        let scalar = |text: &str| Kind::Scalar {
            text: text.trim().to_owned().into(),
            plain: false,
        };
        let value = if field.name == STATUS.name {
            Kind::List(
                text.split(',')
                    .map(|code| node(line, scalar(code)))
                    .collect(),
            )
        } else if field.name == ADDRESS.name && text.is_empty() {
            form.fail(field.name, "enter the address to check");
            Kind::Refused
        } else {
            scalar(text)
        };
        if insert(&mut self.root, keys, node(line, value)).is_none() {
            let key = keys.join(".");
            form.fail(
                field.name,
                format!("'{key}' conflicts with another value in this form; remove one"),
            );
        }
    }

    fn fail(&self, form: &mut Form, line: u32, message: &str) {
        match line.checked_sub(FIELD_LINES) {
            Some(index) => {
                let name = self.fields[index as usize];
                form.fail(name, message.trim_start_matches(&format!("'{name}': ")));
            }
            // An error of the whole target is usually a consequence of the field errors.
            None if line == 0 && !form.is_valid() => {}
            None if line == 0 => form.fail("", message),
            None => form.fail(SETTINGS.name, format!("line {line}: {message}")),
        }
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
    let (at, text) = (value.at, (*key).to_owned().into());
    let mut inner = node(at.line, Kind::Map(Vec::new()));
    match deeper {
        [] => inner = value,
        _ => insert(&mut inner, deeper, value)?,
    }
    pairs.push((Key { at, text }, inner));
    Some(())
}
