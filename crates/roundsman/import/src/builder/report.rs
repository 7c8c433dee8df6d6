//! Counts what the input has, and sorts the warnings for the summary.

use config::replicated::{ALERTS, STATUS_PAGE, STATUS_PAGES};
use model::section::MAINTENANCE;

use super::warnings::{self, Topic};
use super::{Builder, Cause, Entry, Harm, Node, Warning};
use crate::summary::{Noun, Origin, Report, Summary, Tally};

/// The warning about a database of Uptime Kuma. Nothing in a database shows whether
/// its write-ahead log was empty.
pub(crate) const LOG_NOTE: &str = "if Uptime Kuma was running when kuma.db was copied, its latest \
    changes are missing, because they are still in kuma.db-wal; stop it and copy the file again";

/// An entry with its section and its origin.
pub(super) struct Listed<'a> {
    pub(super) section: &'static str,
    pub(super) entry: &'a Entry,
    origin: Origin,
}

impl Builder {
    /// The targets, sinks and windows, including those that are left out.
    pub(super) fn listed(&self) -> impl Iterator<Item = Listed<'_>> {
        let lists = [
            ("targets", self.noun, &self.targets),
            (ALERTS, Noun::Notification, &self.sinks),
            (MAINTENANCE, Noun::Window, &self.windows),
        ];
        lists.into_iter().flat_map(|(section, noun, entries)| {
            entries.iter().map(move |entry| Listed {
                section,
                entry,
                origin: Origin {
                    noun: entry.noun.unwrap_or(noun),
                    id: entry.origin.as_ref().unwrap_or(&entry.name).clone(),
                },
            })
        })
    }

    /// The valid pages, with their sections.
    pub(super) fn pages(&self) -> impl Iterator<Item = (&'static str, &Node)> {
        let named = match self.final_sections.get(STATUS_PAGES) {
            Some(Node::List(pages)) => &pages[..],
            _ => &[],
        };
        let default = self
            .final_sections
            .get(STATUS_PAGE)
            .map(|page| (STATUS_PAGE, page));
        default
            .into_iter()
            .chain(named.iter().map(|page| (STATUS_PAGES, page)))
    }

    pub(super) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for it in self.listed() {
            tally.record(it.origin, it.entry.is_valid);
        }
        let valid = self.pages().count();
        for at in 0..valid + self.lost_pages {
            tally.record(page_origin(at), at < valid);
        }
        tally
    }

    pub(super) fn into_report(self) -> Report {
        let entries = self
            .listed()
            .filter(|it| it.entry.is_valid)
            .map(|it| it.origin);
        let origins = entries
            .chain((0..self.pages().count()).map(page_origin))
            .collect();
        Report {
            origins,
            why_empty: self.why_empty(),
            summary: self.summary(),
            tally: self.tally(),
            counts: self.counts(),
            columns: self.columns,
            variables: self.variables,
            servers: self.servers,
        }
    }

    fn summary(&self) -> Summary {
        let mut lost = Vec::new();
        let mut to_check = Vec::new();
        let mut details = Vec::new();
        if self.may_lack_log {
            to_check.push(Warning::new(Harm::LostCheck, LOG_NOTE));
        }

        let (warnings, _) = self.warnings();
        for mut warning in warnings {
            if let Some(message) = warning.for_node.take() {
                warning.message = message;
            }
            match warning.topic {
                Topic::Lost => lost.push(warning),
                Topic::Difference if warning.harm >= Harm::Changed => details.push(warning),
                Topic::Action | Topic::Difference => to_check.push(warning),
                Topic::Omitted => {}
            }
        }

        Summary {
            headline: String::new(),
            left_behind: match self.noun {
                Noun::Monitor => Some("The history and the descriptions of monitors stay behind."),
                Noun::Endpoint => Some("The history stays behind."),
                _ => None,
            },
            not_imported: causes(&lost),
            to_check: causes(&to_check),
            details: causes(&details),
        }
    }

    pub(super) fn why_empty(&self) -> Option<String> {
        if self.targets.iter().any(|it| it.is_valid) {
            return None;
        }

        let noun = self.noun.singular();
        let first = self.targets.iter().find_map(|target| {
            let item = Some(target.name.clone());
            Some(
                Warning {
                    item,
                    ..target.warnings.last()?.clone()
                }
                .line(),
            )
        });

        let cause = match (first, self.noun) {
            (Some(why), _) => format!("no {noun} can be converted; for example, {why}"),
            _ if self.may_lack_log => format!("the database has no monitors; {LOG_NOTE}"),
            (_, Noun::Monitor) => {
                "the file has no monitors; if Uptime Kuma uses MariaDB, export its tables instead"
                    .to_owned()
            }
            (_, Noun::Endpoint) => {
                "the config has no endpoints; if it consists of several files, import their \
                directory with `roundsman import gatus DIRECTORY --apply`"
                    .to_owned()
            }
            _ => "the file has no rows with an address".to_owned(),
        };
        Some(format!("there is nothing to import, because {cause}"))
    }
}

fn page_origin(at: usize) -> Origin {
    Origin {
        noun: Noun::Page,
        id: at.to_string(),
    }
}

fn causes(warnings: &[Warning]) -> Vec<Cause> {
    warnings::group(warnings)
        .into_iter()
        .map(|(cause, _)| cause)
        .collect()
}
