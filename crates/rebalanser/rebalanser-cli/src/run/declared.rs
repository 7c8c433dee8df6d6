//! `run --resources FILE`: reads the list of resources, and passes its changes on to the member.
//!
//! The file is read again by its path, because Kubernetes updates a ConfigMap by replacing a symbolic link.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rebalanser::{Member, ResourceList};
use tracing::{info, warn};

use super::observe::Observer;
use crate::{Failure, names};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time between the reads at startup. It is shorter, because it delays every restart.
const STARTUP_INTERVAL: Duration = Duration::from_millis(500);
const MAX_STARTUP_READS: usize = 20;

/// The file's bytes, or why it cannot be read.
type Content = Result<Vec<u8>, String>;

#[derive(Debug)]
pub(crate) struct ResourceFile {
    path: PathBuf,
    /// The content at the last poll.
    content: Content,
    /// Whether `content` has been declared or rejected.
    is_handled: bool,
}

impl ResourceFile {
    /// Reads the list. Also returns the file, unless it can be read only once.
    pub(crate) fn open(path: &Path) -> Result<(ResourceList, Option<Self>), Failure> {
        Self::open_with(path, || std::thread::sleep(STARTUP_INTERVAL))
    }

    fn open_with(
        path: &Path,
        mut pause: impl FnMut(),
    ) -> Result<(ResourceList, Option<Self>), Failure> {
        let mut file = Self {
            path: path.to_owned(),
            content: read(path),
            is_handled: false,
        };
        if !path.is_file() || path == Path::new("/dev/stdin") {
            return Ok((file.parse()?, None));
        }

        // A sole member would remove the resources that a half-written file lacks.
        for _ in 1..MAX_STARTUP_READS {
            pause();
            if file.has_settled(read_again(path)) {
                return Ok((file.parse()?, Some(file)));
            }
        }

        Err(Failure::input(format!(
            "{} changed between each of {MAX_STARTUP_READS} reads; write the list to another file, \
             and rename that into place",
            path.display()
        )))
    }

    /// Declares each new version of the list. Cancel safe.
    pub(crate) async fn follow(&mut self, member: &Member, observer: &Observer) -> Infallible {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let path = self.path.clone();
            let content = tokio::task::spawn_blocking(move || read_again(&path)).await;
            if !self.has_settled(content.unwrap_or_else(|error| Err(error.to_string()))) {
                continue;
            }
            let list = self.parse();
            let file = self.path.display();
            observer.set_list_invalid(list.is_err());
            match list {
                Ok(list) => {
                    member.declare(list);
                    info!(event = "resource_file_changed", %file, "declaring the new list of resources");
                }
                Err(Failure { text: error, .. }) => {
                    warn!(event = "resource_file_invalid", %file, error, "keeping the previous list of resources");
                }
            }
        }
    }

    /// Whether this is the second poll in a row with a new content. At the first, the file may be half written.
    fn has_settled(&mut self, content: Content) -> bool {
        if content == self.content {
            return !std::mem::replace(&mut self.is_handled, true);
        }
        (self.content, self.is_handled) = (content, false);
        false
    }

    fn parse(&self) -> Result<ResourceList, Failure> {
        let source = self.path.display().to_string();
        let bytes = self.content.as_ref().map_err(|error| {
            Failure::input(format!(
                "cannot read {source}: {error}; --resources needs a file with one resource on each line"
            ))
        })?;
        let resources = names::parse_list(bytes, &source)?;
        if resources.is_empty() {
            return Err(Failure::input(format!(
                "{source} lists no resources; write one resource on each line"
            )));
        }
        ResourceList::weighted(resources)
            .map_err(|error| Failure::input(format!("{source}: {error}")))
    }
}

fn read(path: &Path) -> Content {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| {
            file.take(names::MAX_BYTES as u64 + 1)
                .read_to_end(&mut bytes)
        })
        .map_err(|error| error.to_string())?;
    Ok(bytes)
}

fn read_again(path: &Path) -> Content {
    // Opening a named pipe would block until something writes to it.
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err("it is no longer a regular file".to_owned());
    }
    read(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_being_written_at_startup_is_read_until_it_is_complete() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text: &str| fs::write(&file, text).unwrap();
        write("a\n");
        let mut versions = ["", "a\nb\n"].into_iter();
        let opened = ResourceFile::open_with(file.path(), || {
            write(versions.next().unwrap_or("a\nb\nc\n"));
        });
        let complete = ResourceList::new(["a", "b", "c"]).unwrap();
        assert_eq!(opened.unwrap().0, complete);

        let mut text = String::new();
        let endless = ResourceFile::open_with(file.path(), || {
            text.push('x');
            write(&text);
        });
        assert!(endless.unwrap_err().text.contains("rename"));
    }

    #[test]
    fn a_content_counts_once_and_only_at_its_second_poll() {
        let mut file = ResourceFile {
            path: PathBuf::new(),
            content: Ok(b"a\nb".to_vec()),
            is_handled: true,
        };
        let polls = ["a\nb", "", "a", "a\nb\nc", "a\nb\nc", "a\nb\nc"];
        let settled = polls.map(|content| file.has_settled(Ok(content.into())));
        assert_eq!(settled, [false, false, false, false, true, false]);
    }
}
