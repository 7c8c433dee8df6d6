//! Tests of config parsing, from text to a config or its errors.

mod cluster;
mod diff;
mod discover;
mod effects;
mod errors;
mod golden;
mod hostile;
mod lint;
mod locations;
mod replicated;
mod round_trip;
mod secrets;
mod status_page;
mod tokens;
mod valid;
mod without_secrets;

use std::sync::Arc;

use config_reader::{ConfigError, Secret};
use model::Definition;

use crate::*;

fn env(name: &str) -> Option<String> {
    let value = match name {
        "HOST" => "shop.example",
        "TOKEN" => "t0ken",
        "PASSWORD" => "hunter2",
        "SECONDS" => "7",
        "EMPTY" => "",
        "LINES" => "a\nb",
        _ => return None,
    };
    Some(value.to_owned())
}

fn read(text: &str) -> Result<Config, Vec<ConfigError>> {
    parse("c.yaml", text, &env)
}

fn load_bytes(content: impl AsRef<[u8]>) -> Result<Config, Vec<ConfigError>> {
    load(testkit::fixtures::TempFile::new(content).path().as_ref())
}

fn valid(text: &str) -> Config {
    read(text).unwrap_or_else(|errors| panic!("{text}\n{errors:#?}"))
}

/// The errors of an invalid config, as `line:column: message`.
fn errors(text: &str) -> Vec<String> {
    let Err(errors) = read(text) else {
        panic!("no error in:\n{text}");
    };
    let line = |error: &ConfigError| format!("{}:{}: {}", error.line, error.column, error.message);
    errors.iter().map(line).collect()
}

/// Asserts that `text` has exactly the listed errors, given as prefixes of their messages.
#[track_caller]
fn assert_errors(text: &str, expected: &[impl AsRef<str> + std::fmt::Debug]) {
    let found = errors(text);
    let mut pairs = found.iter().zip(expected);
    let fits = found.len() == expected.len() && pairs.all(|(f, e)| f.starts_with(e.as_ref()));
    assert!(fits, "{text}\nfound {found:#?}\nexpected {expected:#?}");
}

/// The only target of a text: `item` is what follows the name.
fn target(item: &str) -> Definition {
    let config = valid(&format!("targets:\n- name: t\n{item}"));
    assert_eq!(config.targets.len(), 1);
    (*config.targets[0]).clone()
}
