//! Reports each required field of a service that is empty, at that field.
//!
//! The parser of sinks would describe the YAML that it expects, which means nothing in a form.

use config_reader::Kind;

use super::services::Service;
use crate::ui::Form;
use crate::ui::common::document::{Control, Document, Setting};
use crate::ui::common::form::Field;

/// Records the errors in `form`. `yaml` must have only the keys of the YAML field.
pub(super) fn check(form: &mut Form, service: &Service, yaml: &Document) {
    for setting in service.required {
        if is_empty(form, setting) && !is_in_yaml(yaml, setting) {
            let field = setting.field;
            form.fail(field.name, format!("the {} is missing", noun(field)));
        }
    }
}

fn is_empty(form: &Form, setting: &Setting) -> bool {
    let typed = form.get(setting.field.name);
    match setting.control {
        Control::List => typed.split(',').all(|item| item.trim().is_empty()),
        _ => typed.is_empty(),
    }
}

/// Whether the YAML field supplies the setting, or something in its place.
fn is_in_yaml(yaml: &Document, setting: &Setting) -> bool {
    let [kind, key] = *setting.keys else {
        return false;
    };
    let Some(section) = yaml.get(&[kind]) else {
        return false;
    };

    // A short form, such as `slack: URL`, has no keys. The parser judges it.
    let is_short = !matches!(section.kind, Kind::Map(_));
    // ntfy has a default server, so a topic is enough.
    let has_topic = kind == "ntfy" && yaml.get(&[kind, "topic"]).is_some();
    // The parser explains that only a config file can read a secret from a file.
    let has_file = yaml.get(&[kind, &format!("{key}_file")]).is_some();

    is_short || has_topic || has_file || yaml.get(setting.keys).is_some()
}

/// What a sentence calls the value of `field`.
fn noun(field: Field) -> String {
    match field.label {
        "To" => "recipient".to_owned(),
        "From" => "sender".to_owned(),
        label @ ("URL" | "SMTP server" | "Apprise API URL") => label.to_owned(),
        label => label[..1].to_lowercase() + &label[1..],
    }
}
