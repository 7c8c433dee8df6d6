//! Reports the faults of this process to the node, which turns lasting ones into warnings.
//!
//! The descriptions reach other nodes and sinks, so they must not contain secrets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;

use base::{Duration, Time};
use config::replicated::{ALERTS, DISCOVER, Resolved};
use config_reader::error::ConfigError;
use config_reader::secret::{ENVIRONMENT, SecretFiles};
use health::Input;
use health::alerting::Fault;

use super::{Driver, origins};
use crate::handle::items::ApiItems;

/// How often the secret files in use are tested.
const TEST_SECRETS_EVERY: Duration = Duration::from_secs(3);
/// The most errors that a description lists.
const LISTED_MAX: usize = 5;

/// What the driver keeps to detect faults.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// What was last reported to the node.
    reported: BTreeMap<Fault, Option<Arc<str>>>,
    /// The secret files of the config file in effect.
    pub(super) secret_files: SecretFiles,
    /// The test of the secret files runs on a thread, because a file system may hang.
    secret_test: Option<JoinHandle<Vec<String>>>,
    secret_test_at: Time,
    /// The history file's count of failures when it last had nothing left to write.
    history_failures: u64,
}

impl Driver {
    /// Tells the node which faults this process has now: of the disk, the store, read access, saved
    /// sinks, discovery and secret files. Runs once a second.
    pub(super) fn report_faults(&mut self) {
        let disk_error = self.disk.state().error().or_else(|| self.history_error());
        self.report_fault(Fault::Disk, disk_error.as_slice());

        // The remaining faults are unknown until the node is ready. Reporting "no fault" now would
        // clear warnings that were raised before a restart.
        if !self.handle.is_ready() {
            return;
        }

        let origin_shortage = origins::fault(self.node.origin_usage());
        self.report_fault(Fault::Origins, origin_shortage.as_slice());

        self.report_closed_reads();

        let sink_errors = sink_errors(&self.handle.items());
        self.report_fault(Fault::Sink, &sink_errors);

        // `None` means that there is no new result, so the fault keeps its previous state.
        if let Some(errors) = self.discovery_errors() {
            self.report_fault(Fault::Discovery, &errors);
        }
        if let Some(errors) = self.poll_secret_test() {
            self.report_fault(Fault::Secret, &errors);
        }
    }

    /// Reports the result of loading the config. An error message may quote a literal secret, so
    /// only its position is passed on.
    pub(super) fn report_load(&mut self, errors: &[ConfigError]) {
        let describe = |first: &ConfigError| {
            let ConfigError {
                file, line, column, ..
            } = first;
            format!(
                "the first error is at {file}:{line}:{column}; the previous config stays in \
                 effect; see the node's log"
            )
        };
        self.report_fault(Fault::Reload, errors.first().map(describe).as_slice());
    }

    /// Passes the state of a fault to the node if it has changed. Without `errors`, the fault is
    /// absent.
    pub(super) fn report_fault(&mut self, fault: Fault, errors: &[String]) {
        let text = describe(errors);
        if self.faults.reported.get(&fault) != Some(&text) {
            self.faults.reported.insert(fault, text.clone());
            self.feed(Input::Fault(fault, text));
        }
    }

    /// On a full disk the store file may still have room, while the history file cannot grow.
    fn history_error(&mut self) -> Option<String> {
        let totals = self.handle.history().totals();
        if totals.unwritten == 0 {
            self.faults.history_failures = totals.failures;
        }
        (totals.failures > self.faults.history_failures)
            .then(|| "cannot write the history file; new history is kept in memory".to_owned())
    }

    /// Returns the discovery errors for this node to report, one for each failing list of targets.
    ///
    /// Returns `None` if no list has failed so far but some are still untried, because an empty
    /// result would clear the fault too early.
    fn discovery_errors(&self) -> Option<Vec<String>> {
        let applied = self.handle.applied();
        let availability_by_item = applied.items();
        let lists = applied.lists();
        let tried_lists = applied.list_errors();

        // Collect the errors of the lists that no node can read.
        let mut errors_by_list = BTreeMap::new();
        for ((section, name), availability) in availability_by_item.iter() {
            let is_discovery_list = **section == *DISCOVER;
            let is_unreadable_everywhere = is_discovery_list && availability.nodes.is_empty();
            if is_unreadable_everywhere && let Some(private_error) = &availability.error {
                let error_text = private_error.for_node();
                errors_by_list.insert(name, error_text);
            }
        }

        // Add the errors of the lists that this node is responsible for and has failed to read.
        for (name, error_to_report) in tried_lists.iter() {
            if let Some(error) = error_to_report.as_deref() {
                errors_by_list.insert(name, error);
            }
        }

        let has_untried_list = lists
            .usable
            .iter()
            .any(|list| !tried_lists.contains_key(&list.name));
        if errors_by_list.is_empty() && has_untried_list {
            return None;
        }
        let errors = errors_by_list
            .iter()
            .map(|(name, error)| format!("list '{name}': {error}"));
        Some(errors.collect())
    }

    /// Tests periodically whether the secret files in use can still be read. Returns the errors of
    /// a test that has just finished, or `None` if there is no new result.
    fn poll_secret_test(&mut self) -> Option<Vec<String>> {
        let now = self.handle.clock().now();
        if let Some(finished) = self.faults.secret_test.take_if(|test| test.is_finished()) {
            return finished.join().ok();
        }

        let is_running = self.faults.secret_test.is_some();
        if is_running || now < self.faults.secret_test_at {
            return None;
        }
        self.faults.secret_test_at = now + TEST_SECRETS_EVERY;

        let files = self.secret_files_in_use();
        if files.is_empty() {
            let no_errors = Vec::new();
            return Some(no_errors);
        }
        self.faults.secret_test = start_secret_test(files).ok();
        None
    }

    /// Collects the secret files of this node's config file, of other nodes' items, and of the
    /// targets checked here.
    fn secret_files_in_use(&self) -> SecretFiles {
        let mut files = self.faults.secret_files.clone();
        let of_targets = self
            .defined
            .values()
            .filter_map(|target| target.secret_files.as_deref());
        for more in self.sections.secret_files().chain(of_targets) {
            files.add(more);
        }
        files
    }
}

/// What is wrong with the sinks from the API, which no `validate` reads.
fn sink_errors(items: &ApiItems) -> Vec<String> {
    let errors = items.section(ALERTS).filter_map(|(name, item)| {
        match item.resolved.as_ref()? {
            Ok(Resolved::Sink(sink)) => sink.quoted_syntax(),
            Ok(_) => None,
            // The error may quote a secret.
            Err(_) => Some(format!(
                "the sink '{name}' is invalid and sends nothing; correct the error that the \
                 Notifications page shows"
            )),
        }
    });
    errors.collect()
}

/// Starts a thread that tries to read the secret `files`, and returns their errors when joined.
fn start_secret_test(files: SecretFiles) -> std::io::Result<JoinHandle<Vec<String>>> {
    let test = move || {
        // Each failing file may cost a timeout, so stop early. A fault lists `LISTED_MAX` errors,
        // and one extra error is enough to add "and more".
        let errors = files.errors().take(LISTED_MAX + 1);
        errors.map(|error| error.to_string()).collect()
    };
    let thread = std::thread::Builder::new().name("secret-files".into());
    thread.spawn(test)
}

/// Joins errors into one line without credentials; `None` if there are no errors.
fn describe(errors: &[String]) -> Option<Arc<str>> {
    if errors.is_empty() {
        return None;
    }

    let more = (errors.len() > LISTED_MAX).then_some("and more");
    let listed = errors.iter().take(LISTED_MAX).map(String::as_str);
    let text = Vec::from_iter(listed.chain(more)).join("; ");

    // Credentials may occur in URLs and in the values of environment variables.
    let words = text.split_whitespace().map(|word| {
        if word.contains("://") {
            health::redact::url(word)
        } else {
            word.into()
        }
    });
    let text = Vec::from_iter(words).join(" ");
    Some(ENVIRONMENT.redact(&text).into())
}

#[cfg(test)]
mod tests {
    use base::Wall;
    use serde_json::{Value, json};

    use super::*;

    fn stored(sinks: &[(&str, Value)]) -> ApiItems {
        let item = |(name, settings): &(&str, Value)| {
            let id = health::ItemId {
                section: ALERTS.into(),
                name: (*name).into(),
            };
            let item = health::ApiItem {
                content: settings.to_string().into_bytes().into(),
                by: "ann".into(),
                at: Wall(0),
            };
            (id, item)
        };
        sinks.iter().map(item).collect()
    }

    #[test]
    fn stored_sinks_that_need_editing_load_and_are_named() {
        let mail = json!({ "server": "relay", "from": "a@mon..example", "to": "b@example.org" });
        let headers = json!({ "Content-Type": "application/x-www-form-urlencoded" });
        let form =
            |body| json!({ "webhook": { "url": "http://a/", "headers": headers, "body": body } });
        let items = stored(&[
            ("fine", form("a={{ title }}&b=1")),
            ("joined", form("{{ ['a=1', 'b=2'] | join('&') }}")),
            ("ops", json!({ "mail": mail })),
        ]);

        let [joined, ops] = sink_errors(&items).try_into().unwrap();
        assert!(joined.contains("'| safe'") && joined.contains("'joined'"));
        assert!(ops.contains("'ops' is invalid"), "{ops}");
        let item = items.get(ALERTS, "ops").unwrap();
        assert_eq!(item.settings["mail"], mail);
        assert!(matches!(&item.resolved, Some(Err(why)) if why.contains("a@mon..example")));
    }
}
