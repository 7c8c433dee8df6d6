//! Converts the items of `alerts`, `maintenance` and `discover` to and from their replicated form.
//!
//! An item is replicated as its YAML tree, with aliases resolved and variables unexpanded. A value
//! that may be a literal secret is replaced by a fingerprint, which only a node with the same value
//! in its own file can resolve.

pub(crate) mod literals;
mod missing_secrets;
pub(crate) mod outline;
pub(crate) mod pages;
pub(crate) mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use config_reader::expand::{Piece, Pieces, expand};
use config_reader::{Decoder, Env, Key, Kind, Node, Position, escape};
use discovery::config::Discovery;
use model::section::{BYTES_MAX, Item, MAINTENANCE};
use notify::{MaintenanceWindow, SinkConfig};
use probes::target::defaults::{self, Defaults};
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::status_page::{StatusPage, replication};
use crate::tree::Tree;

pub use crate::section_names::{ALERTS, DISCOVER, STATUS_PAGE, STATUS_PAGES};

/// The cluster-wide sections of this node's file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SharedSections {
    /// The ids of the items that have an unset placeholder for a secret.
    lacking_secrets: BTreeSet<u64>,
    pub(crate) sections: BTreeMap<Arc<str>, Vec<Item>>,
    /// The withheld values, by item name and fingerprint.
    secrets: BTreeMap<(Arc<str>, u32), Tree>,
    /// The `exec` settings of this file's sinks, in replicated form.
    programs: Vec<Tree>,
}

impl fmt::Debug for SharedSections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.sections.keys()).finish()
    }
}

/// An item with this node's variables and secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolved {
    /// An item of `alerts`.
    Sink(Box<SinkConfig>),
    Window(Box<MaintenanceWindow>),
    List(Box<Discovery>),
    /// The item of `status_page`, or one of `status_pages`.
    Page(Arc<StatusPage>),
}

/// The variables and files that an item refers to.
fn references(item: &Item) -> BTreeSet<String> {
    let fields: BTreeMap<String, Tree> = serde_json::from_slice(&item.content).unwrap_or_default();
    let mut pending = Vec::from_iter(&fields);
    let mut found = BTreeSet::new();

    while let Some((key, tree)) = pending.pop() {
        match tree {
            // These select neither a receiver nor a list.
            _ if matches!(
                &**key,
                "defaults"
                    | "icon_file"
                    | "logo_file"
                    | "probe"
                    | "probes"
                    | "relabel_configs"
                    | "stylesheet_file"
                    | "tls"
            ) => {}
            Tree::Map(fields) => pending.extend(fields),
            Tree::List(items) => pending.extend(items.iter().map(|item| (key, item))),
            Tree::Text(path) if key == "files" || key.ends_with("file") => {
                found.insert(path.clone());
            }
            Tree::Text(text) => found.extend(Pieces(text).filter_map(|piece| match piece {
                Ok(Piece::Variable { name, .. }) => Some(format!("${{{name}}}")),
                _ => None,
            })),
            Tree::Plain(_) | Tree::Withheld(_) => {}
        }
    }
    found
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are strings")
}

impl SharedSections {
    /// Adds a section of one file. Malformed items are skipped; the section's parser reports them.
    pub(crate) fn add(
        &mut self,
        decoder: &mut Decoder<'_>,
        section: &str,
        node: &Node<'_>,
        defaults: Option<&Tree>,
    ) {
        let Tree::List(trees) = Tree::of(node) else {
            return;
        };

        let mut items = self.sections.remove(section).unwrap_or_default();
        items.extend(
            trees
                .into_iter()
                .filter_map(|tree| self.item(section, tree, defaults, decoder.env())),
        );

        let bytes: usize = items.iter().map(|item| item.content.len()).sum();
        if bytes > BYTES_MAX {
            decoder.error(
                node.at,
                format!("'{section}' has {bytes} bytes (limit: {BYTES_MAX}); shorten it"),
            );
        }
        self.sections.insert(section.into(), items);
    }

    fn item(
        &mut self,
        section: &str,
        tree: Tree,
        defaults: Option<&Tree>,
        env: Env<'_>,
    ) -> Option<Item> {
        let Tree::Map(mut fields) = tree else {
            return None;
        };
        let (Tree::Text(name) | Tree::Plain(name)) = fields.get("name")? else {
            return None;
        };

        // The name identifies the item, so it must not depend on the node that reads it.
        let name: Arc<str> = expand(name, env).ok()?.into();
        fields.insert("name".to_owned(), Tree::Text(escape(&name).into_owned()));

        literals::visit(section, &mut fields, &mut |value| {
            let digest = Sha256::digest(encode(&(&*name, &*value)));
            let fingerprint = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
            let secret = std::mem::replace(value, Tree::Withheld(fingerprint));
            self.secrets
                .insert((Arc::clone(&name), fingerprint), secret);
        });

        self.programs.extend(fields.get("exec").cloned());
        fields.extend(defaults.map(|tree| ("defaults".to_owned(), tree.clone())));
        Some(Item {
            name,
            content: encode(&fields).into(),
        })
    }

    /// Replaces the targets that sinks and windows match, and those that discovered targets depend on.
    pub(crate) fn replace_targets(&mut self, replacement: &dyn Fn(&str) -> Option<Arc<str>>) {
        let sections = self.sections.iter_mut();
        let sections = sections.filter(|it| [ALERTS, MAINTENANCE, DISCOVER].contains(&&**it.0));
        for item in sections.flat_map(|it| it.1) {
            let Ok(mut fields) = serde_json::from_slice::<BTreeMap<String, Tree>>(&item.content)
            else {
                continue;
            };
            if let Some(Tree::Map(labels)) = fields.get_mut("match")
                && let Some(targets) = labels.get_mut("target")
            {
                targets.replace(replacement);
            }
            if let Some(parents) = fields.get_mut("depends_on") {
                parents.replace(replacement);
            }
            item.content = encode(&fields).into();
        }
    }

    /// The withheld value with this fingerprint in the item `name`, if this file has it.
    pub(crate) fn secret(&self, name: &Arc<str>, fingerprint: u32) -> Option<&Tree> {
        self.secrets.get(&(Arc::clone(name), fingerprint))
    }

    /// Whether this file has a section, which may be empty.
    pub fn has(&self, section: &str) -> bool {
        self.sections.contains_key(section)
    }

    pub fn items(&self, section: &str) -> &[Item] {
        self.sections.get(section).map_or(&[], Vec::as_slice)
    }

    /// Refuses an item of an unrelated file that refers to a variable or file which this file uses
    /// for another item. Its value here probably belongs to another receiver or list.
    pub fn check_references(&self, section: &str, item: &Item) -> Result<(), String> {
        let own = self.items(section);
        let wanted = references(item);
        if section == MAINTENANCE
            || wanted.is_empty()
            || own.iter().any(|own| own.name == item.name)
        {
            return Ok(());
        }
        match own.iter().find(|own| !references(own).is_disjoint(&wanted)) {
            Some(own) => Err(format!(
                "the item refers to a variable or file that this node uses for '{}'; if sharing the value is intended, add the item to this node's config file",
                own.name
            )),
            None => Ok(()),
        }
    }

    /// Resolves a replicated item on this node, which may read files. `exec` is `node.exec`.
    pub fn resolve(
        &self,
        section: &str,
        item: &Item,
        exec: bool,
        env: Env<'_>,
    ) -> Result<Resolved, String> {
        const TOO_NEW: &str = "the item was written by a newer version; upgrade this node";
        if replication::is_binary(section, item) {
            let page = StatusPage::decode(&item.content).map_err(|_| TOO_NEW)?;
            return Ok(Resolved::Page(Arc::new(page)));
        }

        let mut fields: BTreeMap<String, Tree> =
            serde_json::from_slice(&item.content).map_err(|_| TOO_NEW)?;
        if !exec
            && fields
                .get("exec")
                .is_some_and(|program| !self.programs.contains(program))
        {
            return Err("the sink runs a program that is not listed in this node's config file; add the sink there or set node.exec".to_owned());
        }

        let mut decoder = Decoder::new(env);
        let defaults = match fields.remove("defaults") {
            Some(tree) => {
                defaults::defaults(&mut decoder, self.node(&item.name, "defaults", tree)?)
            }
            None => Defaults::built_in(),
        };

        let list = self.node(&item.name, section, Tree::List(vec![Tree::Map(fields)]))?;
        let resolved = match section {
            ALERTS => notify::config::sinks(&mut decoder, list)
                .pop()
                .map(Box::new)
                .map(Resolved::Sink),
            MAINTENANCE => notify::config::windows(&mut decoder, list)
                .pop()
                .map(Box::new)
                .map(Resolved::Window),
            DISCOVER => discovery::config::read(&mut decoder, list, &defaults, &[])
                .pop()
                .map(Box::new)
                .map(Resolved::List),
            STATUS_PAGE | STATUS_PAGES => replication::resolve(&mut decoder, section, list)
                .map(Arc::new)
                .map(Resolved::Page),
            _ => None,
        };

        let errors = decoder.errors.into_sorted("").into_iter();
        let errors: Vec<String> = errors.map(|error| error.message.into()).collect();
        if errors.is_empty() {
            resolved.ok_or_else(|| TOO_NEW.to_owned())
        } else {
            Err(errors.join("; "))
        }
    }

    /// The value of `key` in the item `name`, with withheld values taken from this file.
    fn node(&self, name: &Arc<str>, key: &str, tree: Tree) -> Result<Node<'static>, String> {
        let at = Position::START;
        let kind = match tree {
            Tree::Text(text) => Kind::Scalar {
                text: text.into(),
                plain: false,
            },
            Tree::Plain(text) => Kind::Scalar {
                text: text.into(),
                plain: true,
            },
            Tree::List(items) => {
                let items = items.into_iter().map(|item| self.node(name, key, item));
                Kind::List(items.collect::<Result<_, _>>()?)
            }
            Tree::Map(fields) => {
                let pairs = fields.into_iter().map(|(key, value)| {
                    let value = self.node(name, &key, value);
                    value.map(|value| {
                        (
                            Key {
                                at,
                                text: key.into(),
                            },
                            value,
                        )
                    })
                });
                Kind::Map(pairs.collect::<Result<_, _>>()?)
            }
            Tree::Withheld(fingerprint) => {
                let secret = self.secret(name, fingerprint).ok_or_else(|| {
                    format!("'{key}' may hold a secret and is not replicated; set the same value in this node's config file")
                })?;
                return self.node(name, key, secret.clone());
            }
        };
        Ok(Node { at, kind })
    }
}
