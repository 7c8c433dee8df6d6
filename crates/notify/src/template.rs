//! Bodies of webhooks: JSON whose texts are templates, so that no value can break it.
//!
//! A body is a tree; each text in it is rendered by itself and written as JSON afterwards. A text
//! that is nothing but one `{{ expression }}` becomes that value with its type. Plain text is
//! possible, too, and JSON with values outside quotes: there every value writes itself as JSON.

mod budget;
mod sandbox;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use minijinja::value::{Enumerator, Object, Value as Filled};
use minijinja::{AutoEscape, Environment};
use serde_json::Value;

use crate::redact::Redactor;
use budget::Budget;
use sandbox::Sandbox;

/// The largest body in bytes, and the addition for each item of the message.
const OUTPUT_MAX: usize = 1 << 20;
const OUTPUT_PER_ITEM: usize = 8 << 10;
/// Enough stack for the deepest template that the sandbox accepts, even without optimization.
const STACK: usize = 64 << 20;

/// The body of a webhook.
#[derive(Clone, Default, PartialEq)]
pub enum Template {
    /// Everything that is known of the message.
    #[default]
    Whole,
    /// JSON with templates in its texts.
    Tree(Value),
    /// JSON with values outside quotes.
    Json(String),
    /// Plain text.
    Text(String),
}

/// Numbers keep all comparisons with themselves: a body has no NaN.
impl Eq for Template {}

/// A body may contain an API key.
impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Template").finish_non_exhaustive()
    }
}

impl Template {
    /// A template written as one text: JSON if it looks so.
    pub(crate) fn of_text(text: &str) -> Self {
        match serde_json::from_str::<Value>(text) {
            Ok(tree @ (Value::Object(_) | Value::Array(_))) => Self::Tree(tree),
            _ if is_meant_as_json(text.trim()) => Self::Json(text.to_owned()),
            _ => Self::Text(text.to_owned()),
        }
    }

    /// Adds the literal text, which may contain an API key.
    pub(crate) fn add_secrets(&self, secrets: &mut Redactor) {
        fn add(tree: &Value, secrets: &mut Redactor) {
            match tree {
                Value::String(text) => secrets.add_source(text),
                Value::Array(items) => items.iter().for_each(|item| add(item, secrets)),
                Value::Object(fields) => fields.values().for_each(|field| add(field, secrets)),
                _ => {}
            }
        }
        match self {
            Self::Whole => {}
            Self::Tree(tree) => add(tree, secrets),
            Self::Json(text) | Self::Text(text) => secrets.add_source(text),
        }
    }

    /// The content type and the body.
    ///
    /// # Errors
    /// If the template is invalid, uses an unknown name or exceeds a limit.
    pub(crate) fn render(&self, context: &Value) -> Result<(&'static str, Vec<u8>), String> {
        // The thread provides a known stack size, and contains a panic in the template engine.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(STACK);
            let thread = thread.spawn_scoped(scope, || self.render_here(context));
            let thread = thread.map_err(|error| format!("cannot render the template: {error}"))?;
            thread
                .join()
                .map_err(|_| "template error: invalid operation")?
        })
    }

    fn render_here(&self, context: &Value) -> Result<(&'static str, Vec<u8>), String> {
        let items = context["items"].as_array().map_or(0, Vec::len);
        let sandbox = |escape| Sandbox::new(Budget::new(items), escape);
        let render = |text, escape| {
            sandbox(escape)
                .render(text, &with_labels(context))
                .map_err(describe)
        };
        let (kind, body) = match self {
            Self::Whole => return Ok((JSON, context.to_string().into_bytes())),
            Self::Tree(tree) => {
                let tree = fill(&sandbox(AutoEscape::None), tree, &with_labels(context))?;
                (JSON, tree.to_string())
            }
            Self::Json(text) => {
                let text = render(text, AutoEscape::Json)?;
                serde_json::from_str::<serde::de::IgnoredAny>(&text).map_err(|error| {
                    format!("the rendered template is not JSON: {error}; remove the quotes around {{{{ }}}}, or write the body as a mapping")
                })?;
                (JSON, text)
            }
            Self::Text(text) => ("text/plain; charset=utf-8", render(text, AutoEscape::None)?),
        };
        let (size, most) = (body.len(), OUTPUT_MAX + items * OUTPUT_PER_ITEM);
        if size > most {
            return Err(format!(
                "template error: the body has {size} bytes (limit: {most})"
            ));
        }
        Ok((kind, body.into_bytes()))
    }
}

const JSON: &str = "application/json";

/// The labels of a target. One that it lacks is empty, and yet undefined to whoever asks.
#[derive(Debug)]
struct Labels(BTreeMap<String, Filled>, Filled);

impl Object for Labels {
    fn get_value(self: &Arc<Self>, key: &Filled) -> Option<Filled> {
        Some(self.0.get(key.as_str()?).unwrap_or(&self.1).clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.0.keys().map(Filled::from).collect())
    }
}

fn with_labels(context: &Value) -> Filled {
    let environment = Environment::empty();
    // The only undefined value that a strict environment writes as nothing.
    let lacking = environment.compile_expression("0 if false");
    let lacking = lacking
        .and_then(|expression| expression.eval(()))
        .unwrap_or_default();
    let Value::Object(fields) = context else {
        return Filled::from_serialize(context);
    };
    let item = |item: &Value| {
        let fields = item.as_object().into_iter().flatten();
        let fields = fields.map(|(key, value)| match value {
            Value::Object(labels) if key == "labels" => {
                let labels = labels.iter();
                let labels =
                    labels.map(|(key, value)| (key.clone(), Filled::from_serialize(value)));
                let labels = Labels(labels.collect(), lacking.clone());
                (key.clone(), Filled::from_object(labels))
            }
            _ => (key.clone(), Filled::from_serialize(value)),
        });
        fields.collect::<Filled>()
    };
    let fields = fields.iter().map(|(key, value)| match value {
        Value::Array(items) if key == "items" => {
            (key.clone(), items.iter().map(item).collect::<Filled>())
        }
        _ => (key.clone(), Filled::from_serialize(value)),
    });
    fields.collect()
}

fn describe(error: minijinja::Error) -> String {
    let detail = error.detail().map(|detail| format!(": {detail:.200}"));
    format!(
        "template error: {}{}",
        error.kind(),
        detail.unwrap_or_default()
    )
}

fn fill(sandbox: &Sandbox, tree: &Value, context: &Filled) -> Result<Value, String> {
    Ok(match tree {
        Value::String(text) if is_expression(text) => {
            let inner = text.trim().trim_start_matches("{{").trim_end_matches("}}");
            let value = sandbox.evaluate(inner, context).map_err(describe)?;
            if value.is_undefined() {
                let written = sandbox.render(text, context);
                return written
                    .map(Value::from)
                    .map_err(|_| format!("template error: '{}' is undefined", inner.trim()));
            }
            serde_json::to_value(value).map_err(|error| error.to_string())?
        }
        Value::String(text) => sandbox.render(text, context).map_err(describe)?.into(),
        Value::Array(items) => {
            let items = items.iter().map(|item| fill(sandbox, item, context));
            Value::Array(items.collect::<Result<_, _>>()?)
        }
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(key, value)| Ok((key.clone(), fill(sandbox, value, context)?)));
            Value::Object(fields.collect::<Result<_, String>>()?)
        }
        plain => plain.clone(),
    })
}

/// `[{{ state }}] {{ title }}` is a line for people, and `{{ title }}` opens no object.
fn is_meant_as_json(text: &str) -> bool {
    let is_template = ["{{", "{%", "{#"].iter().any(|open| text.starts_with(open));
    let is_object = text.starts_with('{') && !is_template;
    is_object || text.starts_with('[') && text.ends_with(']')
}

/// Whether a text is nothing but one expression.
fn is_expression(text: &str) -> bool {
    let text = text.trim();
    let inner = text
        .strip_prefix("{{")
        .and_then(|text| text.strip_suffix("}}"));
    inner.is_some_and(|inner| !inner.contains("{{") && !inner.contains("}}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NASTY: &str = "a \"quote\", a \\ and\na line";

    fn rendered(template: &Template) -> Result<Value, String> {
        let context = json!({ "title": NASTY, "count": 3, "items": [{ "name": "web" }] });
        let (_, body) = template.render(&context)?;
        Ok(serde_json::from_slice(&body).expect("a body is JSON"))
    }

    #[test]
    fn pain_3_a_quote_in_an_error_text_breaks_no_body() {
        let filled = json!({ "text": NASTY, "n": 3, "in": [format!("3: {NASTY}!")] });
        let tree = json!({ "text": "{{ title }}", "n": "{{ count }}", "in": ["{{ count }}: {{ title }}!"] });
        assert_eq!(rendered(&Template::Tree(tree.clone())), Ok(filled.clone()));
        // As people copy it from a manual: JSON as one text, with quotes around the values.
        assert_eq!(rendered(&Template::of_text(&tree.to_string())), Ok(filled));
        let bare = Template::of_text(
            r#"{"text": {{ title }}, "names": [{% for i in items %}{{ i.name }}{% endfor %}]}"#,
        );
        assert_eq!(
            rendered(&bare),
            Ok(json!({ "text": NASTY, "names": ["web"] }))
        );
    }

    #[test]
    fn a_mistake_in_a_template_is_an_error_and_no_empty_text() {
        for text in [
            "{{ titel }}",
            "a {{ titel }}",
            "{% if %}",
            "{{ title | shout }}",
        ] {
            let tree = Template::Tree(json!({ "text": text }));
            assert!(rendered(&tree).is_err(), "{text}");
        }
        let broken = Template::of_text(r#"{"text": {{ title }} "#);
        assert!(rendered(&broken).unwrap_err().contains("not JSON"));
    }

    #[test]
    fn a_label_that_a_target_lacks_is_empty() {
        let context = json!({ "items": [{ "name": "web", "labels": { "team": "pay" } }] });
        let tree = json!({
            "team": "{{ items[0].labels.team }}",
            "site": "{{ items[0].labels.site }}",
            "line": "{{ items[0].labels.team }} {{ items[0].labels.site }}.",
            "else": "{{ items[0].labels.site | default('none') }}",
            "all": "{{ items }}",
        });
        let (_, body) = Template::Tree(tree).render(&context).unwrap();
        let filled: Value = serde_json::from_slice(&body).unwrap();
        let expected = json!({
            "team": "pay", "site": "", "line": "pay .", "else": "none",
            "all": [{ "name": "web", "labels": { "team": "pay" } }],
        });
        assert_eq!(filled, expected);
    }

    #[test]
    fn plain_text_stays_plain() {
        let filled = |text| {
            let context = json!({ "title": "x \"y\"", "count": 1 });
            let (kind, body) = Template::of_text(text).render(&context).unwrap();
            assert_eq!(kind, "text/plain; charset=utf-8");
            String::from_utf8(body).unwrap()
        };
        assert_eq!(filled("{{ title }} ({{ count }})"), "x \"y\" (1)");
        assert_eq!(filled("[{{ count }}] {{ title }}"), "[1] x \"y\"");
    }
}
