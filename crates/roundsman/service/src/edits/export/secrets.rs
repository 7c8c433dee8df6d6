//! Replaces each value that may hold a secret with a variable, whose default is valid but does not work.
//!
//! Only the parser knows the form that a key requires, so it is asked about each default.

use std::collections::HashMap;

use config::export::{UNSET, is_free_text};
use config::replicated::{ALERTS, STATUS_PAGE};
use config_reader::escape;
use config_reader::placeholder::{UNSET_HEX, VARIABLE_PREFIX};
use config_reader::yaml;
use health::redact::HIDDEN;
use probes::profile::{Address, Profile};
use serde_json::{Value, json};

#[derive(Default)]
pub(super) struct Secrets {
    /// Whether the secrets that this node knows are written.
    pub(crate) is_literal: bool,
    /// How many variables begin with each text.
    stems: HashMap<String, usize>,
    /// Each variable with the value that it stands for.
    pub(crate) variables: Vec<String>,
    pub(crate) omitted: Vec<String>,
}

/// A value that becomes a variable.
struct Secret {
    /// The keys and indexes that lead to it.
    path: Vec<String>,
    variable: String,
    /// The defaults that have not been refused, best last.
    defaults: Vec<String>,
}

impl Secret {
    fn reference(&self) -> String {
        match self.defaults.last() {
            Some(default) => format!("${{{}:-{default}}}", self.variable),
            None => format!("${{{}}}", self.variable),
        }
    }
}

impl Secrets {
    pub(crate) fn new(is_literal: bool) -> Self {
        Self {
            is_literal,
            ..Self::default()
        }
    }

    /// The line above the list of variables.
    pub(crate) fn warning(&self) -> Option<String> {
        let what = if self.is_literal {
            "this node lacks some secrets"
        } else {
            "secrets are left out"
        };
        (!self.variables.is_empty()).then(|| {
            format!("{what}, so their items do not work until you set the variables at the top of the file; until then, a node keeps its stored items of the same names")
        })
    }

    /// The entry for an item. `real` has `***` only for secrets in the config file of another node.
    pub(crate) fn item(
        &mut self,
        section: &str,
        name: &str,
        shown: &Value,
        mut real: Value,
    ) -> Value {
        let mut found = Vec::new();
        self.find(section, &mut Vec::new(), shown, &real, &mut found);
        real["name"] = escape(name).into();

        // Any placeholder for a topic would be a topic that everyone can read.
        if found.iter().any(|(path, _)| *path == ["ntfy", "topic"]) {
            real["ntfy"]
                .as_object_mut()
                .and_then(|it| it.remove("topic"));
            found.retain(|(path, _)| *path != ["ntfy", "topic"] && *path != ["ntfy", "url"]);
            found.push((
                ["ntfy", "url"].map(String::from).into(),
                "https://SERVER/TOPIC",
            ));
        }

        let lacks_only_body = matches!(&found[..], [(path, _)] if is_body(section, path));
        let mut secrets = Vec::new();
        for (path, shown) in found {
            if is_body(section, &path) {
                // A template has no variables.
                real["webhook"]
                    .as_object_mut()
                    .and_then(|it| it.remove("body"));
                self.omitted.push(format!(
                    "the body of the sink '{name}', which may hold a secret"
                ));
                continue;
            }

            let variable = self.variable(name, &path);
            let place = format!("'{}' of '{name}' in '{section}'", path.join("."));
            self.variables
                .push(format!("{variable}: the whole value of {place} ({shown})"));
            let defaults = defaults(section, &path, shown);
            secrets.push(Secret {
                path,
                variable,
                defaults,
            });
        }

        if lacks_only_body {
            self.mark_incomplete(name, &mut real["webhook"]["url"]);
        }

        while !secrets.is_empty() {
            for secret in &secrets {
                *at(&mut real, &secret.path) = secret.reference().into();
            }
            // The default page is no list, and its only secret accepts the first default.
            if section == STATUS_PAGE || !drop_refused(section, &real, &mut secrets) {
                break;
            }
        }
        real
    }

    /// Makes the harmless `url` of a webhook the default of a variable. Without any placeholder, the sink
    /// would replace the stored one that has the body.
    fn mark_incomplete(&mut self, name: &str, url: &mut Value) {
        // A default cannot contain a variable or a closing brace.
        let Some(default) = url.as_str().filter(|text| !text.contains(['$', '}'])) else {
            return;
        };

        let variable = self.variable(name, &["url".to_owned()]);
        self.variables.push(format!(
            "{variable}: the whole value of 'webhook.url' of '{name}' in 'alerts' ({default}); add its body too"
        ));
        // The fragment marks the default as a placeholder, and is not sent.
        *url = format!("${{{variable}:-{default}#{UNSET}}}").into();
    }

    /// Collects the path and the shown form of each value that must not or cannot be written.
    fn find<'a>(
        &self,
        section: &str,
        path: &mut Vec<String>,
        shown: &'a Value,
        real: &Value,
        found: &mut Vec<(Vec<String>, &'a str)>,
    ) {
        let children: Vec<(String, &Value, &Value)> = match shown {
            Value::Object(all) => all
                .iter()
                .map(|(k, it)| (k.clone(), it, &real[k]))
                .collect(),
            Value::Array(all) => {
                let all = all.iter().enumerate();
                all.map(|(at, it)| (at.to_string(), it, &real[at]))
                    .collect()
            }
            Value::String(text) => {
                let is_missing = text == HIDDEN && shown == real && !is_free_text(section, path);
                let is_secret = shown != real && !self.is_literal && !is_placeholder(real);
                return found.extend((is_missing || is_secret).then(|| (path.clone(), &**text)));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => return,
        };

        for (key, shown, real) in children {
            path.push(key);
            self.find(section, path, shown, real, found);
            path.pop();
        }
    }

    /// An unused name such as `ROUNDSMAN_SECRET_SHOP_PASSWORD`.
    fn variable(&mut self, item: &str, path: &[String]) -> String {
        let key = path.iter().rfind(|it| it.parse::<usize>().is_err());
        let text = format!("{item} {}", key.map_or("", String::as_str)).to_ascii_uppercase();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric());
        let stem = Vec::from_iter(words.filter(|it| !it.is_empty())).join("_");
        let uses = self.stems.entry(stem.clone()).or_default();
        *uses += 1;
        // No stem has two underscores in a row.
        match *uses {
            1 => format!("{VARIABLE_PREFIX}{stem}"),
            number => format!("{VARIABLE_PREFIX}{stem}__{number}"),
        }
    }
}

fn is_body(section: &str, path: &[String]) -> bool {
    section == ALERTS && path == ["webhook", "body"]
}

/// Whether an earlier export has written `value`.
fn is_placeholder(value: &Value) -> bool {
    let inner = value
        .as_str()
        .and_then(|it| it.strip_prefix("${")?.strip_suffix('}'));
    let parts = inner.and_then(|it| it.strip_prefix(VARIABLE_PREFIX)?.split_once(":-"));
    parts.is_some_and(|(_, default)| default.contains(UNSET) && !default.contains('}'))
}

/// The possible defaults for a value that is displayed as `shown`, best last.
fn defaults(section: &str, path: &[String], shown: &str) -> Vec<String> {
    let url = format!("https://{UNSET}/unset");
    let mut all = vec![UNSET_HEX.to_owned(), format!("/{UNSET}")];
    // A database's URL needs its own scheme and a user.
    let databases = Profile::all().into_iter();
    let databases = databases.filter(|kind| kind.address == Some(Address::UrlOrSocket));
    let schemes = databases.filter_map(|kind| kind.schemes.first());
    all.extend(schemes.map(|scheme| format!("{}://unset@{UNSET}", scheme.name)));
    all.extend([url.clone(), UNSET.to_owned()]);
    let is_header = path.iter().any(|it| it == "headers");
    if section != "targets" {
        // Notifications must not reach another path of the real server, such as a public topic.
        all.extend((shown.contains("://") && !is_header).then_some(url));
    } else if !shown.contains(['$', '}']) {
        all.push(shown.replace(HIDDEN, UNSET));
    }
    all
}

fn at<'a>(value: &'a mut Value, path: &[String]) -> &'a mut Value {
    path.iter()
        .fold(value, |value, key| match key.parse::<usize>() {
            Ok(index) if value.is_array() => &mut value[index],
            _ => &mut value[key],
        })
}

/// Drops the default of each secret that the parser refuses in `item`. Returns whether there was one.
fn drop_refused(section: &str, item: &Value, secrets: &mut [Secret]) -> bool {
    let text = yaml::write::block(&json!({ section: [item] }));
    let Err(errors) = config::parse_without_secrets("", &text) else {
        return false;
    };
    let lines = Vec::from_iter(text.lines());
    let lines = errors
        .iter()
        .filter_map(|it| lines.get((it.line as usize).checked_sub(1)?));
    let lines = String::from_iter(lines.copied());
    let is_named = |secret: &Secret| lines.contains(&format!("{{{}:-", secret.variable));
    // An error at another key can follow from any of the values.
    let is_located = secrets.iter().any(is_named);
    let refused = secrets.iter_mut().filter(|it| !is_located || is_named(it));
    refused.filter_map(|it| it.defaults.pop()).count() > 0
}
