//! Reads resource names from the command line or from a list in UTF-8, or in UTF-16 with a byte order mark.
//!
//! A line of a list is `NAME` or `name="JSON STRING"`, optionally followed by `weight=N` and by a
//! `#` comment. The quoted form has a prefix so that a quoted cell of a CSV file is never valid.

mod foreign;

use std::collections::BTreeMap;
use std::io::Read;

use crate::{Failure, out};

/// The maximum size of a list.
pub(crate) const MAX_BYTES: usize = 64 << 20;
/// The byte order mark; lists that were joined have it in their middle, too.
const BOM: char = '\u{feff}';

/// A resource's name, and its weight if the list states one.
pub(crate) type Listed = (String, Option<u32>);

struct Line<'a> {
    number: usize,
    text: &'a str,
    name: String,
    weight: Option<u32>,
    /// Whether the name is known to be meant exactly as it is written.
    is_exact: bool,
}

/// Whether a `#` after whitespace starts a comment, given the text that follows it.
type CommentRule = fn(&str) -> bool;
/// `room #5` is a name.
const IN_FILE: CommentRule = |rest| !rest.starts_with(|c: char| c.is_ascii_digit());
/// Scripts pipe in names such as `team #ops`, which other programs print without quotes.
const IN_PIPE: CommentRule = |rest| rest.starts_with(char::is_whitespace);

/// Parses a list of resources with their weights. `source` names the list in error messages.
///
/// Each name is returned once, in the order of the list.
pub(crate) fn parse_list(bytes: &[u8], source: &str) -> Result<Vec<(String, u32)>, Failure> {
    let text = decode(bytes, source)?;
    let (lines, _) = lines(&text, source, IN_FILE, |_| false)?;
    foreign::check_file(&lines, source)?;
    let first = first_mentions(&lines, source)?.into_iter();
    let weighted = |line: &Line<'_>| (line.name.clone(), line.weight.unwrap_or(1));
    Ok(first.map(weighted).collect())
}

/// Returns the given names, with `-` replaced by the list on standard input. An argument or a line
/// for which `is_exact` holds is taken as it is, and no other unquoted line may yield such a name.
pub(crate) fn read(
    given: &[String],
    is_exact: impl Fn(&str) -> bool,
) -> Result<Vec<Listed>, Failure> {
    let mut names = Vec::new();
    for name in given {
        if name == "-" {
            let mut bytes = Vec::new();
            let mut input = std::io::stdin().take(MAX_BYTES as u64 + 1);
            let failure = |error| Failure::other(format!("cannot read standard input: {error}"));
            input.read_to_end(&mut bytes).map_err(failure)?;
            names.extend(piped(&bytes, &is_exact)?);
            continue;
        }

        // `$(cat list)` and `xargs` pass on the byte order mark, carriage returns and empty lines
        // of a Windows file.
        let bare = if is_exact(name) {
            name
        } else {
            name.trim_matches([BOM, '\r'])
        };
        if name.is_empty() || !bare.is_empty() {
            check_name(bare).map_err(Failure::input)?;
            names.push((bare.to_owned(), None));
        }
    }
    Ok(names)
}

fn piped(bytes: &[u8], is_exact: impl Fn(&str) -> bool) -> Result<Vec<Listed>, Failure> {
    let source = "the list on standard input";
    let text = decode(bytes, source)?;
    let (lines, comments) = lines(&text, source, IN_PIPE, &is_exact)?;
    foreign::check_piped(&lines, source)?;
    first_mentions(&lines, source)?;
    // The whole line may be the name of a resource that has already been removed.
    if let Some(line) = lines.iter().find(|it| !it.is_exact && is_exact(&it.name)) {
        let why = "this is either one name, or an existing resource followed by a comment or a \
                   weight; write only the name, or write it as name=\"…\"";
        return Err(line.refuse(source, why));
    }
    if comments > 0 {
        out::print_error(format!(
            "skipped {comments} comment lines; write a name that starts with # as name=\"#…\""
        ));
    }
    let listed = |line: Line<'_>| (line.name, line.weight);
    Ok(lines.into_iter().map(listed).collect())
}

/// Returns the lines that name a resource, and the number of comment lines.
fn lines<'a>(
    text: &'a str,
    source: &str,
    rule: CommentRule,
    is_exact: impl Fn(&str) -> bool,
) -> Result<(Vec<Line<'a>>, usize), Failure> {
    let numbered = text.lines().flat_map(|line| line.split('\r')).zip(1..);
    let parts = numbered.flat_map(|(line, at)| line.split(BOM).map(move |part| (part.trim(), at)));
    let mut lines = Vec::new();
    let mut comments = 0;

    for (text, number) in parts {
        let mut line = Line {
            number,
            text,
            name: text.to_owned(),
            weight: None,
            is_exact: is_exact(text),
        };
        if !line.is_exact {
            if text.is_empty() || text.starts_with('#') {
                comments += usize::from(!text.is_empty());
                continue;
            }
            line.parse(rule).map_err(|why| line.refuse(source, &why))?;
        }
        lines.push(line);
    }

    Ok((lines, comments))
}

impl Line<'_> {
    fn parse(&mut self, rule: CommentRule) -> Result<(), String> {
        let rest = if self.text.starts_with("name=\"") {
            let quoted = &self.text["name=".len()..];
            let mut strings = serde_json::Deserializer::from_str(quoted).into_iter();
            let invalid =
                r#"the quoted name is invalid; end it with ", and write \" and \\ for " and \"#;
            self.name = strings.next().and_then(Result::ok).ok_or(invalid)?;
            self.is_exact = true;
            without_comment(&quoted[strings.byte_offset()..], rule)
        } else {
            let text = without_comment(self.text, rule);
            let weight = word_starts(text).find(|&at| starts_with_weight(&text[at..]));
            let (name, rest) = text.split_at(weight.unwrap_or(text.len()));
            self.name = name.trim_end().to_owned();
            rest
        };
        if !rest.is_empty() {
            let weight = rest.strip_prefix("weight=").and_then(|n| n.parse().ok());
            let max = u32::MAX;
            let invalid = || format!("only weight=N may follow the name, with N from 1 to {max}");
            self.weight = Some(weight.filter(|weight| *weight > 0).ok_or_else(invalid)?);
        }
        check_name(&self.name)
    }

    fn refuse(&self, source: &str, why: &str) -> Failure {
        const SHOWN: usize = 60;
        let start: String = self.text.chars().take(SHOWN).collect();
        let more = if start == self.text { "" } else { "…" };
        let start = out::plain(&start.replace('\t', "\\t"));
        let number = self.number;
        Failure::input(format!("{source}, line {number} (`{start}{more}`): {why}"))
    }
}

/// The offsets at which the words of `text` start.
fn word_starts(text: &str) -> impl Iterator<Item = usize> {
    let spaces = text.match_indices(char::is_whitespace);
    std::iter::once(0).chain(spaces.map(|(at, space)| at + space.len()))
}

fn without_comment(text: &str, rule: CommentRule) -> &str {
    let is_comment = |at: &usize| text[*at..].strip_prefix('#').is_some_and(rule);
    text[..word_starts(text).find(is_comment).unwrap_or(text.len())].trim()
}

/// Also matches misspelled forms, so that they are refused instead of becoming part of a name.
fn starts_with_weight(text: &str) -> bool {
    let (word, rest) = text.split_at_checked("weight".len()).unwrap_or_default();
    word.eq_ignore_ascii_case("weight") && rest.trim_start().starts_with(['=', ':'])
}

fn check_name(name: &str) -> Result<(), String> {
    match name.len() {
        _ if name.contains('\0') => Err("invalid resource name: it contains NUL".to_owned()),
        1..=1024 => Ok(()),
        bytes => Err(format!(
            "invalid resource name: its length is {bytes} bytes (allowed: 1 to 1024)"
        )),
    }
}

/// Returns the first line for each name. Fails if a later line gives the name another weight.
fn first_mentions<'a>(lines: &'a [Line<'a>], source: &str) -> Result<Vec<&'a Line<'a>>, Failure> {
    let mut seen = BTreeMap::new();
    let mut mentions = Vec::new();
    for line in lines {
        let first = *seen.entry(&line.name).or_insert_with(|| {
            mentions.push(line);
            line
        });
        let number = first.number;
        let weight = first.weight.unwrap_or(1);
        if weight != line.weight.unwrap_or(1) {
            let why = format!("line {number} gives this resource weight {weight}; keep one line");
            return Err(line.refuse(source, &why));
        }
    }
    Ok(mentions)
}

fn decode(bytes: &[u8], source: &str) -> Result<String, Failure> {
    if bytes.len() > MAX_BYTES {
        return Err(Failure::input(format!(
            "{source} is larger than {} MiB; divide the resources among several groups",
            MAX_BYTES >> 20
        )));
    }
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a byte order mark has NULs, and no command could be given a name with one.
    if is_malformed || text.contains('\0') {
        return Err(Failure::input(format!(
            "{source} is not UTF-8 text, or UTF-16 text with a byte order mark; save it as UTF-8, with one name per line"
        )));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests;
