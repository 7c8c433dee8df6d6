//! `owners`: computes target ownership offline, with the same function that nodes use.
//!
//! Targets are read from the arguments or from standard input. Output is streamed, so the list can
//! be arbitrarily long.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, IsTerminal};

use clap::Args;
use health::owners::{Member, WEIGHT_MAX, order};
use serde::Serialize;

use crate::failure::Failure;
use crate::out;
use crate::table::{cut, plain, rows};

/// Maximum length of an input line in bytes.
const LINE_MAX: usize = 64 << 10;
/// Number of targets buffered before output is written.
const BATCH_SIZE: usize = 1_000;

/// Arguments of `owners`.
#[derive(Debug, Args)]
pub(crate) struct Owners {
    /// Comma-separated list of nodes, each as `NAME[=WEIGHT][@ZONE]`
    #[arg(long, value_name = "MEMBERS")]
    members: String,
    /// For targets with `from: [ZONES]`: consider only the nodes of these comma-separated zones
    #[arg(long, value_name = "ZONES", value_delimiter = ',')]
    from: Vec<String>,
    /// For targets with `from: { each: ... }`: print the owners of the check from this zone
    #[arg(long, value_name = "ZONE", conflicts_with = "from")]
    each: Option<String>,
    /// Target names [default: read from standard input, one per line]
    targets: Vec<String>,
    /// Print a JSON array of objects with the fields `target` and `owners`
    #[arg(long)]
    json: bool,
    /// Print only the number of targets that each node would own
    #[arg(long, conflicts_with = "json")]
    summary: bool,
}

/// Prints the owners of every target, or the number of targets per member.
pub(crate) fn owners(owners: &Owners) -> Result<(), Failure> {
    let mut members = members(&owners.members)?;
    let zones: Vec<&str> = owners
        .from
        .iter()
        .chain(&owners.each)
        .map(|zone| zone.trim())
        .collect();
    members.retain(|member| zones.is_empty() || zones.contains(&&*member.zone));
    if members.is_empty() {
        let zones = plain(&zones.join(" or "));
        let text = format!("no member is in zone {zones}; specify members as NAME@ZONE");
        return Err(Failure::Input(text));
    }

    let mut output = Output::new(owners, &members);
    if owners.targets.is_empty() {
        let input = io::stdin();
        if input.is_terminal() {
            let text = "no targets specified; pass their names as arguments or on standard input, \
                 one per line";
            return Err(Failure::Input(text.to_owned()));
        }
        each_line(input.lock(), |target| output.target(target))?;
    } else if owners.targets.iter().any(String::is_empty) {
        let text = "a target name must not be empty";
        return Err(Failure::Input(text.to_owned()));
    } else {
        let targets = owners.targets.iter();
        targets.for_each(|target| output.target(target));
    }

    output.end();
    Ok(())
}

/// Parses `a,b=2,c@zone`. Weight and zone may be in either order.
fn members(text: &str) -> Result<Vec<Member>, Failure> {
    let invalid = |text: String| Failure::Input(format!("--members: {text}"));
    let mut all: Vec<Member> = Vec::new();
    for part in text.split(',').map(str::trim) {
        let member = member(part).map_err(invalid)?;
        if all.iter().any(|other| other.name == member.name) {
            let text = format!("'{}' is listed twice", plain(&member.name));
            return Err(invalid(text));
        }
        all.push(member);
    }
    Ok(all)
}

fn member(part: &str) -> Result<Member, String> {
    let end = part.find(['=', '@']).unwrap_or(part.len());
    let (name, mut rest) = part.split_at(end);
    if name.is_empty() {
        return Err(format!(
            "missing member name in '{}'; expected NAME[=WEIGHT][@ZONE]",
            plain(part)
        ));
    }

    let mut member = Member::new(name);
    let mut has_weight = false;
    let mut has_zone = false;

    while let Some(kind) = rest.chars().next() {
        let end = rest[1..].find(['=', '@']).map_or(rest.len(), |at| at + 1);
        let value = &rest[1..end];
        let seen = if kind == '=' {
            &mut has_weight
        } else {
            &mut has_zone
        };
        if std::mem::replace(seen, true) {
            return Err(format!("'{}' contains more than one '{kind}'", plain(part)));
        }

        if kind == '=' {
            let weight = value.parse().ok().filter(|w| (1..=WEIGHT_MAX).contains(w));
            member.weight = weight.ok_or_else(|| {
                let name = plain(name);
                let value = plain(value);
                format!(
                    "invalid weight '{value}' for '{name}'; expected a number from 1 to \
                         {WEIGHT_MAX}"
                )
            })?;
        } else if value.is_empty() {
            return Err(format!(
                "'{}' has an empty zone; specify a zone or remove the '@'",
                plain(part)
            ));
        } else {
            member.zone = value.into();
        }

        rest = &rest[end..];
    }

    Ok(member)
}

/// Calls `take` for each non-empty line.
fn each_line(mut input: impl BufRead, mut take: impl FnMut(&str)) -> Result<(), Failure> {
    let mut line = Vec::new();
    for number in 1_u64.. {
        line.clear();
        let mut bounded = io::Read::take(&mut input, LINE_MAX as u64 + 1);
        let read = bounded.read_until(b'\n', &mut line);
        let read =
            read.map_err(|error| Failure::Other(format!("cannot read standard input: {error}")))?;
        if read == 0 {
            return Ok(());
        }

        let invalid = |what: &str| Failure::Input(format!("standard input, line {number}: {what}"));
        if line.len() > LINE_MAX {
            return Err(invalid(
                "the line is longer than 64 KiB; expected one target name per line",
            ));
        }
        let text = std::str::from_utf8(&line).map_err(|_| invalid("invalid UTF-8"))?;
        let text = text.trim_end_matches(['\n', '\r']);
        if !text.is_empty() {
            take(text);
        }
    }
    Ok(())
}

/// One target, as `--json` prints it.
#[derive(Serialize)]
struct Item<'a> {
    target: &'a str,
    owners: Vec<&'a str>,
}

struct Output<'a> {
    members: &'a [Member],
    /// The zone of `--each`.
    zone: Option<&'a str>,
    form: Form,
    /// Width of the target column. Longer names are not truncated.
    width: usize,
    /// Maximum line width: the terminal's width, or unlimited for a pipe.
    columns: usize,
    count: usize,
    owned: BTreeMap<&'a str, usize>,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Lines,
    Json,
    Summary,
}

impl<'a> Output<'a> {
    fn new(owners: &'a Owners, members: &'a [Member]) -> Self {
        let form = match (owners.summary, owners.json) {
            (true, _) => Form::Summary,
            (false, true) => Form::Json,
            (false, false) => Form::Lines,
        };
        let longest = owners.targets.iter().map(|t| t.chars().count()).max();
        Self {
            members,
            zone: owners.each.as_deref().map(str::trim),
            form,
            width: longest.unwrap_or(24).clamp(6, 40),
            columns: if io::stdout().is_terminal() {
                out::columns()
            } else {
                usize::MAX
            },
            count: 0,
            owned: BTreeMap::new(),
            text: String::new(),
        }
    }

    fn target(&mut self, target: &str) {
        let check = self.zone.map(|zone| health::zone_check_name(target, zone));
        let ordered = order(check.as_deref().unwrap_or(target), self.members);
        let first = self.count == 0;
        self.count += 1;

        match self.form {
            Form::Summary => *self.owned.entry(&ordered[0].name).or_default() += 1,
            Form::Json => {
                let owners = ordered.iter().map(|m| &*m.name).collect();
                let item = serde_json::to_string(&Item { target, owners });
                let item = item.expect("text can be written as JSON");
                let _ = write!(self.text, "{}{item}", if first { "[" } else { "," });
            }
            Form::Lines => {
                if first {
                    let _ = writeln!(self.text, "{:<1$}  OWNERS", "TARGET", self.width);
                }
                let names: Vec<String> = ordered.iter().map(|m| plain(&m.name)).collect();
                let target = plain(target);
                let names = names.join(" ");
                let line = format!("{target:<0$}  {names}", self.width);
                self.text += &cut(&line, self.columns);
                self.text.push('\n');
            }
        }

        if self.count.is_multiple_of(BATCH_SIZE) {
            self.write();
        }
    }

    fn write(&mut self) {
        out::bytes(self.text.as_bytes());
        self.text.clear();
    }

    fn end(mut self) {
        match self.form {
            Form::Summary => return self.summary(),
            Form::Json => self.text += if self.count == 0 { "[]\n" } else { "]\n" },
            Form::Lines => {}
        }
        self.write();
    }

    fn summary(&self) {
        let all: u32 = self.members.iter().map(|m| m.weight).sum();
        let percent = |part: usize, of: usize| match of {
            0 => "-".to_owned(),
            _ => format!("{}.{} %", part * 100 / of, part * 1_000 / of % 10),
        };
        let cells: Vec<[String; 6]> = self
            .members
            .iter()
            .map(|m| {
                let owned = self.owned.get(&*m.name).copied().unwrap_or(0);
                [
                    plain(&m.name),
                    plain(&m.zone),
                    m.weight.to_string(),
                    owned.to_string(),
                    percent(owned, self.count),
                    percent(m.weight as usize, all as usize),
                ]
            })
            .collect();

        let headings = ["NAME", "ZONE", "WEIGHT", "OWNED", "SHARE", "BY WEIGHT"];
        rows(headings, &cells, out::columns())
            .iter()
            .for_each(out::print_line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weight_and_zone_come_in_either_order() {
        let all = members("a, b=2,c@eu,d=3@us,e@us=3").unwrap();
        let read: Vec<(&str, u32, &str)> =
            all.iter().map(|m| (&*m.name, m.weight, &*m.zone)).collect();
        let expected = [
            ("a", 1, ""),
            ("b", 2, ""),
            ("c", 1, "eu"),
            ("d", 3, "us"),
            ("e", 3, "us"),
        ];
        assert_eq!(read, expected);
    }

    #[test]
    fn invalid_members_are_reported() {
        for (text, expected) in [
            ("", "missing member name in ''"),
            ("a,,b", "missing member name in ''"),
            ("a,a", "'a' is listed twice"),
            (
                "a=0",
                "invalid weight '0' for 'a'; expected a number from 1 to 1000",
            ),
            ("a=x", "invalid weight 'x'"),
            ("a=", "invalid weight ''"),
            ("a=-1", "invalid weight '-1'"),
            ("a=1=2", "more than one '='"),
            ("a@", "an empty zone"),
            ("=2", "missing member name in '=2'"),
        ] {
            let Err(Failure::Input(message)) = members(text) else {
                panic!("{text} was accepted");
            };
            assert!(message.contains(expected), "{text}: {message}");
        }
    }

    #[test]
    fn lines_are_read_whole_and_bounded() {
        let mut read = Vec::new();
        each_line(&b"a\r\n\nb c\nlast"[..], |line| read.push(line.to_owned())).unwrap();
        assert_eq!(read, ["a", "b c", "last"]);
        let long = vec![b'x'; LINE_MAX + 2];
        assert!(each_line(&long[..], |_| {}).is_err());
        assert!(each_line(&b"\xff\n"[..], |_| {}).is_err());
    }
}
