//! The key `notify` of a page.

use std::collections::BTreeSet;
use std::sync::Arc;

use config_reader::{Decoder, Kind, Node};

use super::name;

const SINKS_MAX: usize = 10;

pub(super) fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Arc<str>> {
    let at = node.at;
    let nodes = match node.kind {
        Kind::List(nodes) => nodes,
        _ => vec![node],
    };
    decoder.at_most(at, "notify", nodes.len(), "entries", SINKS_MAX);
    let names = nodes.iter().filter_map(|it| name(decoder, "notify", it));
    BTreeSet::from_iter(names).into_iter().collect()
}
