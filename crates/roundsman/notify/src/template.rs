//! Webhook bodies, rendered so that no value can produce invalid JSON, and the pieces of messages.
//!
//! In a JSON tree, each string is rendered separately and then serialized. A string that consists
//! of one `{{ expression }}` becomes that value with its type. In JSON text with expressions
//! outside quotes, each value is serialized as JSON. Any other body is text, whose values
//! are escaped for its content type.

mod budget;
mod escape;
mod quoted;
mod sandbox;

use std::collections::BTreeMap;
use std::sync::Arc;

use minijinja::Environment;
use minijinja::value::{Enumerator, Object, Serde, Value as TemplateValue};
use serde_json::Value;

use crate::redact::Redactor;
use budget::Budget;
pub(crate) use escape::Escape;
use sandbox::{MARK, Sandbox};

/// The largest body in bytes, and the addition for each item of the message.
const OUTPUT_MAX: usize = 1 << 20;
const OUTPUT_PER_ITEM: usize = 8 << 10;
/// Enough stack for the deepest template that the sandbox accepts, even without optimization.
const STACK: usize = 64 << 20;

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) enum Template {
    /// All variables as JSON.
    #[default]
    Default,
    /// JSON whose strings are templates.
    Tree(Value),
    /// JSON text with expressions outside quotes.
    Json(String),
    Text(String),
    /// Text in the syntax of its content type.
    Escaped(String, Escape),
    /// The fields of a form, whose strings are templates.
    Form(Value),
}

impl Template {
    /// Detects whether a string is JSON or plain text.
    pub(crate) fn from_text(text: &str) -> Self {
        match serde_json::from_str::<Value>(text) {
            Ok(tree @ (Value::Object(_) | Value::Array(_))) => Self::Tree(tree),
            _ if looks_like_json(text.trim()) => Self::Json(text.to_owned()),
            _ => Self::Text(text.to_owned()),
        }
    }

    /// Adapts a text to the configured content type. A JSON object is sent as JSON with any type.
    pub(crate) fn escaped(self, escape: Option<Escape>) -> Self {
        match (self, escape) {
            (Self::Text(text), Some(escape)) => Self::Escaped(text, escape),
            (other, _) => other,
        }
    }

    fn source(&self) -> String {
        match self {
            Self::Default => String::new(),
            Self::Tree(tree) | Self::Form(tree) => tree.to_string(),
            Self::Json(text) | Self::Text(text) | Self::Escaped(text, _) => text.clone(),
        }
    }

    /// Whether a field is written as `{title}`, which is sent as it is.
    pub(crate) fn has_single_braces(&self) -> bool {
        let text = self.source().replace("{{", "");
        let fields = [
            "title", "text", "state", "event", "name", "target", "reason",
        ];
        (fields.iter()).any(|field| text.contains(&format!("{{{field}}}")))
    }

    /// Whether `state` or `event` is compared with a value that it never has.
    pub(crate) fn compares_in_vain(&self) -> bool {
        let text = self.source().replace("!=", "==");
        let sides = text.split("==");
        sides.clone().zip(sides.skip(1)).any(|(left, right)| {
            let is_in_name = |c: char| c.is_alphanumeric() || c == '_' || c == '.';
            let name = left.trim_end().rsplit(|c| !is_in_name(c)).next();
            let values: &[&str] = match name {
                Some("state") => &["down", "unknown", "warning", "up"],
                Some("event") => &["problem", "recovery", "notice"],
                _ => return false,
            };
            let literal = right
                .trim_start_matches([' ', '\\'])
                .strip_prefix(['\'', '"']);
            let value = literal.and_then(|it| it.split(['\'', '"', '\\']).next());
            value.is_some_and(|it| !values.contains(&it))
        })
    }

    /// The names that follow `labels.` in expressions without a fallback.
    pub(crate) fn labels(&self) -> Vec<String> {
        let text = self.source();
        let expressions = text.split("{{").skip(1);
        let expressions = expressions.filter_map(|rest| Some(rest.split_once("}}")?.0));
        let has_fallback = |it: &&str| {
            ["default", " or ", " if "]
                .iter()
                .any(|word| it.contains(word))
        };
        let expressions = expressions.filter(|it| !has_fallback(it));
        let uses = expressions.flat_map(|it| it.split("labels.").skip(1));
        let names =
            uses.filter_map(|it| it.split(|c: char| !c.is_alphanumeric() && c != '_').next());
        names.map(str::to_owned).collect()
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
            Self::Default => {}
            Self::Tree(tree) | Self::Form(tree) => add(tree, secrets),
            Self::Json(text) | Self::Text(text) | Self::Escaped(text, _) => {
                secrets.add_source(text)
            }
        }
    }

    /// The default content type and the body.
    ///
    /// # Errors
    /// If the template is invalid, uses an unknown name or exceeds a limit.
    pub(crate) fn render(&self, context: &Value) -> Result<(&'static str, Vec<u8>), String> {
        on_own_thread(|| self.render_here(context))
    }

    /// The warning if an expression has syntax of the content type. It precedes the sink's name.
    pub(crate) fn quoted_syntax(&self) -> Option<&'static str> {
        let (source, escape) = match self {
            Self::Json(source) => (source, Escape::Json),
            Self::Escaped(source, escape) => (source, *escape),
            _ => return None,
        };
        escape.is_quoted_in(source).then(|| escape.advice())
    }

    fn render_here(&self, context: &Value) -> Result<(&'static str, Vec<u8>), String> {
        let items = context["items"].as_array().map_or(0, Vec::len);
        let sandbox = || Sandbox::new(Budget::new(items));
        let plain = |text| sandbox().render(text, &with_labels(context));
        let escaped = |text, escape| sandbox().render_for(escape, text, &with_labels(context));

        let (kind, body) = match self {
            Self::Default => return Ok((JSON, context.to_string().into_bytes())),
            Self::Tree(tree) => {
                let tree = fill(&sandbox(), tree, &with_labels(context))?;
                (JSON, tree.to_string())
            }
            Self::Form(fields) => {
                let sandbox = Sandbox::for_fields(Budget::new(items));
                (
                    TEXT,
                    escape::form(&fill(&sandbox, fields, &with_labels(context))?),
                )
            }
            Self::Json(text) | Self::Escaped(text, Escape::Json) => {
                let body = escaped(text, Escape::Json).map_err(describe)?;
                match serde_json::from_str::<serde::de::IgnoredAny>(&body) {
                    Ok(_) => (JSON, body),
                    Err(error) if looks_like_json(text.trim()) || looks_like_json(body.trim()) => {
                        return Err(self.not_json(&error));
                    }
                    // The body is plain text despite its content type.
                    Err(_) => (TEXT, plain(text).map_err(describe)?),
                }
            }
            Self::Escaped(text, escape) => (TEXT, escaped(text, *escape).map_err(describe)?),
            Self::Text(text) => (TEXT, plain(text).map_err(describe)?),
        };
        Ok((kind, bounded(body, items)?.into_bytes()))
    }

    fn not_json(&self, error: &serde_json::Error) -> String {
        let remedy = match self.quoted_syntax() {
            Some(advice) => format!("{advice} this sink"),
            None => "correct it, or write the body as a mapping".to_owned(),
        };
        format!("the rendered template is not JSON: {error}; {remedy}")
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Piece {
    /// The template's own text.
    Literal(String),
    /// The result of an expression, whichever filters produced it.
    Value(String),
}

/// Renders a text so that the caller can escape and shorten its values.
pub(crate) fn pieces(source: &str, context: &Value) -> Result<Vec<Piece>, String> {
    let items = context["items"].as_array().map_or(0, Vec::len);
    let text = on_own_thread(|| {
        let sandbox = Sandbox::marking(Budget::new(items));
        let text = sandbox.render(&source.replace(MARK, " "), &with_labels(context));
        text.map_err(describe)
    })?;
    // Adjacent values become one, so that they cannot form markup together.
    let text = bounded(text, items)?.replace(&MARK.repeat(2), "");
    let kinds: [fn(String) -> Piece; 2] = [Piece::Literal, Piece::Value];
    let parts = text.split(MARK).zip(kinds.iter().cycle());
    Ok(parts.map(|(part, kind)| kind(part.to_owned())).collect())
}

/// The thread provides a known stack size, and contains a panic in the template engine.
fn on_own_thread<T: Send>(render: impl FnOnce() -> Result<T, String> + Send) -> Result<T, String> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK);
        let thread = thread.spawn_scoped(scope, render);
        let thread = thread.map_err(|error| format!("cannot render the template: {error}"))?;
        thread
            .join()
            .map_err(|_| "template error: invalid operation")?
    })
}

fn bounded(body: String, items: usize) -> Result<String, String> {
    let size = body.len();
    let limit = OUTPUT_MAX + items * OUTPUT_PER_ITEM;
    if size <= limit {
        Ok(body)
    } else {
        Err(format!(
            "template error: the body has {size} bytes (limit: {limit})"
        ))
    }
}

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// The labels of a target. A missing label renders as empty but still tests as undefined.
#[derive(Debug)]
struct Labels(BTreeMap<String, TemplateValue>, TemplateValue);

impl Object for Labels {
    fn get_value(self: &Arc<Self>, key: &TemplateValue) -> Option<TemplateValue> {
        Some(self.0.get(key.as_str()?).unwrap_or(&self.1).clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.0.keys().map(TemplateValue::from).collect())
    }
}

fn with_labels(context: &Value) -> TemplateValue {
    let environment = Environment::empty();
    // This is the only undefined value that a strict environment renders as empty.
    let missing = environment.compile_expression("0 if false");
    let missing = missing
        .and_then(|expression| expression.eval(()))
        .unwrap_or_default();

    let Value::Object(fields) = context else {
        return Serde(context).into();
    };

    let item = |item: &Value| {
        let fields = item.as_object().into_iter().flatten();
        let fields = fields.map(|(key, value)| match value {
            Value::Object(labels) if key == "labels" => {
                let labels = labels.iter();
                let labels =
                    labels.map(|(key, value)| (key.clone(), TemplateValue::from(Serde(value))));
                let labels = Labels(labels.collect(), missing.clone());
                (key.clone(), TemplateValue::from_object(labels))
            }
            _ => (key.clone(), TemplateValue::from(Serde(value))),
        });
        TemplateValue::from_pairs(fields)
    };

    let fields = fields.iter().map(|(key, value)| match value {
        Value::Array(items) if key == "items" => (
            key.clone(),
            items.iter().map(item).collect::<TemplateValue>(),
        ),
        _ => (key.clone(), TemplateValue::from(Serde(value))),
    });
    TemplateValue::from_pairs(fields)
}

fn describe(error: minijinja::Error) -> String {
    let detail = error.detail().map(|detail| format!(": {detail:.200}"));
    let detail = detail.unwrap_or_default();
    let remedy = match error.kind() {
        minijinja::ErrorKind::UndefinedError => "; check the spelling",
        _ => "",
    };
    format!("template error: {}{detail}{remedy}", error.kind())
}

fn fill(sandbox: &Sandbox, tree: &Value, context: &TemplateValue) -> Result<Value, String> {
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

/// Distinguishes JSON from text such as `[{{ state }}] {{ title }}` or `{{ title }}`.
fn looks_like_json(text: &str) -> bool {
    let is_template = ["{{", "{%", "{#"].iter().any(|open| text.starts_with(open));
    let is_object = text.starts_with('{') && !is_template;
    is_object || text.starts_with('[') && text.ends_with(']')
}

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

    const SPECIAL: &str = "a \"quote\", a \\ and\na line";

    fn rendered(template: &Template) -> Result<Value, String> {
        let context = json!({ "title": SPECIAL, "count": 3, "items": [{ "name": "web" }] });
        let (_, body) = template.render(&context)?;
        Ok(serde_json::from_slice(&body).expect("a body is JSON"))
    }

    #[test]
    fn quotes_in_values_do_not_break_json() {
        let filled = json!({ "text": SPECIAL, "n": 3, "in": [format!("3: {SPECIAL}!")] });
        let tree = json!({ "text": "{{ title }}", "n": "{{ count }}", "in": ["{{ count }}: {{ title }}!"] });
        assert_eq!(rendered(&Template::Tree(tree.clone())), Ok(filled.clone()));
        // JSON as one string, with quotes around the expressions.
        assert_eq!(
            rendered(&Template::from_text(&tree.to_string())),
            Ok(filled)
        );
        let bare = Template::from_text(
            r#"{"text": {{ title }}, "names": [{% for i in items %}{{ i.name }}{% endfor %}]}"#,
        );
        assert_eq!(
            rendered(&bare),
            Ok(json!({ "text": SPECIAL, "names": ["web"] }))
        );
    }

    #[test]
    fn invalid_templates_are_errors() {
        for text in [
            "{{ titel }}",
            "a {{ titel }}",
            "{% if %}",
            "{{ title | shout }}",
        ] {
            let tree = Template::Tree(json!({ "text": text }));
            assert!(rendered(&tree).is_err(), "{text}");
        }
        let broken = Template::from_text(r#"{"text": {{ title }} "#);
        assert!(rendered(&broken).unwrap_err().contains("not JSON"));
    }

    #[test]
    fn a_missing_label_is_empty() {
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
            let (kind, body) = Template::from_text(text).render(&context).unwrap();
            assert_eq!(kind, "text/plain; charset=utf-8");
            String::from_utf8(body).unwrap()
        };
        assert_eq!(filled("{{ title }} ({{ count }})"), "x \"y\" (1)");
        assert_eq!(filled("[{{ count }}] {{ title }}"), "[1] x \"y\"");
    }
}
