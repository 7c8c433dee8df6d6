//! Writes the setup as one config file, whether it comes from files or from the API.
//!
//! Every target is complete, so the file has no `defaults`. Variables and secret files stay
//! references, and are never read.

mod omissions;
mod secrets;

use std::sync::Arc;

use agent::handle::{NodeHandle, SELF_CHECK, found_by};
use api::{EXPORT_OMITTED, EXPORT_WARNING};
use config::items::without_secrets;
use config::replicated::{ALERTS, DISCOVER, Resolved, STATUS_PAGE, STATUS_PAGES};
use config_reader::escape;
use config_reader::yaml;
use health::section::MAINTENANCE;
use health::{Row, Selector, Source, View};
use probes::docker::{DaemonAddress, Daemons};
use probes::target::{target_to_json, target_with_secrets};
use serde_json::{Map, Value, json};

use crate::items::remove_login;
use crate::state::Service;
use secrets::Secrets;

/// The first comment of the export of every release. The import recognizes an export by it.
pub(super) const FIRST_LINE: &str = "Written by `roundsman export`.";
const PURPOSE: &str = "This is a config file with the setup only. To save all data of a node, run `roundsman backup FILE`.";

/// The setup as a config file. With `secrets`, it has the secrets that were entered through the API.
pub async fn generate(service: &Service, secrets: bool, by: &str) -> String {
    let permit = Arc::clone(&service.reports).acquire_owned().await;
    let handle = Arc::clone(&service.handle);
    let text = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        export(&handle, secrets)
    });
    let text = text.await.expect("an export does not panic");
    tracing::info!(
        event = "config_exported",
        secrets,
        by,
        "config exported through the API"
    );
    text
}

struct Export<'a> {
    handle: &'a NodeHandle,
    secrets: Secrets,
    omitted: Vec<String>,
}

fn export(handle: &NodeHandle, has_secrets: bool) -> String {
    let mut export = Export {
        handle,
        secrets: Secrets::new(has_secrets),
        omitted: omissions::list(handle),
    };

    let mut parts = export.settings();
    for section in [ALERTS, MAINTENANCE, STATUS_PAGE, STATUS_PAGES, DISCOVER] {
        let items = export.items(section);
        parts.extend(items.first().map(|first| match section {
            STATUS_PAGE => yaml::write::block(&json!({ section: first })),
            _ => yaml::write::block(&json!({ section: items })),
        }));
    }
    parts.push(export.targets(&handle.view_owned()));
    let body = parts.join("\n");

    let mut lines = vec![FIRST_LINE.to_owned(), PURPOSE.to_owned()];
    let omitted = export.omitted.iter().chain(&export.secrets.omitted);
    lines.extend(omitted.map(|it| format!("{EXPORT_OMITTED}{it}")));
    let warnings = warnings(&body).into_iter().chain(export.secrets.warning());
    lines.extend(warnings.map(|it| format!("{EXPORT_WARNING}{it}")));
    lines.extend(export.secrets.variables.iter().map(|it| format!("  {it}")));

    let ends_comment = |c: char| {
        c.is_control()
            || matches!(
                c,
                '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
            )
    };
    let comment = lines
        .iter()
        .map(|it| format!("# {}\n", it.replace(ends_comment, " ")));
    comment.chain(["\n".to_owned(), body]).collect()
}

/// What another node needs in order to accept the file.
fn warnings(text: &str) -> Vec<String> {
    let files = [("export".to_owned(), text.to_owned())];
    match config::PartialConfig::parse(&files, &|_| None, &|_| false) {
        Ok(loaded) => {
            let inputs = loaded.unchecked.into_iter();
            inputs
                .map(|it| format!("a node needs the {}", it.input))
                .collect()
        }
        // A message can quote a value, so it is left to `validate`.
        Err(_) => vec!["this file has errors; `roundsman validate` lists them".to_owned()],
    }
}

impl Export<'_> {
    /// The sections of this node that affect its checks and its readers.
    fn settings(&mut self) -> Vec<String> {
        let own = self.handle.settings();
        let running = self.handle.applied().running();
        let read = if self.handle.are_reads_set_to_closed() == Some(true) {
            Some("tokens")
        } else {
            own.is_read_open.then_some("open")
        };
        let texts = |all: Vec<&str>| {
            if all.is_empty() {
                Value::Null
            } else {
                all.into_iter().map(escape).collect()
            }
        };

        let ranges = Vec::from_iter(own.allow_targets.iter().map(ToString::to_string));
        let usual = config::Config::default().node.retention_months;
        let node = json!({
            "docker": daemons(&own.daemons),
            "exec": own.runs_programs.then_some(true),
            "uplink": texts(own.uplink.iter().map(|it| &**it).collect()),
            "retention_months": Some(own.retention_months).filter(|it| ![0, usual].contains(it)),
        });
        let api = json!({
            "url": self.url().as_deref().map(escape),
            "read": read,
            "allow_targets": texts(ranges.iter().map(|it| &**it).collect()),
        });
        let metrics = json!({
            "per_target": (!own.metrics.per_target).then_some(false),
            "labels": texts(own.metrics.labels.iter().map(|it| &**it).collect()),
        });

        let sections = [
            ("node", without_nulls(node)),
            ("api", without_nulls(api)),
            ("metrics", without_nulls(metrics)),
            (
                "probe_modules",
                running.file.outline.section("probe_modules"),
            ),
        ];
        let sections = sections.into_iter().filter(|(_, value)| !value.is_null());
        sections
            .map(|(key, value)| yaml::write::block(&json!({ key: value })))
            .collect()
    }

    /// The public address. That of a file may have the login of a proxy.
    fn url(&mut self) -> Option<String> {
        match &self.handle.settings().url_with_login {
            Some(url) if self.secrets.is_literal => return Some(url.expose().to_owned()),
            Some(_) => self.omitted.push("the login in 'api.url'".to_owned()),
            None => {}
        }

        self.handle.url().as_deref().map(String::from)
    }

    /// The items of a section, by name. Of two with the same name, it has the one in effect.
    fn items(&mut self, section: &'static str) -> Vec<Value> {
        let running = self.handle.applied().running();
        let stored = self.handle.items();
        let mut all = std::collections::BTreeMap::new();

        for (name, item) in stored.section(section) {
            let mut real = item.settings.clone();
            // This is the form that a page has once it is in a file.
            if let Some(Ok(Resolved::Page(page))) = &item.resolved {
                real = page.to_json();
                if let Some(password) = item.settings.get("password") {
                    real["password"] = password.clone();
                }
            }
            all.insert(Arc::clone(name), (without_secrets(section, &real), real));
        }

        for item in running.items(section, &stored) {
            let mut forms =
                [false, true].map(|revealed| running.file.shared.written(section, item, revealed));
            for form in &mut forms {
                remove_login(section, form.get_mut("url"));
            }
            if section == DISCOVER {
                config::export::hide_in_probes(&mut forms[0]);
            }
            if all.insert(Arc::clone(&item.name), forms.into()).is_some() {
                self.note_overridden(section, &item.name);
            }
        }

        let export = |(name, (shown, real)): (Arc<str>, (Value, Value))| match section {
            STATUS_PAGE => {
                let mut page = self.secrets.item(section, &name, &shown, real);
                page.as_object_mut().and_then(|it| it.remove("name"));
                self.with_logo(page)
            }
            _ => self.secrets.item(section, &name, &shown, real),
        };
        all.into_iter().map(export).collect()
    }

    fn note_overridden(&mut self, section: &str, name: &str) {
        let text = format!("'{name}' of '{section}' from the API, which the config file overrides");
        self.omitted.push(text);
    }

    /// A logo from a file can be too large for the key `logo`.
    fn with_logo(&mut self, mut page: Value) -> Value {
        let is_missing = page["logo"].is_null() && page["logo_file"].is_null();
        if is_missing && self.handle.status_page().logo.is_some() {
            let outline = &self.handle.applied().running().file.outline;
            match outline.section(STATUS_PAGE).get("logo_file") {
                Some(path) => page["logo_file"] = path.clone(),
                None => (self.omitted).push("the logo, whose file is on another node".to_owned()),
            }
        }
        page
    }

    /// The section `targets`. Its items are written one at a time, because there can be a million.
    fn targets(&mut self, view: &View) -> String {
        let mut text = String::new();
        let has_file = self.handle.applied().running().has_file;
        for row in view.rows(None) {
            let definition = row.definition();
            // A node without a file checks its own address, which is no part of the setup.
            let is_built_in = !has_file && row.name() == SELF_CHECK && row.source == Source::File;
            if is_built_in || found_by(&definition).is_some() {
                continue;
            }
            if row.shadowed() {
                self.note_overridden("targets", row.name());
            }

            let shown = target_to_json(&definition);
            let real = target_with_secrets(&definition);
            let mut target = self.secrets.item("targets", row.name(), &shown, real);
            if view.pauses().of(row).any(|(_, it)| it.until.is_none()) {
                target["paused"] = true.into();
            }
            for line in yaml::write::block(&json!([target])).lines() {
                text.extend(["  ", line, "\n"]);
            }
        }

        self.note_pauses(view);
        if text.is_empty() {
            "targets: []\n".to_owned()
        } else {
            format!("targets:\n{text}")
        }
    }

    /// A file can pause only its own targets, and only without an end.
    fn note_pauses(&mut self, view: &View) {
        let is_exported = |row: &Row| found_by(&row.definition()).is_none();
        for (of, pause) in view.pauses().iter() {
            let text = match (of, pause.until) {
                (Selector::Name(name), None) if view.get(name).is_some_and(is_exported) => continue,
                (Selector::Name(name), _) => format!("the pause of '{}'", view.title_of(name)),
                (Selector::Labels(labels), until) => {
                    let labels = Vec::from_iter(labels.iter().map(|(k, v)| format!("{k}={v}")));
                    let rest = until.map_or(", except for the targets in this file", |_| "");
                    format!("the pause of {}{rest}", labels.join(" "))
                }
            };
            self.omitted.push(text);
        }
    }
}

/// The value of `node.docker`, also for the daemons that a flag or a variable names.
fn daemons(daemons: &Daemons) -> Value {
    let addresses = daemons.iter().map(|(name, address)| {
        let address = match address {
            DaemonAddress::Socket(path) => path.display().to_string(),
            DaemonAddress::Tcp(endpoint) => format!("tcp://{endpoint}"),
        };
        (name.to_string(), Value::from(escape(&address)))
    });
    without_nulls(addresses.collect())
}

/// A mapping without its null values, or null if it has no others.
fn without_nulls(mut value: Value) -> Value {
    let mut fields = value.as_object_mut().map_or_else(Map::new, std::mem::take);
    fields.retain(|_, it| !it.is_null());
    Some(fields).filter(|it| !it.is_empty()).into()
}
