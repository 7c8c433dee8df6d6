//! Entry points into private parsers for the `fuzz` crate.

/// Whether `text` is a valid discovery list as JSON and as YAML.
#[must_use]
pub fn discovery_list(text: &str) -> (bool, bool) {
    (
        discovery::groups::in_json(text).is_ok(),
        discovery::groups::in_yaml(text).is_ok(),
    )
}

/// Whether `text` is a valid blackbox_exporter module file.
#[must_use]
pub fn modules(text: &str) -> bool {
    probes::blackbox::modules::parse("modules.yml", text.to_owned()).is_ok()
}
