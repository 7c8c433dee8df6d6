//! Recognizes CSV, JSON and YAML files, whose lines would otherwise be read as resource names.

use super::{Line, starts_with_weight};
use crate::Failure;

const SEPARATORS: [char; 3] = [',', ';', '\t'];
/// The headers that identify a table with a single column.
const HEADERS: [&str; 4] = ["name", "names", "resource", "resources"];
const CSV: &str = "a CSV file";

/// Refuses a list in which any line looks like another format.
pub(super) fn check_file(lines: &[Line<'_>], source: &str) -> Result<(), Failure> {
    let mut unquoted = lines.iter().filter(|line| !line.is_exact);
    if let Some((line, format)) = unquoted.find_map(|line| Some((line, format_of(&line.name)?))) {
        return Err(refuse(line, format, source));
    }
    check_column(lines, source)
}

/// Refuses a table with a single column, which has a header or a quoted cell but no separators.
fn check_column(lines: &[Line<'_>], source: &str) -> Result<(), Failure> {
    let is_cell = |line: &&Line<'_>| line.text.starts_with('"') && line.text.ends_with('"');
    if let Some(cell) = lines.iter().filter(|line| !line.is_exact).find(is_cell) {
        return Err(refuse(cell, CSV, source));
    }
    let is_header = |line: &Line<'_>| HEADERS.iter().any(|h| h.eq_ignore_ascii_case(line.text));
    match lines {
        [first, _, ..] if !first.is_exact && is_header(first) => {
            Err(refuse(first, "the header of a CSV file", source))
        }
        _ => Ok(()),
    }
}

/// Refuses a list in which at least half of the lines look like another format, or a single column.
///
/// This is less strict than [`check_file`], because scripts pipe in names that another program has
/// printed, and such a program does not quote the few names that contain a comma.
pub(super) fn check_piped(lines: &[Line<'_>], source: &str) -> Result<(), Failure> {
    let unquoted = lines.iter().filter(|line| !line.is_exact);
    let mut foreign = unquoted
        .filter_map(|line| Some((line, format_of(&line.name)?)))
        .filter(|(line, format)| *format != CSV || !is_compound(&line.name));
    match foreign.next() {
        Some((line, format)) if 2 * (1 + foreign.count()) >= lines.len() => {
            Err(refuse(line, format, source))
        }
        _ => check_column(lines, source),
    }
}

fn refuse(line: &Line<'_>, format: &str, source: &str) -> Failure {
    let why = format!(
        "this looks like {format}; write one name per line, optionally followed by ` weight=N`, \
         with no header or other columns. If this is one name, write it as name=\"…\""
    );
    line.refuse(source, &why)
}

/// The format to which a line seems to belong. `[::1]:80` and `{tenant}:jobs` are names.
fn format_of(text: &str) -> Option<&'static str> {
    let opened = text.strip_prefix(['[', '{']).map(str::trim_start);
    let is_json = matches!(text, "[" | "]" | "{" | "}")
        || opened.is_some_and(|rest| rest.starts_with(['"', '\'', '{', ']', '}']));
    let is_sequence = text.starts_with('[') && text.ends_with(']') && text.contains(',');
    let is_mapping = text.split_once(':').is_some_and(|(key, value)| {
        let is_value = |value: &str| value.starts_with(['[', '{']) || value.parse::<u32>().is_ok();
        key.len() > 1 && (value.is_empty() || value.strip_prefix(' ').is_some_and(is_value))
    });
    if is_json {
        Some("JSON")
    } else if is_sequence || is_mapping || text == "---" || text.starts_with("- ") {
        Some("YAML")
    } else {
        (text.contains(SEPARATORS) || text.starts_with(['"', '\''])).then_some(CSV)
    }
}

/// Whether the separators in `text` belong to one name: they are inside brackets, as in
/// `range(1,5)`, or precede attributes, as in `host=a,port=1`, or further hosts of a URL.
fn is_compound(text: &str) -> bool {
    let mut depth = 0_usize;
    let mut cells = text.split(|c| {
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && SEPARATORS.contains(&c)
    });
    let is_url = cells.next().is_some_and(|first| first.contains("://"));
    let continues = |cell: &str| {
        let is_attribute = cell.contains('=') && !starts_with_weight(cell);
        !cell.contains("://") && (is_attribute || (is_url && cell.contains(':')))
    };
    !text.starts_with(['"', '\'']) && cells.all(continues)
}
