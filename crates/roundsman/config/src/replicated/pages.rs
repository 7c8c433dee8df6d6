//! Adds status pages to the replicated sections, in the form that `status_page/replication.rs`
//! describes.

use config_reader::{Decoder, Node, Position};
use serde_json::Value;

use super::SharedSections;
use crate::section_names::STATUS_PAGE;
use crate::status_page::StatusPage;
use crate::status_page::replication::{Written, settings};
use crate::tree::node_of;

pub(crate) fn add(
    decoder: &mut Decoder<'_>,
    shared: &mut SharedSections,
    section: &str,
    at: Position,
    items: Vec<Value>,
) {
    let kind = node_of(&items.into()).kind;
    shared.add(decoder, section, &Node { at, kind }, None);
}

pub(crate) fn add_default(
    decoder: &mut Decoder<'_>,
    shared: &mut SharedSections,
    at: Position,
    page: &StatusPage,
    written: Written,
) {
    // A comparison does not read files, so only `written` shows that the page has them.
    if !page.needs_json() && written.iter().all(|it| it.0 == "logo_file") {
        shared
            .sections
            .insert(STATUS_PAGE.into(), vec![page.item()]);
        return;
    }

    add(
        decoder,
        shared,
        STATUS_PAGE,
        at,
        vec![settings(page, written)],
    );

    for item in shared.sections.get_mut(STATUS_PAGE).into_iter().flatten() {
        // JSON can pass for a list of unknown tags. One further byte is a tag without a value.
        if StatusPage::decode(&item.content).is_ok() {
            item.content = [&item.content[..], &b" "[..]].concat().into();
        }
    }
}
