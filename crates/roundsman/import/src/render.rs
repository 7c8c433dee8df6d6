//! Writes the values and comments of a generated config.

use config_reader::yaml::write::{Style, Tree};

use crate::builder::Node;

pub(crate) fn comment(out: &mut String, indent: usize, line: &str) {
    let line = line.replace(
        |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}'),
        " ",
    );
    out.push_str(&format!("{:indent$}# {}\n", "", line.trim_end()));
}

pub(crate) fn pair(out: &mut String, indent: usize, key: &str, value: &Node) {
    Style::Compact.pair(out, indent, key, &tree(value));
}

fn tree(value: &Node) -> Tree {
    match value {
        Node::Text(text) => Tree::Text(text.clone()),
        Node::Plain(text) => Tree::Plain(text.clone()),
        Node::List(items) => Tree::List(items.iter().map(tree).collect()),
        Node::Map(pairs) => Tree::Map(
            pairs
                .iter()
                .map(|(key, it)| (key.clone(), tree(it)))
                .collect(),
        ),
    }
}
