//! Converts lists of addresses and spreadsheets. `config::list` reads them, as it does for the web UI.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use config::list::{Effect, HEARTBEAT_NOTE, Target};
use config_reader::source::TARGETS_MAX;
use config_reader::{ConfigError, Position, encoding};
use serde_json::Value;

use crate::builder::{Builder, Entry, Harm, Keys, Message, Node, Warning};
use crate::file_error;

const FILE_MAX: u64 = 256 << 20;
/// The most invalid rows that are reported. A file of another kind has an error in every line.
const ERRORS_MAX: usize = 50;

pub(crate) fn import(files: &[PathBuf]) -> Result<Builder, Vec<ConfigError>> {
    let mut builder = Builder::default();
    for path in files {
        let bytes = read(path).map_err(|why| file_error(path, &why))?;
        let prefix = if files.len() > 1 {
            format!("{}: ", path.display())
        } else {
            String::new()
        };
        add(&mut builder, path, &prefix, &bytes, TARGETS_MAX)?;
    }
    Ok(builder)
}

/// Adds at most `limit` targets from the content of `path`. Each note starts with `prefix`.
pub(crate) fn add(
    builder: &mut Builder,
    path: &Path,
    prefix: &str,
    bytes: &[u8],
    limit: usize,
) -> Result<(), Vec<ConfigError>> {
    let file = path.display().to_string();
    if encoding::decode_lossy(bytes).contains('\0') {
        let why = "this is not a text file; save the spreadsheet as CSV";
        return Err(file_error(path, why));
    }
    let text = encoding::decode(bytes).map_err(|(at, why)| {
        // Excel's plain "CSV" has the encoding of the system.
        let why = format!("{why}, which Excel calls \"CSV UTF-8\"");
        vec![ConfigError::new(&*file, at, why)]
    })?;
    let list = config::list::read(&text, limit, &|_| None).map_err(|errors| {
        let errors = errors.into_iter().take(ERRORS_MAX);
        Vec::from_iter(errors.map(|(line, why)| {
            let line = line.try_into().unwrap_or(Position::START.line);
            ConfigError::new(
                &*file,
                Position {
                    line,
                    ..Position::START
                },
                why,
            )
        }))
    })?;

    for note in list.notes {
        builder.skip(warning(note.effect, &format!("{prefix}{}", note.text)));
    }
    builder
        .columns
        .extend(list.columns.iter().map(|it| format!("{prefix}{it}")));

    builder.targets.extend(list.targets.into_iter().map(entry));
    for name in list.heartbeats {
        let mut skipped = Entry::named(name);
        skipped.warn(Warning::predicate(HEARTBEAT_NOTE));
        builder.targets.push(skipped);
    }
    Ok(())
}

/// As for a pasted list, a slow site must not count as down.
pub(crate) fn extend_timeout(builder: &mut Builder) {
    builder.section("defaults", Node::single("timeout", Node::plain("10s")));
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let is_stdin = path == Path::new("-");
    let file = File::open(if is_stdin {
        Path::new("/dev/stdin")
    } else {
        path
    });
    let length = file.and_then(|file| file.take(FILE_MAX + 1).read_to_end(&mut bytes));
    if length.map_err(|error| format!("cannot read the file: {error}"))? as u64 > FILE_MAX {
        return Err("the file is larger than 256 MiB; split it into several files".to_owned());
    }
    Ok(bytes)
}

fn entry(target: Target) -> Entry {
    let key = config::address::key(target.kind, &target.address);
    let mut probe = Keys::default();
    probe.put(key, Node::text(target.address));
    for (key, value) in target.probe.as_object().into_iter().flatten() {
        probe.put(key, node(value));
    }
    let mut entry = Entry::named(target.name);
    entry.group = target.group;
    entry.has_shared_warning = target.has_dropped_cell;
    entry.keys.put(target.kind, probe.short(key));
    for key in ["interval", "timeout"] {
        entry.keys.put_plain(key, target.keys[key].as_str());
    }
    entry
        .keys
        .put_plain("paused", target.keys["paused"].as_bool());
    entry.keys.put("labels", Node::pairs(target.labels));
    for own in target.warnings {
        entry.warn(warning(own.effect, &own.text));
    }
    entry
}

fn warning(effect: Effect, text: &str) -> Warning {
    let message = Message::foreign(text);
    match effect {
        Effect::LostAlerts => Warning::new(Harm::LostAlerts, message),
        Effect::LostCheck => Warning::new(Harm::LostCheck, message),
        Effect::WeakerCheck => Warning::from(message).weaker(),
        Effect::LostColumn => Warning::action(message),
        Effect::Changed => message.into(),
    }
}

fn node(value: &Value) -> Node {
    match value {
        Value::String(text) => Node::text(text),
        Value::Array(items) => Node::List(items.iter().map(node).collect()),
        Value::Object(pairs) => Node::Map(
            pairs
                .iter()
                .map(|(key, it)| (key.clone(), node(it)))
                .collect(),
        ),
        other => Node::plain(other),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Imported, Source};

    fn import(bytes: &[u8]) -> Result<Imported, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        crate::import(Source::List, &[file.path().to_owned()]).map_err(|it| it[0].to_string())
    }

    #[test]
    fn every_kind_of_address_gives_a_valid_target_and_text_stays_text() {
        let addresses = "https://a.example/${HOME} ws://b.example c.example:22 10.0.0.1 tls://d.example:993 \
            dns://e.example grpcs://f.example:443 postgres://app@g.example/shop \
            mysql://app@h.example/shop mariadb://app@i.example";
        let rows = addresses
            .split(' ')
            .map(|it| format!(",{it},${{HOME}}: #1\n"));
        let text = format!("name,address,label:note\n{}", String::from_iter(rows));
        let imported = import(text.as_bytes()).unwrap();
        assert_eq!(imported.counts.exact, 10, "{}", imported.config);
        let config = config::parse("imported", &imported.config, &|_| None).unwrap();
        assert_eq!(config.targets.len(), 10);
    }

    #[test]
    fn the_encodings_of_spreadsheets_give_the_same_targets() {
        let text = "name;address\r\nBüro €;https://example.org\r\n";
        let clean = import(text.as_bytes()).unwrap().config;
        assert!(clean.contains("Büro €"), "{clean}");
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        let utf_16 = Vec::from_iter(units.flat_map(u16::to_le_bytes));
        assert_eq!(import(&utf_16).unwrap().config, clean);
        let windows = import(b"name;address\r\nB\xfcro \x80;https://example.org\r\n").unwrap_err();
        let is_explained = windows.contains(":2:2: invalid UTF-8") && windows.contains("CSV UTF-8");
        assert!(is_explained, "{windows}");
        let workbook = import(b"PK\x03\x04\x14\0\x06\0\xff").unwrap_err();
        assert!(workbook.contains("as CSV"), "{workbook}");
        let invalid = import(b"a.example\n\nftp://b.example").unwrap_err();
        assert!(invalid.contains(":3:"), "{invalid}");
    }
}
