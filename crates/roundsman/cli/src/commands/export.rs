//! `export`: prints the setup of a running node as a config file.

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

pub(crate) fn export(node: &Client, has_secrets: bool) -> Result<(), Failure> {
    let text = node.get_text(&format!("/v1/export?secrets={has_secrets}"))?;
    out::bytes(text.as_bytes());
    // The output usually goes to a file, where its first comment would not be noticed.
    let comment = text.lines().map_while(|line| line.strip_prefix("# "));
    let notes = comment
        .filter(|it| it.starts_with(api::EXPORT_OMITTED) || it.starts_with(api::EXPORT_WARNING));
    notes.map(plain).for_each(out::eprint_line);
    Ok(())
}
