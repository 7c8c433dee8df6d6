//! Writes a finished config as YAML, with its warnings as comments.

use std::collections::{BTreeMap, BTreeSet};

use config_reader::expand::{Piece, Pieces};

use super::warnings::{self, Cause, Topic, Warning};
use super::{Builder, Entry, Harm, Node, validate};
use crate::render::{comment, pair};
use crate::{Counts, Imported};

/// The width at which a list of affected items continues on the next line.
const WIDTH: usize = 100;

/// The position of an entry in [`Builder::lists`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    section: usize,
    entry: usize,
}

/// The lines of the comment above each entry that has one.
type Comments = BTreeMap<Place, Vec<String>>;

impl Builder {
    /// The lists of entries, in the order of the file.
    fn lists(&self) -> [(&'static str, &[Entry]); 4] {
        [
            ("alerts", &self.sinks),
            ("maintenance", &self.windows),
            ("discover", &self.discover),
            ("targets", &self.targets),
        ]
    }

    pub(super) fn write(self, headline: String) -> Imported {
        let (warnings, places) = self.warnings();
        let causes = warnings::group(&warnings);

        let mut head = String::new();
        for line in &self.header {
            comment(&mut head, 0, line);
        }
        let comments = self.comments(&mut head, &causes, &warnings, &places);

        let mut parts = vec![head, sections(&self.sections.0)];
        for section in 0..self.lists().len() {
            parts.push(self.list(section, &comments));
        }
        parts.push(sections(&self.final_sections.0));
        parts.retain(|part| !part.is_empty());

        let mut config = parts.join("\n");
        if self.has_variables {
            config.insert_str(0, &required_variables(&config));
        }

        Imported {
            errors: validate("output", &config).err().unwrap_or_default(),
            config,
            headline,
            why_empty: self.why_empty(),
            left_out: warnings.iter().map(Warning::line).collect(),
            causes: causes.into_iter().map(|(cause, _)| cause).collect(),
            counts: self.counts(),
            columns: self.columns,
        }
    }

    /// All warnings, and the entry that each belongs to.
    pub(super) fn warnings(&self) -> (Vec<Warning>, Vec<Option<Place>>) {
        let mut all = Vec::from_iter(self.warnings.iter().map(|it| (it.clone(), None)));
        for (section, (key, entries)) in self.lists().into_iter().enumerate() {
            for (at, entry) in entries.iter().enumerate() {
                for (number, warning) in (1..).zip(&entry.warnings) {
                    // The last warning of an entry that is left out gives the reason.
                    let is_lost = !entry.is_valid && number == entry.warnings.len();
                    let topic = if is_lost || !entry.is_valid && warning.is_predicate {
                        Topic::Lost
                    } else if !entry.is_valid {
                        Topic::Omitted
                    } else if key == "maintenance" {
                        Topic::Action
                    } else {
                        warning.topic
                    };
                    let warning = Warning {
                        topic,
                        item: Some(entry.name.clone()),
                        harm: warning.harm.min(Harm::in_section(key, is_lost)),
                        ..warning.clone()
                    };
                    all.push((warning, Some(Place { section, entry: at })));
                }
            }
        }
        all.into_iter().unzip()
    }

    /// The comments of each entry. A cause that concerns several entries is written once to `head`,
    /// and they refer to it by its number.
    fn comments(
        &self,
        head: &mut String,
        causes: &[(Cause, Vec<usize>)],
        warnings: &[Warning],
        places: &[Option<Place>],
    ) -> Comments {
        let mut comments = Comments::new();
        let mut number = 0;

        for (cause, members) in causes {
            // A warning about the whole file has no place.
            let affected = BTreeSet::from_iter(members.iter().map(|&member| places[member]));

            if affected.len() == 1
                && let Some(&Some(place)) = affected.first()
            {
                let entry = self.entry(place);
                let lines = members
                    .iter()
                    .map(|&member| own_comment(entry, &warnings[member]));
                comments.entry(place).or_default().extend(lines);
                continue;
            }

            number += 1;
            describe(head, number, cause);

            for place in affected.into_iter().flatten() {
                if is_written(self.entry(place)) {
                    let reference = format!("See warning {number}.");
                    comments.entry(place).or_default().push(reference);
                }
            }
        }
        comments
    }

    fn entry(&self, place: Place) -> &Entry {
        let (_, entries) = self.lists()[place.section];
        &entries[place.entry]
    }

    /// The YAML of one of the [`Self::lists`].
    fn list(&self, section: usize, comments: &Comments) -> String {
        let (key, entries) = self.lists()[section];

        let mut text = String::new();
        let has_lists = self.discover.iter().any(|it| it.is_valid);
        if entries.iter().any(|it| it.is_valid) {
            text.push_str(&format!("{key}:\n"));
        } else if key == "targets" && !has_lists && !self.sections.has("probe_modules") {
            text.push_str("targets: []\n");
        }

        for (index, entry) in entries.iter().enumerate() {
            let place = Place {
                section,
                entry: index,
            };
            for line in comments.get(&place).into_iter().flatten() {
                comment(&mut text, 2, line);
            }
            if entry.is_valid {
                text.push_str(&self.item(entry));
            } else if !entry.keys.is_empty() {
                for line in self.item(entry).lines() {
                    comment(&mut text, 2, line.get(2..).unwrap_or_default());
                }
            }
        }
        text
    }

    pub(super) fn item(&self, entry: &Entry) -> String {
        let mut item = String::new();
        pair(
            &mut item,
            4,
            "name",
            &self.escaped(&Node::text(&*entry.name)),
        );
        if let Some(group) = &entry.group {
            pair(&mut item, 4, "group", &self.escaped(&Node::text(&**group)));
        }
        for (key, value) in &entry.keys.0 {
            // In a relabeling rule, `${1}` is a capture group and not a variable.
            let value = match &**key {
                "relabel_configs" => value.clone(),
                _ => self.escaped(value),
            };
            pair(&mut item, 4, key, &value);
        }
        item.replace_range(2..3, "-");
        item
    }

    pub(super) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for entry in self.targets.iter().chain(&self.discover) {
            if !entry.is_valid || entry.is_unusable {
                counts.left_out += 1;
            } else if entry.warnings.is_empty() && !entry.has_shared_warning {
                counts.exact += 1;
            } else {
                counts.with_warnings += 1;
                let is_weaker = entry.warnings.iter().any(|it| it.harm == Harm::WeakerCheck);
                counts.weaker += usize::from(is_weaker);
            }
        }
        counts
    }
}

/// Whether the entry appears in the file, where an invalid one is commented out.
fn is_written(entry: &Entry) -> bool {
    !entry.keys.is_empty()
}

/// The comment for a warning that concerns only `entry`. It includes the entry's name if the
/// sentence needs a subject, or if no entry follows that it could refer to.
fn own_comment(entry: &Entry, warning: &Warning) -> String {
    if warning.is_predicate || !is_written(entry) {
        warning.line()
    } else {
        warning.message.to_string()
    }
}

fn sections(all: &[(String, Node)]) -> String {
    let mut text = String::new();
    for (name, value) in all {
        pair(&mut text, 0, name, value);
    }
    text
}

/// Writes a cause with all its items.
fn describe(out: &mut String, number: usize, cause: &Cause) {
    comment(out, 0, &format!("Warning {number}: {}", cause.text));
    let mut line = String::new();
    for (at, item) in cause.items.iter().enumerate() {
        if !line.is_empty() && line.len() + item.len() > WIDTH {
            comment(out, 0, &format!("  {line}"));
            line.clear();
        }
        line.push_str(item);
        line.push_str(if at + 1 < cause.items.len() { ", " } else { "" });
    }
    if !line.is_empty() {
        comment(out, 0, &format!("  {line}"));
    }
}

/// A comment that lists the variables without a default, if there are any.
fn required_variables(config: &str) -> String {
    let lines = config
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let names = lines.flat_map(Pieces).filter_map(|piece| match piece {
        Ok(Piece::Variable {
            name,
            default: None,
        }) => Some(name),
        _ => None,
    });
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ");
    if names.is_empty() {
        names
    } else {
        format!("# A node starts only if these environment variables are set: {names}\n")
    }
}
