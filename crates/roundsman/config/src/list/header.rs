//! Finds a spreadsheet's separator and header, and the role of each column.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::columns::{Column, Role, fold};
use super::records::{Record, is_host, records};
use super::{List, Warning};

/// The header must be among this many rows that are not empty.
const WITHIN: usize = 50;
/// As in Excel. It bounds the work for a file of another kind.
const COLUMNS_MAX: usize = 16_384;

#[derive(Debug)]
pub(super) struct Header {
    pub(super) line: usize,
    pub(super) separator: u8,
    pub(super) columns: Vec<Column>,
    /// The folded header of each column.
    keys: Vec<String>,
    /// Whether the column of addresses contains any.
    has_hosts: bool,
}

impl Header {
    /// The row that looks most like a header. A title or a target's name can contain the same words.
    pub(super) fn find(text: &str) -> Option<Self> {
        let mut candidates = Vec::new();
        for separator in *b",;\t" {
            let first = Vec::from_iter(records(text, separator).take(WITHIN));
            let mut hosts = 0;
            for (at, (_, cells)) in first.iter().enumerate() {
                hosts += usize::from(cells.iter().any(|it| is_host(it)));
                // One link or file name can be part of the title, if the header is beyond doubt.
                let is_header = |it: &Self| hosts == 0 || (hosts == 1 && it.known() > 1);
                candidates.extend(Self::of(&first[at..], separator).filter(is_header));
            }
        }
        let filled = |it: &Self| it.keys.iter().filter(|key| !key.is_empty()).count();
        let rank = |it: &Self| (it.has_hosts, it.known(), filled(it), Reverse(it.line));
        candidates.into_iter().max_by_key(rank)
    }

    /// Reads the first of `records` as the header of the others.
    fn of(records: &[Record], separator: u8) -> Option<Self> {
        let ((line, cells), below) = records
            .split_first()
            .filter(|it| it.0.1.len() <= COLUMNS_MAX)?;
        let keys = Vec::from_iter(cells.iter().map(|cell| fold(cell)));
        let column = |name: &str| keys.iter().position(|key| key == name);

        let has_hosts = |at: &usize| {
            below
                .iter()
                .filter_map(|it| it.1.get(*at))
                .any(|it| is_host(it))
        };
        let mut addresses = Role::Address.headers().filter_map(column);
        // "Address" can also be a postal address.
        let address = addresses
            .clone()
            .find(has_hosts)
            .or_else(|| addresses.next())?;
        let name = Role::Name
            .headers()
            .filter_map(column)
            .find(|at| *at != address);

        let mut columns = Vec::from_iter(cells.iter().map(|it| Column::of(it)));
        let mut first = BTreeMap::new();
        for (at, (column, key)) in columns.iter_mut().zip(&keys).enumerate() {
            column.role = match column.role {
                _ if *key == keys[address] => Role::Address,
                _ if Some(at) == name => Role::Name,
                role @ (Role::Tags | Role::Label) => role,
                // Of two different headers for one setting, the first applies.
                role if *first.entry(role).or_insert(key) == key => role,
                _ => Role::Dropped,
            };
        }

        Some(Self {
            line: *line,
            separator,
            columns,
            has_hosts: has_hosts(&address),
            keys,
        })
    }

    /// The number of headers that are typical of a list.
    fn known(&self) -> usize {
        let names = Role::Address.headers().chain([
            "name",
            "friendlyname",
            "service",
            "group",
            "labels",
            "port",
        ]);
        names
            .filter(|name| self.keys.iter().any(|key| key == name))
            .count()
    }

    pub(super) fn is_repeated_by(&self, cells: &[String]) -> bool {
        cells
            .iter()
            .map(|it| fold(it))
            .eq(self.keys.iter().cloned())
    }

    /// Adds what each column becomes, and what is dropped.
    pub(super) fn report(&self, text: &str, list: &mut List) {
        let above = records(text, self.separator).take_while(|(line, _)| *line < self.line);
        let links = above.filter(|(_, cells)| cells.iter().any(|it| is_host(it)));
        let links =
            links.map(|(line, _)| format!("line {line} is above the header and is skipped"));
        list.notes.extend(links.map(|it| Warning::of(&it)));
        for column in self.columns.iter().filter(|it| !it.title.is_empty()) {
            list.columns.push(column.report());
            list.notes
                .extend((column.role == Role::Dropped).then(|| column.warning()));
        }
    }
}
