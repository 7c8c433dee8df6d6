//! `rebalanser backup` and `rebalanser restore`.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{self, ExitCode};

use rebalanser::{Backup, Group, Restored};
use serde_json::json;

use super::operate::explain;
use crate::arguments::BackupFile;
use crate::{Failure, open, out};

/// The maximum size of a backup that is read.
const MAX_BYTES: u64 = 1 << 30;

pub(crate) async fn backup(arguments: &BackupFile, json: bool) -> Result<ExitCode, Failure> {
    let registry = open(&arguments.connection)?;
    let file = &arguments.file;
    let backup = match &arguments.group {
        Some(name) => Group::new(registry, name).backup().await,
        None => Backup::take(registry).await,
    };
    let backup = backup.map_err(explain)?;

    // After a wipe, a scheduled backup must not replace the last good one with an empty one.
    require_groups(&backup, arguments, "the registry")?;
    for warning in backup.warnings() {
        out::print_error(out::plain(&format!("warning: {warning}")));
    }

    if file == "-" {
        out::print(backup.to_string());
        return Ok(ExitCode::SUCCESS);
    }
    write_atomically(file, format!("{backup}\n").as_bytes())
        .map_err(|error| Failure::other(format!("cannot write {}: {error}", file.display())))?;

    let groups = backup.groups().count();
    let resources: usize = backup.groups().map(|(_, resources)| resources).sum();
    let plural = |count: usize| if count == 1 { "" } else { "s" };
    let text = format!(
        "saved {groups} group{} with {resources} resource{} in {}",
        plural(groups),
        plural(resources),
        file.display()
    );
    out::result(
        json,
        &text,
        &json!({ "groups": groups, "resources": resources }),
    );
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn restore(
    arguments: &BackupFile,
    min_token: Option<u64>,
    json: bool,
) -> Result<ExitCode, Failure> {
    let source = if arguments.file == Path::new("-") {
        "standard input".to_owned()
    } else {
        arguments.file.display().to_string()
    };
    let invalid = |why: &dyn std::fmt::Display| {
        Failure::input(out::plain(&format!("cannot restore from {source}: {why}")))
    };

    let text = read(&arguments.file).map_err(|error| invalid(&error))?;
    let mut backup: Backup = text.parse().map_err(|error| invalid(&error))?;
    if let Some(name) = &arguments.group {
        backup = backup.only(name);
    }
    require_groups(&backup, arguments, &source)?;

    let restored = backup
        .restore(open(&arguments.connection)?, min_token)
        .await;
    let restored = restored.map_err(|error| {
        Failure::other(format!(
            "the restore is not complete, and can be repeated: {}",
            explain(error).text
        ))
    })?;

    if json {
        let object = |group: &Restored| {
            json!({
                "name": group.name,
                "added": group.added,
                "floor": group.floor,
                "warnings": group.warnings,
            })
        };
        out::json(&Vec::from_iter(restored.iter().map(object)));
        return Ok(ExitCode::SUCCESS);
    }

    for Restored {
        name,
        added,
        floor,
        warnings,
        ..
    } in restored
    {
        let summary = format!("added {added} resources; new tokens are above {floor}");
        for line in [summary].iter().chain(&warnings) {
            out::print(out::plain(&format!("{name}: {line}")));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn require_groups(backup: &Backup, arguments: &BackupFile, source: &str) -> Result<(), Failure> {
    if backup.groups().next().is_some() {
        return Ok(());
    }
    Err(Failure::other(match &arguments.group {
        Some(name) => {
            format!("{source} has no group {name}, so nothing was written; check --group")
        }
        None => format!("{source} has no groups, so nothing was written"),
    }))
}

fn read(file: &Path) -> io::Result<String> {
    let reader: Box<dyn Read> = if file == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(file)?)
    };
    let mut reader = reader.take(MAX_BYTES);
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    if reader.limit() == 0 {
        return Err(io::Error::other(
            "it has 1 GiB or more; back up one group at a time",
        ));
    }
    let not_text = "it is not UTF-8 text, or it is truncated; use a file from `rebalanser backup`";
    String::from_utf8(bytes).map_err(|_| io::Error::other(not_text))
}

/// After a crash, the file has either its old or its new content.
fn write_atomically(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let old = fs::metadata(file).ok();
    // Renaming would replace a device or a symbolic link, instead of writing to it.
    let file = match &old {
        Some(old) if old.is_file() => fs::canonicalize(file)?,
        Some(_) => {
            return Err(io::Error::other(
                "it is not a regular file; use - for standard output",
            ));
        }
        None => std::path::absolute(file)?,
    };

    let mut temporary = file.clone().into_os_string();
    // In containers, every run may have the same process id.
    let time = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    temporary.push(format!(".{}-{}.tmp", process::id(), time.as_micros()));
    let mut new = File::create_new(&temporary)?;

    let written = old
        .map_or(Ok(()), |old| new.set_permissions(old.permissions()))
        .and_then(|()| new.write_all(bytes))
        .and_then(|()| new.sync_all())
        .and_then(|()| fs::rename(&temporary, &file));
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    written?;

    File::open(file.parent().unwrap_or(&file))?.sync_all()
}
