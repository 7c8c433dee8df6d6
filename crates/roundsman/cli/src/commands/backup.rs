//! `backup` and `restore`: copy a node's data to and from a single file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use agent::storage::backup::InvalidBackup;
use agent::storage::disk::{self, RestoreError, RestoreOptions, Restored};
use agent::storage::history::{self, RestoredHistory};
use base::Wall;
use clap::Args;
use net::text::rfc3339;

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::thousands;

/// Arguments of `backup`.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// Output file, or `-` for standard output
    pub(crate) file: PathBuf,

    /// Back up the data directory of a stopped node instead of using the API
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// Arguments of `restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Backup file created by `roundsman backup`
    file: PathBuf,

    /// Data directory of the node
    #[arg(long, value_name = "DIR", default_value = crate::node::DATA_DIR)]
    data_dir: PathBuf,

    /// Restore even if a store file exists. The existing file is renamed and kept, and its incidents and the
    /// uptime history are merged with the backup
    #[arg(long)]
    force: bool,

    /// Forget the store's record of earlier processes, to end the warning `OriginsRunningOut`. Stop all nodes
    /// first. The others must then start with empty data directories, and all with a new cluster label
    #[arg(long)]
    reset_origins: bool,
}

/// Backs up a running node through its API.
pub(crate) fn online(node: &Client, file: &Path) -> Result<(), Failure> {
    let mut from = node.download("/v1/backup")?;
    write(file, |mut to| io::copy(&mut from, &mut to).map(drop))
}

/// Backs up the data directory of a stopped node.
pub(crate) fn offline(directory: &Path, file: &Path) -> Result<(), Failure> {
    let found = disk::at_rest(directory).map_err(|error| match error {
        disk::OpenError::InUse(path) => Failure::Other(format!(
            "{} is in use by a running node; omit --data-dir to back it up through the API",
            path.display()
        )),
        other => Failure::Other(other.to_string()),
    })?;
    let Some((_store, snapshot)) = found else {
        let directory = directory.display();
        return Err(Failure::Input(format!(
            "--data-dir {directory}: no store file (store.redb) found"
        )));
    };
    write(file, |to| {
        let history = history::at_rest(directory)?;
        let ledger = history::ledger::at_rest(directory);
        snapshot.write(history, ledger, to).map(drop)
    })
}

/// Writes a backup with `fill`. `file` is replaced only if the backup is complete.
fn write(file: &Path, fill: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), Failure> {
    let failed = |why: String| Failure::Other(format!("backup failed: {why}"));
    if file.as_os_str() == "-" {
        let mut stdout = io::stdout().lock();
        let filled = fill(&mut stdout).and_then(|()| stdout.flush());
        return filled.map_err(|error| failed(error.to_string()));
    }
    let mut new = file.as_os_str().to_owned();
    new.push(".unfinished");
    let made = fill_and_check(new.as_ref(), fill).and_then(|records| {
        fs::rename(&new, file)?;
        Ok(records)
    });
    let records = made.map_err(|error| {
        drop(fs::remove_file(&new));
        failed(format!("{}: {error}", file.display()))
    })?;
    let file = file.display();
    let records = thousands(records);
    out::print_line(format!("{file}: backed up {records} records"));
    Ok(())
}

/// Writes the file, verifies it by reading it back, and returns the number of records.
fn fill_and_check(
    new: &Path,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<u64, InvalidBackup> {
    let mut options = OpenOptions::new();
    // The backup may contain target credentials.
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut to = BufWriter::new(options.open(new)?);
    fill(&mut to)?;
    let written = to.into_inner().map_err(io::IntoInnerError::into_error)?;
    written.sync_all()?;
    let back = BufReader::new(File::open(new)?);
    agent::storage::backup::read(back, |_| Ok::<_, InvalidBackup>(()))
}

pub(crate) fn restore(arguments: &Restore) -> Result<(), Failure> {
    let options = RestoreOptions {
        is_forced: arguments.force,
        resets_origins: arguments.reset_origins,
        amend: service::access::restore::amendments,
    };
    let restored = disk::restore(&arguments.data_dir, &arguments.file, options);
    let restored = restored.map_err(|error| match error {
        RestoreError::InvalidBackup(..) => Failure::Input(error.to_string()),
        other => Failure::Other(other.to_string()),
    })?;

    let directory = arguments.data_dir.display();
    let records = thousands(restored.records);
    out::print_line(format!("{directory}: {records} records restored"));
    out::print_line(format!("store: {}", store_line(&restored)));
    out::print_line(format!("incidents: {}", incidents_line(&restored)));
    for line in history_lines(&restored.history) {
        out::print_line(format!("history: {line}"));
    }
    let chunks = thousands(restored.chunks as u64);
    out::print_line(format!(
        "reports: added {chunks} missing chunks to the ledger, and kept all existing ones"
    ));

    for (path, former) in &restored.set_aside {
        let name = path.file_name().unwrap_or_default().display();
        out::print_line(format!(
            "the previous {name} is kept as {}",
            former.display()
        ));
    }

    out::print_line(
        "access: kept the revocations and later passwords that this directory had; if it was empty or \
         new, and no other node has them, repeat them",
    );
    out::print_line(
        "access: all sessions and invitations have ended; start the node, and sign in with your \
         password or with the link that `roundsman sign-in` prints",
    );
    if let Some(tag) = &restored.reset {
        out::print_line(format!(
            "origins: reset; set cluster.label to '{tag}' on every node, start this node, and then \
             start the others with empty data directories"
        ));
    }
    Ok(())
}

const fn store_line(restored: &Restored) -> &'static str {
    match restored.journal {
        Some(_) => {
            "restored; statuses, silences and changes through the API are those of the backup"
        }
        None => "restored; the previous store is unreadable and was skipped",
    }
}

fn incidents_line(restored: &Restored) -> String {
    match restored.journal {
        None => "restored; those after the backup are lost unless other nodes have them".to_owned(),
        Some(0) => "restored; found no others to keep".to_owned(),
        Some(kept) => format!(
            "restored; also kept {} records of the previous store, but no ongoing outages",
            thousands(kept as u64)
        ),
    }
}

fn history_lines(history: &RestoredHistory) -> Vec<String> {
    let (files, merged) = match history {
        RestoredHistory::NotInBackup => {
            return vec!["the backup has none; any existing history was kept".to_owned()];
        }
        RestoredHistory::Copied => return vec!["restored; there was none to keep".to_owned()],
        RestoredHistory::Merged(files, merged) => (files, merged),
    };

    let except = |damaged: u64| match damaged {
        0 => String::new(),
        _ => format!(
            ", but skipped {} damaged or missing blocks",
            thousands(damaged)
        ),
    };
    let mut lines = vec![format!("restored{}", except(merged.damaged_in_backup))];

    for (file, damaged) in files.iter().zip(&merged.damaged) {
        let file = file.display();
        lines.push(match damaged {
            Some(damaged) => format!("kept the data of {file}{}", except(*damaged)),
            None => format!("skipped {file}, which is empty, unreadable or of an unknown format"),
        });
    }

    lines.extend(merged.lost.map(|(from, until)| {
        let span = match from {
            Wall(0) => format!("before {}", rfc3339(until)),
            _ => format!("from {} to {}", rfc3339(from), rfc3339(until)),
        };
        format!("data {span} may be missing; uptime is marked partial unless other nodes have it")
    }));
    lines
}
