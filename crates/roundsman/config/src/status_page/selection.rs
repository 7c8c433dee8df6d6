//! The key `match` of a page.

use config_reader::{Decoder, Kind as Shape, Node, escape, message, term};
use model::Definition;
use model::alerting::{Kind, Matcher, Patterns};
use notify::config::{listed_values, matchers};
use serde_json::Value;

/// The labels that publish a target. It must have one of the listed values of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    pub(crate) matchers: Box<[Matcher]>,
    /// The values of each matcher.
    values: Vec<Vec<String>>,
}

impl Selection {
    pub(super) fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        let at = node.at;
        // Unlike a sink, a page must not select everything by accident.
        if matches!(&node.kind, Shape::Map(labels) if labels.is_empty()) {
            let message = message!(
                "{} is empty; add a label or remove the key",
                term::key("match")
            );
            return decoder.fail(at, message);
        }

        let mut matchers = matchers(decoder, node);
        matchers.sort_by(|a, b| a.name.cmp(&b.name));
        if matchers.iter().any(|it| &*it.name == "alertname") {
            let message = message!(
                "a page selects targets, not alerts; remove 'alertname' from {}",
                term::key("match")
            );
            return decoder.fail(at, message);
        }

        let values = Vec::from_iter(matchers.iter().map(listed_values));
        for (matcher, values) in matchers.iter().zip(&values) {
            // The values of such a matcher were invalid, which has been reported.
            let has_no_values = matcher.is_regex && matcher.value.is_empty();
            if !has_no_values && values.iter().any(String::is_empty) {
                let message = message!(
                    "the empty value of '{}' in {} would publish every target without that \
                     label; set a value",
                    &*matcher.name,
                    term::key("match")
                );
                return decoder.fail(at, message);
            }
        }
        Some(Self { matchers, values })
    }

    /// Rules out most targets without their definitions, which are slow to decode. `has` tells whether a
    /// text is the target's name, title or group or the value of one of its labels.
    pub fn may_select(&self, has: impl Fn(&str) -> bool) -> bool {
        let mut labels = self.values.iter();
        labels.all(|values| values.iter().any(|it| has(it)))
    }

    /// One matcher for each label.
    #[must_use]
    pub const fn matchers(&self) -> &[Matcher] {
        &self.matchers
    }

    #[must_use]
    pub fn selects(&self, target: &Definition) -> bool {
        let patterns = Patterns(notify::pattern_matches);
        let mut matchers = self.matchers.iter();
        matchers.all(|it| it.selects(target, Kind::Outage, patterns))
    }

    pub(super) fn to_json(&self) -> Value {
        let text = |text: &String| Value::from(escape(text));
        let labels = self.matchers.iter().zip(&self.values);
        Value::from_iter(labels.map(|(matcher, values)| match &values[..] {
            [only] => (&*matcher.name, text(only)),
            _ => (&*matcher.name, values.iter().map(text).collect()),
        }))
    }
}
