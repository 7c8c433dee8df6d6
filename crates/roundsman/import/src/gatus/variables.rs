//! Replaces variables with the user's values before the conversion, as Gatus does before it parses.

use std::collections::BTreeMap;

use config_reader::expand::{Piece, Pieces};
use serde_json::{Map, Value};

use super::LISTS;
use super::load::has_variable;
use crate::{Options, Variable};

/// Returns the variables of the imported sections. Those without a value stay in the config.
pub(crate) fn fill_variables(
    sections: &mut Map<String, Value>,
    options: Options<'_>,
) -> Vec<Variable> {
    let mut filler = Filler {
        options,
        found: BTreeMap::new(),
    };
    for key in LISTS.into_iter().chain(["alerting", "maintenance", "ui"]) {
        if let Some(section) = sections.get_mut(key) {
            filler.value(section);
        }
    }
    let mut variables = Vec::from_iter(filler.found.into_values());
    variables.sort_by_key(|it| it.has_default);
    variables
}

struct Filler<'a> {
    options: Options<'a>,
    found: BTreeMap<String, Variable>,
}

impl Filler<'_> {
    fn value(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|it| self.value(it)),
            Value::Object(pairs) => {
                for (mut key, mut value) in std::mem::take(pairs) {
                    self.text(&mut key);
                    self.value(&mut value);
                    pairs.insert(key, value);
                }
            }
            _ => {}
        }
    }

    fn text(&mut self, text: &mut String) {
        if has_variable(text) {
            let pieces = Pieces(text).flatten().map(|piece| match piece {
                Piece::Literal(literal) => literal.replace('$', "$$"),
                Piece::Variable { name, default } => self.variable(name, default),
            });
            *text = pieces.collect();
        }
    }

    fn variable(&mut self, name: &str, default: Option<&str>) -> String {
        let value = (self.options.values)(name);
        let variable = self
            .found
            .entry(name.to_owned())
            .or_insert_with(|| Variable {
                name: name.to_owned(),
                has_default: true,
                is_given: value.is_some(),
            });
        variable.has_default &= default.is_some();
        match (value, default) {
            (Some(value), Some(default)) if value.is_empty() => default.to_owned(),
            (Some(value), _) => value.replace('$', "$$"),
            (None, Some(default)) => format!("${{{name}:-{default}}}"),
            (None, None) => format!("${{{name}}}"),
        }
    }
}
