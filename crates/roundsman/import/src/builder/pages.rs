//! Writes the status pages, which may list only targets that are part of the result.

use std::collections::{HashMap, HashSet};

use config::status_page::{GROUP_LABEL, LABEL};
use model::Definition;

use super::{Builder, Keys, Message, Node, validate};
use crate::render::pair;

#[derive(Clone, Debug, Default)]
pub(crate) struct Page {
    /// The keys other than `targets` and `groups`.
    pub(crate) keys: Keys,
    pub(crate) services: Vec<Service>,
}

/// A published target.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub(crate) target: String,
    /// The public name. Targets with the same one share a row.
    pub(crate) name: String,
    pub(crate) group: Option<String>,
}

impl Page {
    fn node(&self) -> Node {
        let mut targets = Vec::new();
        let mut groups = Vec::<(&str, Vec<Node>)>::new();
        let mut positions = HashMap::new();
        let mut listed = HashSet::new();
        let mut grouped = HashSet::new();

        for service in self.services.iter().filter(|it| listed.insert(&it.target)) {
            let target = Node::text(&*service.target);
            let name = Node::text(&*service.name);
            targets.push(if target == name {
                target
            } else {
                Node::Map(vec![
                    ("target".to_owned(), target),
                    ("name".to_owned(), name.clone()),
                ])
            });

            let group = service.group.as_deref();
            if let Some(group) = group.filter(|_| grouped.insert(&service.name)) {
                let at = *positions.entry(group).or_insert_with(|| {
                    groups.push((group, Vec::new()));
                    groups.len() - 1
                });
                let (_, services) = &mut groups[at];
                services.push(name);
            }
        }

        let groups = groups.into_iter().map(|(name, services)| {
            Node::Map(vec![
                ("name".to_owned(), Node::text(name)),
                ("services".to_owned(), Node::List(services)),
            ])
        });

        let mut keys = self.keys.clone();
        keys.put("targets", Node::List(targets));
        keys.put("groups", Node::List(groups.collect()));
        keys.map()
    }
}

/// Validates one top-level section. The error gives the reasons.
pub(crate) fn check_section(name: &str, value: &Node) -> Result<(), Message> {
    let mut text = String::new();
    pair(&mut text, 0, name, value);
    validate("", &text).map_err(|errors| super::reasons(&errors))
}

impl Builder {
    pub(super) fn publish(&mut self) {
        let valid = self.targets.iter().zip(0..).filter(|(it, _)| it.is_valid);
        let valid = HashMap::from_iter(valid.map(|(it, at)| (it.name.clone(), at)));
        for page in self.page.iter_mut().chain(&mut self.named_pages) {
            page.services.retain(|it| valid.contains_key(&it.target));
        }

        if let Some(page) = self.page.take().filter(|_| !valid.is_empty()) {
            self.publish_default(page, &valid);
        }

        let mut nodes = Vec::new();
        for page in std::mem::take(&mut self.named_pages) {
            nodes.push(self.escaped(&page.node()));
            let checked = if page.services.is_empty() {
                Err("it shows no imported target".into())
            } else {
                // A page can also collide with an earlier one.
                check_section("status_pages", &Node::List(nodes.clone()))
            };
            if let Err(reason) = checked {
                nodes.pop();
                let name = page.keys.get("name").map(Node::strings).unwrap_or_default();
                let name = name.concat();
                self.skip_page(Message::new(
                    "the status page {} is skipped: {}",
                    [Message::quoted(name), reason],
                ));
            }
        }
        self.final_sections.put("status_pages", Node::List(nodes));
    }

    /// `valid` has the index of each target.
    fn publish_default(&mut self, mut page: Page, valid: &HashMap<String, usize>) {
        // The section's lists are limited, whereas any number of targets may have the labels.
        let node = self.escaped(&page.node());
        let is_large = |limit| node.to_json().to_string().len() > limit;

        if self.page_bytes_max.is_some_and(is_large) || check_section("status_page", &node).is_err()
        {
            // A node must learn that the labels belong to a page, and an empty page would be omitted.
            if self.page_bytes_max.is_some() && page.keys.is_empty() {
                page.keys.put("title", Node::text("Status"));
            }
            for service in page.services.drain(..) {
                let target = &mut self.targets[valid[&service.target]];
                if target.labels().count() + 2 > Definition::LABELS_MAX {
                    target.warn("it is not on the status page because it has too many labels");
                    continue;
                }
                let is_renamed = service.name != service.target;
                target.label(
                    LABEL,
                    if is_renamed {
                        service.name
                    } else {
                        "true".to_owned()
                    },
                );
                if let Some(group) = service.group {
                    target.label(GROUP_LABEL, group);
                }
            }
        }

        let node = self.escaped(&page.node());
        self.final_sections.put("status_page", node);
    }
}
