//! Warns about the items of config files that lack a secret, and therefore yield to those of the API.
//!
//! Unlike other warnings about the config, these also depend on the store and on other nodes' files.

use std::sync::Arc;

use config::replicated::ALERTS;
use config_reader::Warnings;
use health::Private;
use health::section::MAINTENANCE;

use super::Driver;

impl Driver {
    /// Warns about the targets and other items in config files that lack a secret. For each, the
    /// version from the API stays in effect. Publishes all warnings, and logs the new ones.
    pub(super) fn report_missing_secrets(&self) {
        // `Warnings` groups the names by kind, and formats each group as a line.
        let mut names_by_kind = Warnings::default();
        let targets_lacking_secret = self.node.targets_set_aside();
        for target in targets_lacking_secret {
            names_by_kind.add("targets", target.title());
        }
        for (section, name) in self.sections.items_lacking_secret(&self.handle.items()) {
            names_by_kind.add(plural(section), name);
        }

        let warnings = Vec::from_iter(names_by_kind.lines().map(|line| warning(&line)));
        let applied = self.handle.applied();
        let already_logged = applied.replace_missing_secrets(Arc::new(warnings.clone()));
        for warning in &warnings {
            if !already_logged.contains(warning) {
                tracing::warn!(event = "config_warning", "{}", warning.for_log());
            }
        }
    }
}

fn plural(section: &str) -> &'static str {
    match section {
        ALERTS => "sinks",
        MAINTENANCE => "maintenance windows",
        _ => "status pages",
    }
}

/// `line` has the kind of the items, followed by their names.
fn warning(line: &str) -> Private {
    let text = format!(
        "the config file lacks the secrets of these {line}; the versions that were saved through the \
         web UI or the API stay in effect; to use the file's, set their ROUNDSMAN_SECRET_* variables \
         and restart, or write the secrets into the file"
    );
    text.into()
}
