//! Splits a spreadsheet's text into records and cells.

/// Follows the last row, and ends a cell with a misplaced quote, which the CSV reader does not report.
pub(super) const END: &str = "\0";

/// The line on which a record starts, and its cells.
pub(super) type Record = (usize, Vec<String>);

/// Removes invisible characters, and replaces each run of whitespace with one space.
pub(super) fn clean(text: &str) -> String {
    let text = text.replace(['\u{feff}', '\u{200b}'], "");
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// Whether a cell looks like a URL, an IP address or a host name with a dot or a port.
pub(super) fn is_host(cell: &str) -> bool {
    let has_parts = cell.trim_matches(['.', ':']).contains(['.', ':']);
    let start = cell.split('?').next().unwrap_or_default();
    has_parts && !start.contains([' ', ',', ';']) && !start.to_lowercase().starts_with("label:")
}

/// The records that are not empty.
pub(super) fn records(text: &str, separator: u8) -> impl Iterator<Item = Record> {
    records_keeping(text, separator, |_| false)
}

/// Like [`records`], but keeps the spaces within the cells of the columns that are exact.
pub(super) fn records_keeping(
    text: &str,
    separator: u8,
    is_exact: impl Fn(usize) -> bool,
) -> impl Iterator<Item = Record> {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true);
    let reader = builder.delimiter(separator).from_reader(text.as_bytes());
    // Text in memory is valid UTF-8 and causes no I/O error.
    let records = reader.into_records().flatten().map(move |record| {
        // The position lies before the empty lines that the reader skips.
        let start = record
            .position()
            .map_or((1, 0), |it| (it.line(), it.byte()));
        let after = text.as_bytes().iter().skip(start.1 as usize);
        let line = start.0 as usize + after.take_while(|it| **it == b'\n').count();
        let cells = record.iter().enumerate();
        (
            line,
            Vec::from_iter(cells.map(|(at, it)| cell(it, separator, is_exact(at)))),
        )
    });
    records.filter(|(_, cells)| cells.iter().any(|cell| !cell.is_empty()))
}

fn cell(text: &str, separator: u8, is_exact: bool) -> String {
    let separator = char::from(separator);
    let is_row = |line: &str| line.contains(separator) && line.split(separator).any(is_host);
    let has_swallowed_rows = text.lines().skip(1).any(is_row);
    let is_quoted_after_space = text.starts_with(' ') && text.trim().starts_with('"');
    if has_swallowed_rows || is_quoted_after_space {
        format!("{}{END}", clean(text))
    } else if is_exact && !text.contains('\n') {
        text.trim().to_owned()
    } else {
        clean(text)
    }
}
