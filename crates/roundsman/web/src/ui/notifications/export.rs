//! Shows a sink as an entry of a config file, with variables in place of its hidden values.

use config::items::sink::kind_of;
use config_reader::escape;
use config_reader::yaml;
use health::alerting::label_name;
use health::redact::HIDDEN;
use maud::{Html, html};
use serde_json::{Map, Value, json};

use crate::ui::common::parts;

pub(super) fn show(name: &str, settings: &Value) -> Html {
    let kind = kind_of(settings);
    let mut entry = Map::new();
    for (key, value) in settings.as_object().into_iter().flatten() {
        // A template has no variables, and its asterisks are markup.
        if key == "message" {
            entry.insert(key.clone(), value.clone());
            continue;
        }
        let variable = if *key != kind {
            format!("{name}_{key}")
        } else if value.is_object() {
            name.to_owned()
        } else {
            format!("{name}_secret")
        };
        entry.insert(key.clone(), with_variables(&variable, value));
    }

    let has_variables = Some(&entry) != settings.as_object();
    entry.insert("name".to_owned(), escape(name).into());
    let text = yaml::write::block(&json!({ "alerts": [entry] }));
    html! {
        details.yaml {
            summary { "Show as YAML" }
            (parts::copyable("Copy as YAML", &text))
            @if has_variables { p.hint { "Secrets are not shown. Set these variables in the node's environment." } }
            @if settings[kind]["body"] == HIDDEN { p.hint { "The body may contain secrets too. Replace *** with its template." } }
        }
    }
}

fn with_variables(variable: &str, value: &Value) -> Value {
    match value {
        Value::String(text) if text.ends_with(HIDDEN) => {
            format!("${{{}}}", label_name(variable).to_ascii_uppercase()).into()
        }
        Value::Array(items) => {
            let item = |(item, at)| with_variables(&format!("{variable}_{at}"), item);
            items.iter().zip(1_usize..).map(item).collect()
        }
        Value::Object(fields) => {
            let field = |(key, value): (&String, &Value)| match &**key {
                // A template has no variables.
                "body" => (key.clone(), value.clone()),
                _ => (
                    key.clone(),
                    with_variables(&format!("{variable}_{key}"), value),
                ),
            };
            fields.iter().map(field).collect()
        }
        _ => value.clone(),
    }
}
