//! Adds the status pages of a file to the config, and to its replicated sections.

use std::sync::Arc;

use config_reader::{Decoder, Node};

use crate::Config;
use crate::replicated::pages;
use crate::section_names::{STATUS_PAGE, STATUS_PAGES};
use crate::status_page::{self, PAGES_MAX, replication};

pub(super) fn read_default(decoder: &mut Decoder<'_>, node: Node<'_>, config: &mut Config) {
    let at = node.at;
    let written = replication::written(&node);
    config.status_page = status_page::read(decoder, STATUS_PAGE, node, true).map(Arc::new);
    if let Some(page) = &config.status_page {
        pages::add_default(decoder, &mut config.shared, at, page, written);
    }
}

pub(super) fn read_named(decoder: &mut Decoder<'_>, node: Node<'_>, config: &mut Config) {
    let at = node.at;
    let mut items = Vec::new();
    let nodes = decoder.list(STATUS_PAGES, node).unwrap_or_default();
    let count = config.status_pages.len() + nodes.len();
    decoder.at_most(at, STATUS_PAGES, count, "entries", PAGES_MAX);

    for node in nodes.into_iter().take(PAGES_MAX) {
        let at = node.at;
        let written = replication::written(&node);
        let Some(page) = status_page::read(decoder, STATUS_PAGES, node, true) else {
            continue;
        };

        let name = page.id();
        let mut known = config.status_pages.iter();
        let error = known.find_map(|other| {
            if other.id() == name {
                Some(format!("duplicate status page '{name}'; rename one"))
            } else {
                page.collision(other)
            }
        });
        if let Some(error) = error {
            decoder.error(at, error);
        }

        items.push(replication::settings(&page, written));
        config.status_pages.push(Arc::new(page));
    }

    pages::add(decoder, &mut config.shared, STATUS_PAGES, at, items);
}
