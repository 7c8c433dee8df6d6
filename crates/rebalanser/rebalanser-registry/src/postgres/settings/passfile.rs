//! libpq's password file, whose lines are `HOST:PORT:DATABASE:USER:PASSWORD`.

use std::path::PathBuf;
use std::sync::Once;
use std::{fs, io};

use super::parameters::Parameters;
use super::{is_socket, log_ignored};

pub(super) struct Passfile {
    path: PathBuf,
    is_default: bool,
    warning: Once,
}

impl Passfile {
    pub(super) fn new(given: &Parameters) -> Option<Self> {
        let named = given.get("passfile").map(PathBuf::from);
        Some(Self {
            is_default: named.is_none(),
            path: named.or_else(|| Some(given.home.as_ref()?.join(".pgpass")))?,
            warning: Once::new(),
        })
    }

    /// Reads the file each time, so that a new password needs no restart.
    pub(super) fn password(&self, wanted: [&str; 4]) -> Option<String> {
        let text = self.read().inspect_err(|error| {
            if !self.is_default || self.path.exists() {
                let why = format!(
                    "the password file {} is ignored: {error}",
                    self.path.display()
                );
                self.warning.call_once(|| log_ignored(&why));
            }
        });
        let found = text.ok()?.lines().find_map(|line| password(line, wanted));
        found.filter(|password| !password.is_empty())
    }

    fn read(&self) -> io::Result<String> {
        let about = fs::metadata(&self.path)?;
        if !about.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        #[cfg(unix)]
        if std::os::unix::fs::MetadataExt::mode(&about) & 0o077 != 0 {
            return Err(io::Error::other(
                "other users have access to it; restrict its permissions with chmod 600",
            ));
        }
        Ok(String::from_utf8_lossy(&fs::read(&self.path)?).into_owned())
    }
}

/// A comment needs no special case, because no host starts with `#`.
fn password(line: &str, wanted: [&str; 4]) -> Option<String> {
    let mut line = line.trim_start_matches('\u{feff}').trim_end_matches('\r');
    for (at, wanted) in wanted.into_iter().enumerate() {
        let (text, rest) = field(line);
        let is_local = at == 0 && is_socket(wanted) && text == "localhost";
        line = if line.starts_with("*:") || text == wanted || is_local {
            rest?
        } else {
            // libpq also matches an IPv6 address whose colons are not escaped.
            line.strip_prefix(wanted)?.strip_prefix(':')?
        };
    }
    Some(field(line).0)
}

/// The first field without its escapes, and the text after its colon.
fn field(line: &str) -> (String, Option<&str>) {
    let mut text = String::new();
    let mut rest = line.chars();
    loop {
        match rest.next() {
            None => return (text, None),
            Some(':') => return (text, Some(rest.as_str())),
            Some('\\') => text.push(rest.next().unwrap_or('\\')),
            Some(other) => text.push(other),
        }
    }
}
