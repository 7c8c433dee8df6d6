//! Runs the binary under test and other programs.

use std::path::PathBuf;
use std::process::Command;

use testkit::fixtures::TempFile;

/// The exit status and output of a program.
#[derive(Debug)]
pub(crate) struct Exit {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Exit {
    /// Asserts that the program succeeded, and returns its standard output.
    #[track_caller]
    pub(crate) fn success(self) -> String {
        assert_eq!(self.code, 0, "{}{}", self.out, self.err);
        self.out
    }

    /// Asserts the exit status, and that standard error contains `error`.
    #[track_caller]
    pub(crate) fn assert_error(&self, code: i32, error: &str) {
        assert!(
            self.code == code && self.err.contains(error),
            "expected status {code} and {error:?}: {self:?}"
        );
    }

    /// Standard output, followed by standard error.
    pub(crate) fn text(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    /// Standard output as one JSON document.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

pub(crate) fn run(command: &mut Command) -> Exit {
    let output = command.output().expect("the program starts");
    Exit {
        code: output.status.code().expect("no signal ended it"),
        out: String::from_utf8(output.stdout).expect("UTF-8"),
        err: String::from_utf8(output.stderr).expect("UTF-8"),
    }
}

/// Runs the binary without the current user's settings.
pub(crate) fn roundsman(arguments: &[&str]) -> Exit {
    roundsman_with(arguments, &[])
}

/// The same with environment variables.
pub(crate) fn roundsman_with(arguments: &[&str], variables: &[(&str, &str)]) -> Exit {
    run(Command::new(testkit::roundsman!())
        .args(arguments)
        .env_remove("ROUNDSMAN_API")
        .env_remove("ROUNDSMAN_TOKEN")
        .env_remove("COLUMNS")
        .envs(variables.iter().copied()))
}

pub(crate) fn key_file() -> TempFile {
    TempFile::new(roundsman(&["keygen"]).success())
}

/// The binary of a released commit, which is built on first use.
pub(crate) fn released(commit: &str) -> PathBuf {
    let cache = env!("CARGO_TARGET_TMPDIR");
    testkit::released(cache, commit, "roundsman", "roundsman")
}
