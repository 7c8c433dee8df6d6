//! Converts between a definition and its form.

use base::Duration;
use config_reader::yaml;
use config_reader::{ConfigError, ErrorKind, message};
use health::{Definition, SecretSource, check_name};
use probes::Probe;
use probes::profile::Address;
use probes::target::{parse_target, parse_target_node, target_to_json};
use serde_json::{Value, json};
use service::items::submission;

use super::fields::{self, ADDRESS, KIND, NAME, SETTINGS, known_kind};
use super::{address, secrets, ticks};
use crate::problem::Problem;
use crate::ui::common::document::{Document, line, take, text};
use crate::ui::common::form::{Field, Form};

/// The timeout that an empty field stands for, unless the interval is shorter. A slow site is not down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The name of the field for a job's token.
pub(super) const PUSH_TOKEN: &str = "push_token";
/// The default of files and the API.
pub(super) const FILE_TIMEOUT: Duration = Duration::from_secs(2);

/// Like [`TIMEOUT`], for an existing target. One that has the default of the API keeps that.
pub(super) fn automatic_timeout(current: &Definition) -> Duration {
    let is_checked = !current.probe.is_push();
    if is_checked && current.timeout == FILE_TIMEOUT && current.interval > FILE_TIMEOUT {
        FILE_TIMEOUT
    } else {
        TIMEOUT
    }
}

/// What a form started from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// A new target, with the values that were prefilled.
    Defaults(&'a Form),
    Target(&'a Definition),
}

/// The form of an existing target. Fails if saving that form unchanged would change the target.
pub(super) fn fill(definition: &Definition) -> Result<Form, Problem> {
    let kind = probes::kind_of(definition.probe.tag());
    let keys = keys_of(definition);
    let mut only_yaml = Form::default();
    only_yaml.set(KIND.name, kind);
    only_yaml.set(SETTINGS.name, yaml::write::block(&keys));
    for mut form in [form_of(kind, keys), only_yaml] {
        let same = read(&mut form, &definition.name, Origin::Target(definition));
        if same.is_some_and(|it| it.with_title(definition.title()) == *definition) {
            return Ok(form);
        }
    }
    Err(Problem::conflict(
        message!("this form cannot preserve all settings of the target")
            .with_advice("replace the target through the API"),
    ))
}

/// The keys of a target, without its name, its title, its secrets and the values that an empty field stands for.
pub(super) fn keys_of(definition: &Definition) -> Value {
    let mut keys = target_to_json(definition);
    let timeout = if definition.probe.is_push() {
        definition.interval.min(FILE_TIMEOUT)
    } else {
        definition.interval.min(automatic_timeout(definition))
    };
    let implied: [(&[&str], Value); 8] = [
        (&["name"], keys["name"].clone()),
        (&["title"], keys["title"].clone()),
        (&["interval"], json!("10s")),
        (&["timeout"], json!(config_reader::duration_text(timeout))),
        (&["fall"], json!(3)),
        (&["rise"], json!(2)),
        (&["from", "down_if"], json!("majority")),
        (&["push", "grace"], derived_grace(&keys).unwrap_or_default()),
    ];
    for (place, implied) in implied {
        take(&mut keys, place, |value| {
            (*value == implied).then(String::new)
        });
    }
    keys
}

/// The grace time that a heartbeat's schedule has by default.
fn derived_grace(keys: &Value) -> Option<Value> {
    let mut push = keys["push"].as_object()?.clone();
    push.retain(|key, _| matches!(key.as_str(), "every" | "cron" | "zone"));
    let job = parse_target("job", &json!({ "push": push }).to_string(), &|_| None).ok()?;
    Some(target_to_json(&job)["push"]["grace"].take())
}

/// Puts each key into its field, or into the YAML field if it has none.
pub(super) fn form_of(kind: &str, mut rest: Value) -> Form {
    let mut form = Form::default();
    form.set(KIND.name, kind);
    for key in Address::KEYS {
        let fits = |value: &Value| line(value).filter(|text| address::key(kind, text) == key);
        if let Some(address) = take(&mut rest, &[kind, key], fits) {
            form.set(ADDRESS.name, address);
        }
    }
    fields::all().for_each(|input| input.fill(kind, &mut form, &mut rest));
    ticks::fill(&mut form, &mut rest);
    form.set(SETTINGS.name, yaml::write::block(&rest));
    form
}

/// The definition that a form describes, with the stored secrets in place of their placeholders.
/// Returns `None` if the form has errors, which are recorded at their fields.
pub(super) fn read(form: &mut Form, name: &str, origin: Origin<'_>) -> Option<Definition> {
    let checked = check_name(name).map_err(|why| form.fail(NAME.name, why.to_string()));
    let mut document = Document::of(form, SETTINGS)?;
    if let Some(key) = ["name", "title"].into_iter().find(|key| document.has(key)) {
        form.fail(
            SETTINGS.name,
            format!("the name cannot be set here; remove '{key}'"),
        );
    }

    let kind = kind(form, &document).map_err(|why| why.record(form)).ok()?;
    document.labels = fields::labels(kind);
    add_address(form, &mut document, kind);
    add_inputs(form, &mut document, kind, origin);
    ticks::read(form, &mut document);
    if let Origin::Target(current) = origin {
        for (at, message) in secrets::restore(&mut document.root, current) {
            document.fail(form, at.line, message);
        }
    }

    let name = checked.map_or("unnamed", |()| name);
    let root = document.root.clone();
    // As in the API, no variable is defined.
    let parsed = parse_target_node(name, root, &|_| None);
    let has_field = |name| fields::all().any(|it| it.field.name == name && it.keys(kind).is_some());
    for error in parsed.as_ref().err().into_iter().flatten() {
        match own_error(error).filter(|(field, _)| has_field(*field)) {
            Some((field, message)) => form.fail(field, message),
            None => document.fail(form, error.line, error.clone()),
        }
    }

    let mut definition = parsed.ok().filter(|_| form.is_valid())?;
    if !document.has("timeout") && !definition.probe.is_push() {
        definition.timeout = definition.interval.min(match origin {
            Origin::Defaults(_) => TIMEOUT,
            Origin::Target(current) => automatic_timeout(current),
        });
    }
    Some(definition)
}

/// The field and the text for an error that concerns several keys, and so has no position of its own.
fn own_error(error: &ConfigError) -> Option<(&'static str, &'static str)> {
    Some(match (error.kind, error.key) {
        (ErrorKind::Missing, "basic.username" | "basic.password") => {
            ("password", "enter both a user name and a password")
        }
        (ErrorKind::Missing | ErrorKind::Conflict, "dialogue") => {
            ("send", "enter the text to send")
        }
        (ErrorKind::Missing, "push.cron") => (
            "zone",
            "a time zone needs a cron schedule; enter one, or clear this field",
        ),
        (ErrorKind::Conflict, "auth") => (
            "bearer",
            "only one kind of authentication is allowed; remove the others",
        ),
        (ErrorKind::Conflict, "push.every") => {
            ("every", "enter either a period or a cron schedule")
        }
        _ => return None,
    })
}

/// Why a form has no usable kind.
enum KindError {
    /// The YAML field has a probe of this kind, but another kind is chosen.
    OtherInYaml(&'static str),
    /// No kind is chosen, and the address has a scheme that implies none.
    UnknownScheme,
    /// The chosen kind is not in the list.
    UnknownKind,
}

impl KindError {
    fn record(self, form: &mut Form) {
        match self {
            Self::OtherInYaml(other) => form.fail(
                KIND.name,
                format!("the YAML below is for '{other}'; choose that kind, or change the YAML"),
            ),
            Self::UnknownScheme => form.fail(
                ADDRESS.name,
                "no kind of check has this scheme; to check the port, enter host:port",
            ),
            Self::UnknownKind => form.fail(KIND.name, "choose a kind from the list"),
        }
    }
}

/// The chosen kind, or else the one that the YAML field or the address implies.
fn kind(form: &Form, document: &Document) -> Result<&'static str, KindError> {
    let chosen = form.get(KIND.name);

    if let Some(in_yaml) = Probe::kinds().find(|kind| document.has(kind)) {
        let agrees = chosen.is_empty() || chosen == in_yaml;
        // The node rejects a kind that this form lacks, and explains why.
        let is_left_to_node = known_kind(in_yaml).is_none();
        return if agrees || is_left_to_node {
            Ok(in_yaml)
        } else {
            Err(KindError::OtherInYaml(in_yaml))
        };
    }

    if chosen.is_empty() {
        address::kind(form.get(ADDRESS.name)).ok_or(KindError::UnknownScheme)
    } else {
        known_kind(chosen).ok_or(KindError::UnknownKind)
    }
}

fn add_address(form: &mut Form, document: &mut Document, kind: &'static str) {
    let given = form.get(ADDRESS.name).to_owned();
    match kind {
        _ if given.is_empty() && document.has(kind) => {}
        "push" if given.is_empty() => document.set(form, KIND, &[kind], &json!({})),
        "http_steps" if given.is_empty() => {
            form.fail(SETTINGS.name, "list the steps here, under 'http_steps'");
        }
        // The node rejects a kind that this form lacks, and explains why.
        _ if known_kind(kind).is_some() && !address::is_needed(kind) => {
            form.fail(ADDRESS.name, "this kind has no address; clear the field");
        }
        _ if given.is_empty() => form.fail(ADDRESS.name, "enter the address to check"),
        _ => {
            let value = text(&address::complete(kind, &given));
            document.set(form, ADDRESS, &[kind, address::key(kind, &given)], &value);
            match address::implies_tls(kind, &given) {
                Some(true) => form.set("tls", "on"),
                Some(false) => {}
                None => form.fail(
                    ADDRESS.name,
                    "this scheme does not apply to the chosen kind; enter host:port",
                ),
            }
        }
    }
}

fn add_inputs(form: &mut Form, document: &mut Document, kind: &str, origin: Origin<'_>) {
    // Without a probe, the fields would only repeat the error.
    let has_probe = document.has(kind);
    for input in fields::all() {
        let Field { name, .. } = input.field;
        let is_prefilled = matches!(origin, Origin::Defaults(it) if it.get(name) == form.get(name));
        match input.keys(kind) {
            Some(keys) if has_probe || keys[0] != kind => input.add(keys, form, document),
            None if !form.get(name).is_empty() && !is_prefilled => {
                form.fail(
                    name,
                    "this does not apply to the chosen kind; clear the field",
                );
            }
            _ => {}
        }
    }
}

fn new_token() -> String {
    format!(
        "{:032x}",
        u128::from_be_bytes(submission::unique("heartbeat token"))
    )
}

/// Enters a new token in the form of a job that has none.
pub(super) fn propose_token(form: &mut Form) {
    if form.get(KIND.name) == "push" && form.get(PUSH_TOKEN).is_empty() {
        form.set(PUSH_TOKEN, new_token());
        form.focus(PUSH_TOKEN);
    }
}

/// Gives a heartbeat a token unless it has one, so that its URL works without other credentials.
pub(super) fn with_token(definition: Definition) -> Definition {
    let Probe::Push(mut push) = Probe::of(&definition) else {
        return definition;
    };
    push.token
        .get_or_insert(SecretSource::Text(new_token().into()));
    let probe = Probe::Push(push).spec();
    Definition {
        probe,
        ..definition
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::common::labels::BAD_VALUES;

    /// The form of a new target after it was submitted with one value besides the address.
    fn submitted(kind: &'static str, field: Field, value: &str) -> Form {
        let mut form = Form::default();
        form.set(KIND.name, kind);
        if address::is_needed(kind) {
            form.set(ADDRESS.name, "example.org:80");
        }
        form.set(field.name, value);

        read(&mut form, "shop", Origin::Defaults(&Form::default()));
        form
    }

    #[test]
    fn errors_name_the_fields_of_every_kind_by_their_labels() {
        let mut has_seen_label = false;
        for (kind, _) in fields::kinds() {
            let labels = fields::labels(kind);
            for input in fields::all().filter(|input| input.keys(kind).is_some()) {
                for value in BAD_VALUES {
                    for message in submitted(kind, input.field, value).messages() {
                        has_seen_label |= labels.assert_applied(message);
                    }
                }
            }
        }
        assert!(has_seen_label);
    }
}
