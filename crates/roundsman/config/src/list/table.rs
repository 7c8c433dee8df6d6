//! Reads the rows of a list as people save or paste it.

use std::net::IpAddr;

use serde_json::Value;

use super::columns::Role;
use super::header::Header;
use super::records::{END, clean, is_host, records_keeping};
use super::settings::{self, Cells};
use super::{LineErrors, List, Warning};
use crate::address::split_scheme;

const HEADER_REMEDY: &str = "to use columns, start with a header such as name,address,group, in which \
    the addresses are named address, url, host or ip";

/// A row with an address. The other texts may be empty.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) address: String,
    pub(super) group: String,
    pub(super) labels: Vec<(String, String)>,
    /// Further keys of the probe and of the target. Each is a map or null.
    pub(super) probe: Value,
    pub(super) keys: Value,
    pub(super) warnings: Vec<Warning>,
    pub(super) has_dropped_cell: bool,
    /// Such a row becomes no target, and needs no address.
    pub(super) is_heartbeat: bool,
}

pub(super) fn read(text: &str, limit: usize, list: &mut List, errors: &mut LineErrors) -> Vec<Row> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n") + "\n" + END;
    let header = Header::find(&text);
    let rows: Box<dyn Iterator<Item = (usize, Result<Row, String>)>> = match &header {
        Some(header) if header.columns.len() > 1 => {
            header.report(&text, list);
            Box::new(rows(header, &text))
        }
        _ => Box::new(lines(&text, header.as_ref().map_or(0, |it| it.line))),
    };

    let mut valid = Vec::new();
    for (count, (line, row)) in rows.enumerate() {
        if count == limit {
            *errors = vec![(line, format!("a list is limited to {limit} rows; split it"))];
            return Vec::new();
        }

        if let Ok(Row {
            is_heartbeat: true,
            name,
            ..
        }) = &row
        {
            list.heartbeats.push(if name.is_empty() {
                format!("line {line}")
            } else {
                name.clone()
            });
            continue;
        }
        match row.and_then(check_address) {
            Ok(row) => valid.push(Row { line, ..row }),
            Err(why) => errors.push((line, why)),
        }
    }
    valid
}

/// The rows of a list without columns, after the first `skipped` lines.
fn lines(text: &str, skipped: usize) -> impl Iterator<Item = (usize, Result<Row, String>)> {
    let numbered = (1..).zip(text.lines()).skip(skipped);
    numbered.filter_map(move |(line, text)| {
        let text = clean(text);
        let text = text.split(" #").next().unwrap_or_default();
        // A spreadsheet adds quotes, and separators for its empty columns.
        let address = text.trim_matches([',', ';', '"', ' ']);
        if address.is_empty() || address.starts_with('#') || address == END {
            return None;
        }

        let (name, address) = split_name(address);
        let before_query = address.split('?').next().unwrap_or_default();
        let may_be_columns = skipped == 0 && !text.starts_with('"');
        let is_setting = !name.is_empty() && !is_host(address);
        if is_setting
            || address.contains(' ')
            || (may_be_columns && before_query.contains([',', ';']))
        {
            let why = format!("this line is not a single address or name=address; {HEADER_REMEDY}");
            return Some((line, Err(why)));
        }

        let row = Row {
            name: name.to_owned(),
            address: address.to_owned(),
            ..Row::default()
        };
        Some((line, Ok(row)))
    })
}

/// Splits `name=address`. The name is empty unless the first `=` precedes the address.
fn split_name(line: &str) -> (&str, &str) {
    let is_name = |it: &str| {
        !it.contains(['?', ',', ';'])
            && !it
                .split(' ')
                .any(|word| is_host(word) && word.contains(['/', ':']))
    };
    let quotes = ['"', '\'', ' '];
    match line.split_once('=') {
        Some((name, address)) if is_name(name) => {
            (name.trim_matches(quotes), address.trim_matches(quotes))
        }
        _ => ("", line),
    }
}

/// Rejects what the probes would accept as a host name, but is probably a remark or a typo.
fn check_address(row: Row) -> Result<Row, String> {
    let (scheme, rest) = split_scheme(&row.address);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    let authority = authority.rsplit('@').next().unwrap_or(authority);
    let host = authority.split(':').next().unwrap_or(authority);
    let is_numeric = !host.is_empty() && host.chars().all(|c| c.is_ascii_digit() || c == '.');
    let why = if row.address.is_empty() {
        "this row has no address; add one, or remove the row".to_owned()
    } else if row.address.contains(' ') || authority.contains([',', ';', '"']) {
        "this row's address has a space, a quote or a separator; enter one URL or host:port"
            .to_owned()
    } else if is_numeric && host.parse::<IpAddr>().is_err() && authority.parse::<IpAddr>().is_err()
    {
        format!("'{host}' is not an IP address; write four numbers without leading zeros")
    } else if scheme.is_empty() && rest.parse::<ipnet::IpNet>().is_ok() {
        format!("'{rest}' is a range of addresses; list each address")
    } else if scheme.is_empty() && !authority.contains(['.', ':']) {
        format!("'{host}' is not a full host name; add a scheme or a port, or remove the row")
    } else {
        return Ok(row);
    };
    Err(why)
}

fn rows(header: &Header, text: &str) -> impl Iterator<Item = (usize, Result<Row, String>)> {
    let is_keyword = |at: usize| {
        header
            .columns
            .get(at)
            .is_some_and(|it| matches!(it.role, Role::Keyword | Role::Forbidden))
    };
    let records = records_keeping(text, header.separator, is_keyword);
    let rows = records.filter(move |(line, cells)| {
        // A header is repeated where files were joined.
        let is_header = *line == header.line || header.is_repeated_by(cells);
        *line >= header.line && *cells != [END] && (!is_header || has_misplaced_quote(cells))
    });
    rows.map(|(line, cells)| (line, row(header, cells)))
}

fn has_misplaced_quote(cells: &[String]) -> bool {
    cells.iter().any(|cell| cell.ends_with(END))
}

fn row(header: &Header, cells: Vec<String>) -> Result<Row, String> {
    if has_misplaced_quote(&cells) {
        let why = "a quote in this row is never closed, or follows a space; put quotes directly \
            between the separators, or remove them";
        return Err(why.to_owned());
    }

    let mut row = Row::default();
    let mut others = Cells::new();
    for (at, cell) in cells.into_iter().enumerate().filter(|it| !it.1.is_empty()) {
        let Some(column) = header.columns.get(at).filter(|it| !it.title.is_empty()) else {
            return Err(format!(
                "column {} has a value but no header; name the column, or put quotes around a cell that contains the separator",
                at + 1
            ));
        };
        match column.role {
            Role::Dropped => row.has_dropped_cell |= !column.is_remark(),
            Role::Tags if cell.contains('=') => add_pairs(&mut row, &cell)?,
            Role::Tags | Role::Label => add_label(&mut row, &column.label(), &cell)?,
            role if others.contains_key(&role) => return Err(repeated(&column.label())),
            role => drop(others.insert(role, (column, cell))),
        }
    }

    let text = |role| others.remove(&role).map(|it| it.1).unwrap_or_default();
    [row.address, row.name, row.group] = [Role::Address, Role::Name, Role::Group].map(text);
    settings::apply(&mut row, others)?;
    Ok(row)
}

fn repeated(key: &str) -> String {
    format!("this row has two values for '{key}'; rename a column, or remove one value")
}

/// Adds the labels of a cell such as `team=pay, env=prod` or `team=pay env=prod`.
fn add_pairs(row: &mut Row, cell: &str) -> Result<(), String> {
    let parts = cell.split([',', ';']).map(str::trim);
    for part in parts.filter(|it| !it.is_empty()) {
        let is_spaced = part
            .split(' ')
            .all(|word| word.len() > 1 && word.contains('='));
        for pair in part.split(|c| is_spaced && c == ' ') {
            let invalid = || format!("the label '{pair}' has no value; write it as name=value");
            let (name, value) = pair.split_once('=').ok_or_else(invalid)?;
            add_label(row, name.trim(), value.trim())?;
        }
    }
    Ok(())
}

fn add_label(row: &mut Row, name: &str, value: &str) -> Result<(), String> {
    // The parser of targets enforces the exact limit. This one bounds the search below.
    if row.labels.len() > 1_000 {
        return Err("this row has too many labels; remove some".to_owned());
    }
    if row.labels.iter().any(|(other, _)| other == name) {
        return Err(repeated(name));
    }
    row.labels.push((name.to_owned(), value.to_owned()));
    Ok(())
}
