//! Compares a config with the running one, without changing anything.
//!
//! API clients must not read the node's environment or files. The submitted config therefore gets
//! the values of only those variables that the node's own config already reveals. Other variables
//! and files are replaced with stand-ins, and the node reports only whether they exist.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use agent::handle::running::Running;
use agent::handle::{NodeHandle, found_by};
use api::{Change, ConfigDiff};
use config::diff::{self, KeyChange};
use config::replicated::{ALERTS, DISCOVER, STATUS_PAGE, STATUS_PAGES};
use config::status_page::Logo;
use config::{Config, Outline, PartialConfig};
use config_reader::secret::{SecretError, read_bounded};
use config_reader::stand_in::{Input, Unchecked};
use config_reader::{ConfigError, Position, expand_env, process_env};
use health::section::{Item, MAINTENANCE};
use health::{Definition, Row, Source, View};
use serde_json::Value;

use super::effects;
use crate::error::{Error, located};

/// The sections whose variables become part of the definitions of targets.
const TARGET_SECTIONS: [&str; 2] = ["targets", "defaults"];
const LOGO_FILE: &str = "logo_file";

/// The result while it is being assembled.
struct Report(ConfigDiff);

fn change(section: &str, name: Option<&str>, change: &str) -> Change {
    Change {
        section: section.into(),
        name: name.map(String::from),
        change: change.into(),
        ..Change::default()
    }
}

/// Returns what loading `files` would change. Each file is a name and a text.
///
/// Errors in the files are part of the result. This blocks, and needs as much memory as a reload.
pub fn against_running(
    handle: &NodeHandle,
    files: &[(String, String)],
) -> Result<ConfigDiff, Error> {
    if files.is_empty() {
        return Err(Error::malformed("'files' must not be empty"));
    }
    Ok(compare(handle, files).0)
}

fn compare(handle: &NodeHandle, files: &[(String, String)]) -> Report {
    let running = handle.applied().running_owned();
    let settings = handle.settings_owned();
    let mut report = Report(ConfigDiff {
        node: handle.identity().name.to_string(),
        ..ConfigDiff::default()
    });

    let env = |name: &str| process_env(name).filter(|_| running.file.outline.is_public(name));
    // Errors would quote the content of any other file.
    let is_own = |path: &str| {
        settings
            .modules
            .as_ref()
            .is_some_and(|modules| *modules.file == *path)
    };
    let parsed =
        config::reject_empty(files).and_then(|()| PartialConfig::parse(files, &env, &is_own));
    let new = match parsed {
        Ok(new) => new,
        Err(errors) => {
            report.0.errors = errors.iter().map(located).collect();
            return report;
        }
    };

    let config = &new.config;
    let view = handle.view_owned();
    let mut errors = Vec::new();
    if is_for_another_member(&running, &view, config) {
        report.0.notes.push(format!(
            "the file belongs to node '{}', so only the cluster-wide sections were compared",
            config.node.name
        ));
    } else {
        errors.extend(new.unchecked.iter().filter_map(unavailable));
        report.local_sections(handle, &running, config);
        // A command-line option may override the file's address.
        if running.fixed.listen.is_some() {
            let refusal = config.cluster.check_key().err();
            errors.extend(refusal.map(|why| ConfigError::new(&*files[0].0, Position::START, why)));
        }
    }
    report.0.errors = errors.iter().map(located).collect();

    for section in [ALERTS, MAINTENANCE, DISCOVER, STATUS_PAGES] {
        report.items(section, &running, config);
    }
    report.status_page(handle, &running, config);
    report.replaced_files(handle, config);
    report.targets(handle, &running, &view, &new);

    report.0.warnings = effects::of_config(handle, &view, config, &report.0.changes);

    let variables = config.outline.variables(&TARGET_SECTIONS);
    let variables = variables.filter_map(|name| Some((name.to_owned(), env(name)?)));
    report.0.variables = variables.collect();
    report
}

fn is_for_another_member(running: &Running, view: &View, config: &Config) -> bool {
    let name = &config.node.name;
    let mut members = view.members().iter();
    running.fixed.name.as_ref().is_some_and(|own| own != name)
        && members.any(|member| member.name == *name)
}

/// The error for a variable or file that this node lacks. It contains no value or expanded path.
fn unavailable(unchecked: &Unchecked) -> Option<ConfigError> {
    let problem = match &unchecked.input {
        Input::Variable(name) => process_env(name).is_none().then_some("is not set")?,
        // A missing variable has its own error.
        Input::File(path) => match read_bounded(&expand_env(path).ok()?, 0) {
            Err(SecretError::TooLong(_)) => return None,
            Ok(_) => "is empty",
            Err(_) => "is missing or unreadable",
        },
    };
    let message = format!("{} {problem} on the node", unchecked.input);
    let file = Arc::clone(&unchecked.file);
    Some(ConfigError::new(file, unchecked.at, message))
}

impl Report {
    /// Compares the sections that are not lists with this node's file.
    fn local_sections(&mut self, handle: &NodeHandle, running: &Running, config: &Config) {
        let changes = running.file.outline.changes(&config.outline).into_iter();
        // The cluster's targets may come from another node's file, and they show every effect.
        let is_own = running
            .targets_written
            .is_none_or(|written| Some(written) == running.file.targets_written);
        let changes = changes.filter(|(section, _)| is_own || *section != "defaults");
        let changes = changes.filter(|(section, _)| *section != STATUS_PAGE);
        self.0.changes.extend(changes.map(|(section, keys)| Change {
            keys,
            ..change(section, None, "changed")
        }));

        let settings = handle.settings();
        if let (Some(old), Some(new)) = (&settings.modules, &config.probe_modules)
            && old != new
        {
            self.0
                .changes
                .push(change("probe_modules", Some(&new.file), "changed"));
        }

        let restart = running.fixed.pending(handle.identity(), config);
        self.0.restart = restart.into_iter().map(String::from).collect();
        let listen = running
            .fixed
            .listen
            .as_ref()
            .and(config.cluster.listen.as_ref());
        if listen.is_some_and(|address| !address.is_loopback()) && config.cluster.keyring.is_plain()
        {
            let note = "the node would not start with this file, because 'cluster.listen' is not \
                 a loopback address and 'cluster.key_file' is not set";
            self.0.notes.push(note.to_owned());
        }
        if !running.has_file {
            let note = "the node runs without a config file; restart it with this file to apply it";
            self.0.notes.push(note.to_owned());
        }
    }

    /// Compares the sinks, maintenance windows or discovery sources with those of the cluster.
    fn items(&mut self, section: &'static str, running: &Running, config: &Config) {
        let own = &running.file.shared;
        let is_omitted = !config.shared.has(section);
        if is_omitted && !own.has(section) {
            return;
        }

        let current = running.sections.get(section).cloned().unwrap_or_default();
        let comparable =
            |items: &[Item]| BTreeSet::from_iter(items.iter().map(diff::without_image));
        let [old, new] = [&current.items[..], config.shared.items(section)].map(comparable);
        let mut removed: Vec<&Item> = old.difference(&new).collect();

        let before = self.0.changes.len();
        for item in new.difference(&old) {
            let at = removed.iter().position(|old| old.name == item.name);
            self.0.changes.push(match at.map(|at| removed.remove(at)) {
                None => change(section, Some(&item.name), "added"),
                Some(old) => Change {
                    keys: diff::item(old, item),
                    ..change(section, Some(&item.name), "changed")
                },
            });
        }

        // An edit does not remove the items of unrelated files.
        removed.retain(|item| !current.unrelated.contains(&item.name));
        let removed = removed
            .iter()
            .map(|item| change(section, Some(&item.name), "removed"));
        self.0.changes.extend(removed);

        if self.0.changes.len() == before {
            return;
        }
        if is_omitted && current.nodes.len() > 1 {
            self.0.notes.push(format!(
                "'{section}' stays in effect until no node's file has it; to remove its items \
                 immediately, write `{section}: []`"
            ));
        } else if !is_omitted && own.has(section) && comparable(own.items(section)) == new {
            self.needs_force(section);
        }
    }

    fn status_page(&mut self, handle: &NodeHandle, running: &Running, config: &Config) {
        let section = STATUS_PAGE;
        let own = &running.file;
        let current = running
            .sections
            .get(section)
            .and_then(|shared| shared.items.first());
        let mut keys = diff::status_page(current, &own.outline, config);
        if !keys.iter().any(|change| change.key == LOGO_FILE) {
            keys.extend(logo_change(handle.status_page().logo.as_ref(), config));
        }
        if !keys.is_empty() && (config.shared.has(section) || own.shared.has(section)) {
            self.0.changes.push(Change {
                keys,
                ..change(section, None, "changed")
            });
        }
    }

    /// Reports the pages whose files have the same paths as before, but other content.
    fn replaced_files(&mut self, handle: &NodeHandle, config: &Config) {
        for page in handle.pages() {
            let name = page.name.as_deref();
            let section = name.map_or(STATUS_PAGE, |_| STATUS_PAGES);
            let mut items = config.shared.items(section).iter();
            let item = items.find(|item| name.is_none_or(|name| *item.name == *name));
            let replaced = change(section, name, "changed");
            let mut known = self.0.changes.iter();
            let is_known =
                known.any(|other| other.section == replaced.section && other.name == replaced.name);
            let Some(item) = item.filter(|_| !is_known) else {
                continue;
            };

            let settings = config::items::settings_of(section, item);
            let keys = page.files().into_iter().filter_map(|(key, content)| {
                let old = match key {
                    "stylesheet_file" => "(the current stylesheet)",
                    _ => "(the current image)",
                };
                is_other_file(content?, settings[key].as_str()?).then(|| KeyChange {
                    key: key.to_owned(),
                    old: old.into(),
                    new: settings[key].clone(),
                })
            });
            let keys = Vec::from_iter(keys);
            if !keys.is_empty() {
                self.0.changes.push(Change { keys, ..replaced });
            }
        }
    }

    fn targets(
        &mut self,
        handle: &NodeHandle,
        running: &Running,
        view: &View,
        new: &PartialConfig,
    ) {
        let in_file = || view.rows(None).filter(|row| row.source == Source::File);
        let written = new.config.targets_written;
        // As in a reload, equal text is the same config even if its variables differ between nodes.
        if written.is_none() || written == running.targets_written {
            self.0.unchanged = in_file().count();
            if written.is_none() && running.file.targets_written.is_some() && self.0.unchanged > 0 {
                let note = "the file has no 'targets', so the current targets stay; to remove \
                     them, write `targets: []`";
                self.0.notes.push(note.to_owned());
            }
            return;
        }

        let unknown = new.stand_ins_in(&TARGET_SECTIONS);
        self.0.unknown_variables = unknown.map(str::to_owned).collect();

        let before = self.0.changes.len();
        for target in &new.config.targets {
            match target_change(handle, view.get(&target.name), target) {
                Some(change) => self.0.changes.push(change),
                None => self.0.unchanged += 1,
            }
        }

        let names: HashSet<&str> = new
            .config
            .targets
            .iter()
            .map(|target| &*target.name)
            .collect();
        let removed = in_file().filter(|row| !names.contains(row.name()));
        self.0.changes.extend(removed.map(|row| Change {
            state: Some(handle.state(row, handle.clock().now()).name().into()),
            collision: row.shadowed().then(|| "restores_api".into()),
            ..change("targets", Some(row.name()), "removed")
        }));

        let is_read = running.targets_written.is_some() && written == running.file.targets_written;
        if self.0.changes.len() > before && is_read {
            self.needs_force("targets");
        }
    }

    fn needs_force(&mut self, section: &str) {
        self.0.notes.push(format!(
            "the node has already read this version of '{section}', but another version is in \
             effect; use `roundsman reload --force` to apply it"
        ));
    }
}

/// Compares the logo by content, because the cluster does not know its path and the file may have
/// been replaced. The current logo is public, so the result reveals nothing about the file.
fn logo_change(current: Option<&Logo>, config: &Config) -> Option<KeyChange> {
    let written = Outline::default().changes(&config.outline).into_iter();
    let mut keys = written
        .filter(|(section, _)| *section == STATUS_PAGE)
        .flat_map(|(_, keys)| keys);
    let path = keys
        .find(|change| change.key == LOGO_FILE)
        .map(|change| change.new);
    let inline = config
        .status_page
        .as_ref()
        .and_then(|page| page.logo.as_ref());

    if let (None, Some(new)) = (&path, inline) {
        return (current != Some(new)).then(|| KeyChange {
            key: "logo".to_owned(),
            old: current.map(|_| "(the current image)").into(),
            new: "(a new image)".into(),
        });
    }

    let differs = match (current, path.as_ref().and_then(Value::as_str)) {
        (Some(logo), Some(path)) => is_other_file(&logo.bytes, path),
        (logo, path) => logo.is_some() != path.is_some(),
    };
    differs.then(|| KeyChange {
        key: LOGO_FILE.to_owned(),
        old: current.map(|_| "(the current image)").into(),
        new: path.unwrap_or_default(),
    })
}

/// A missing file or variable has its own error.
fn is_other_file(content: &[u8], path: &str) -> bool {
    expand_env(path).is_ok_and(|path| match read_bounded(&path, content.len() as u64) {
        Ok(bytes) => *bytes != *content,
        Err(error) => matches!(error, SecretError::TooLong(_)),
    })
}

/// The change that `new` makes to the target with its name, if there is any.
fn target_change(handle: &NodeHandle, row: Option<&Row>, new: &Definition) -> Option<Change> {
    let added = || Change {
        affects_check: Some(true),
        ..change("targets", Some(&new.name), "added")
    };
    let Some(row) = row else {
        return Some(added());
    };

    let old = row.definition();
    let collision = match (row.source, found_by(&old)) {
        (Source::File, _) if *old == *new => return None,
        (Source::File, _) => None,
        (Source::Api, _) if probes::missing_secrets::lacks_secret(&new.probe) => return None,
        (Source::Api, None) => Some("overrides_api"),
        (Source::Api, Some(_)) => Some("overrides_discovered"),
    };

    let is_same_check = (&old.probe, old.timeout, &old.from, old.paused)
        == (&new.probe, new.timeout, &new.from, new.paused);
    Some(Change {
        change: collision.map_or("changed", |_| "added").into(),
        keys: diff::target(&old, new),
        state: Some(handle.state(row, handle.clock().now()).name().into()),
        affects_check: Some(collision.is_some() || !is_same_check),
        collision: collision.map(String::from),
        ..added()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logo_is_compared_by_content() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "GIF89a").unwrap();
        let with_logo = format!("logo_file: '{}'", file.path().display());
        for (current, keys, differs) in [
            ("GIF89a", &*with_logo, false),
            ("GIF87a", &*with_logo, true),
            ("GIF8", &*with_logo, true),
            ("", &*with_logo, true),
            ("GIF89a", "title: Shop", true),
            ("", "title: Shop", false),
            ("GIF89a", "logo: 'data:image/gif;base64,R0lGODlh'", false),
            ("GIF87a", "logo: 'data:image/gif;base64,R0lGODlh'", true),
        ] {
            let files = [("f".to_owned(), format!("status_page: {{ {keys} }}"))];
            let new = PartialConfig::parse(&files, &|_| None, &|_| false).unwrap();
            let change = logo_change(Logo::new(current.as_bytes()).as_ref(), &new.config);
            assert_eq!(change.is_some(), differs, "{current}, {keys}");
        }
    }
}
