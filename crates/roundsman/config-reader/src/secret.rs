//! Secrets and their sources.
//!
//! A definition refers to a secret by variable or file name, and [`resolve`] reads it on the node
//! that runs the probe. Errors name the variable or file, never its content.

mod in_use;
mod redactor;

use std::io::{self, Read};
use std::{fmt, fs};

use model::SecretSource;
use thiserror::Error;

use crate::Diagnostic;
use crate::expand::{ExpandError, expand};
use crate::files::read_with_timeout;

pub use in_use::{SecretFiles, has_read};
pub use redactor::{ENVIRONMENT, Redactor, is_public_header};

/// The maximum size of a secret file in bytes.
pub(crate) const SECRET_FILE_MAX: u64 = 64 << 10;

/// Text whose `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Box<str>);

impl Secret {
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// The secret text. It must not be logged or displayed.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Why a secret is unavailable on this node.
#[derive(Debug, Error)]
pub enum SecretError {
    #[error(transparent)]
    Expand(#[from] ExpandError),
    #[error("cannot read file '{path}': {error}")]
    Unreadable { path: String, error: io::Error },
    /// Its file is a directory, a pipe or a device.
    #[error("'{0}' is not a regular file")]
    NotAFile(String),
    /// Its file is longer than `SECRET_FILE_MAX`.
    #[error("file '{0}' is larger than 64 KiB; check the path")]
    TooLong(String),
    /// Its file is not UTF-8.
    #[error("file '{0}' is not UTF-8 text")]
    NotText(String),
    #[error("file '{0}' is empty")]
    Empty(String),
}

/// Expands a secret's text, or reads its file and strips the final line break.
///
/// Relative paths are resolved against the working directory.
pub fn resolve(
    source: &SecretSource,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Secret, SecretError> {
    match source {
        SecretSource::Text(text) => Ok(Secret(expand(text, env)?.into())),
        SecretSource::File(path) => read_file(&expand(path, env)?),
    }
}

/// The secret in the file at `path`, which is already expanded.
pub fn read_file(path: &str) -> Result<Secret, SecretError> {
    let bytes = read_bounded(path, SECRET_FILE_MAX)?;
    let text =
        crate::encoding::decode(&bytes).map_err(|_| SecretError::NotText(path.to_owned()))?;
    let text = without_blank_lines(&text);
    if text.is_empty() {
        return Err(SecretError::Empty(path.to_owned()));
    }
    has_read(path);
    Ok(Secret::new(text))
}

/// Removes blank lines and line breaks at both ends. Spaces may be part of a password, so they stay.
fn without_blank_lines(text: &str) -> &str {
    let start = text.len() - text.trim_start().len();
    let text = &text[text[..start].rfind('\n').map_or(0, |at| at + 1)..];
    let end = text.trim_end().len();
    &text[..text[end..]
        .find(['\r', '\n'])
        .map_or(text.len(), |at| end + at)]
}

/// The content of the regular file at `path`, at most `limit` bytes.
pub fn read_bounded(path: &str, limit: u64) -> Result<Vec<u8>, SecretError> {
    let unreadable = |error| SecretError::Unreadable {
        path: path.to_owned(),
        error,
    };
    read_with_timeout(path, move |path| read_now(path, limit)).map_err(unreadable)?
}

fn read_now(path: &str, limit: u64) -> Result<Vec<u8>, SecretError> {
    let unreadable = |error| SecretError::Unreadable {
        path: path.to_owned(),
        error,
    };
    // Opening a pipe would block until it has a writer.
    if !fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err(SecretError::NotAFile(path.to_owned()));
    }
    let mut bytes = Vec::new();
    let file = fs::File::open(path).map_err(unreadable)?;
    let read = file.take(limit + 1).read_to_end(&mut bytes);
    if read.map_err(unreadable)? as u64 > limit {
        return Err(SecretError::TooLong(path.to_owned()));
    }
    Ok(bytes)
}

impl From<SecretError> for Diagnostic {
    fn from(error: SecretError) -> Self {
        match error {
            SecretError::Expand(error) => error.into(),
            other => other.to_string().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_file(content: &[u8]) -> Result<Secret, SecretError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        fs::write(&path, content).unwrap();
        let source = SecretSource::File(path.to_str().unwrap().into());
        resolve(&source, &|_| None)
    }

    #[test]
    fn debug_output_is_redacted() {
        let secret = Secret::new("hunter2");
        assert_eq!(format!("{secret:?} {:?}", Some(&secret)), "*** Some(***)");
        assert_eq!(secret.expose(), "hunter2");
    }

    #[test]
    fn text_is_expanded() {
        let env = |name: &str| (name == "TOKEN").then(|| "t0k".to_owned());
        let source = SecretSource::Text("${TOKEN}!".into());
        assert_eq!(resolve(&source, &env).unwrap().expose(), "t0k!");
        let error = resolve(&source, &|_| None).unwrap_err();
        assert!(error.to_string().contains("TOKEN is not set"), "{error}");
    }

    #[test]
    fn a_trailing_line_break_is_stripped() {
        assert_eq!(of_file(b"a b").unwrap().expose(), "a b");
        assert_eq!(of_file(b"ab\n").unwrap().expose(), "ab");
        assert_eq!(of_file(b"ab\r\n").unwrap().expose(), "ab");
    }

    #[test]
    fn invalid_secret_files_are_rejected() {
        assert!(matches!(of_file(b""), Err(SecretError::Empty(_))));
        assert!(matches!(of_file(b"\xff"), Err(SecretError::NotText(_))));
        assert_eq!(of_file(b"\xff\xfea\0\r\0\n\0").unwrap().expose(), "a");
        let long = vec![b'a'; 64 * 1024 + 1];
        assert!(matches!(of_file(&long), Err(SecretError::TooLong(_))));
        assert!(of_file(&long[1..]).is_ok());
        let folder = SecretSource::File("/".into());
        let refused = resolve(&folder, &|_| None);
        assert!(matches!(refused, Err(SecretError::NotAFile(_))));
        let nowhere = SecretSource::File("/no/such/file".into());
        let refused = resolve(&nowhere, &|_| None);
        assert!(matches!(refused, Err(SecretError::Unreadable { .. })));
    }

    #[test]
    fn blank_lines_and_a_byte_order_mark_are_no_part_of_a_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["a b ", "\u{feff}a b \r\n", "\n \r\na b \n\n \n"] {
            fs::write(&file, text).unwrap();
            let secret = read_file(file.path().to_str().unwrap()).unwrap();
            assert_eq!(secret.expose(), "a b ", "{text:?}");
        }
    }
}
