//! The packaging settings of each program.

use std::path::PathBuf;

use super::notices;
use crate::process::root;

/// A program, and the files that are packed with it.
#[derive(Debug)]
pub(super) struct Product {
    /// The name of the program, of its Debian package and of its image.
    pub(super) name: &'static str,
    /// The Cargo package that builds it.
    pub(super) package: &'static str,
    /// The directory of its units and configuration, with `debian/` and `container/` in it.
    packaging: &'static str,
    /// Files of the Debian package: the source in `packaging`, and the directory it is installed in.
    pub(super) files: &'static [(&'static str, &'static str)],
    /// Files of the Debian package that the program prints: its arguments, and the installed path.
    pub(super) generated: &'static [(&'static [&'static str], &'static str)],
    /// Files of the archive besides the program, the manual and the licences, like `files`.
    pub(super) archive_files: &'static [(&'static str, &'static str)],
    /// Files of the image besides the program, like `files`.
    pub(super) image_files: &'static [(&'static str, &'static str)],
    /// The directory in `dist` from which the image can be built.
    pub(super) image_context: &'static str,
}

impl Product {
    pub(super) fn source(&self, file: &str) -> PathBuf {
        root().join(self.packaging).join(file)
    }

    /// Where its Debian package and its image have the third-party notices.
    pub(super) fn notices_path(&self) -> String {
        format!("usr/share/doc/{}/{}", self.name, notices::FILE)
    }
}

const UNITS: &str = "lib/systemd/system";
const ROUNDSMAN_DOCS: &str = "usr/share/doc/roundsman";

pub(super) const ROUNDSMAN: Product = Product {
    name: "roundsman",
    package: "roundsman",
    packaging: "packaging",
    files: &[
        ("roundsman.yaml", "etc/roundsman"),
        ("roundsman.service", UNITS),
        (
            "../examples/quickstart.yaml",
            "usr/share/roundsman/examples",
        ),
        ("../examples/cluster.yaml", "usr/share/roundsman/examples"),
        ("debian/copyright", ROUNDSMAN_DOCS),
    ],
    generated: &[
        (&["man"], "usr/share/man/man1/roundsman.1"),
        (
            &["completions", "bash"],
            "usr/share/bash-completion/completions/roundsman",
        ),
        (
            &["completions", "zsh"],
            "usr/share/zsh/vendor-completions/_roundsman",
        ),
        (
            &["completions", "fish"],
            "usr/share/fish/vendor_completions.d/roundsman.fish",
        ),
    ],
    archive_files: &[
        ("../README.md", ""),
        ("debian/copyright", ""),
        ("roundsman.service", ""),
        ("../examples/quickstart.yaml", "examples"),
        ("../examples/cluster.yaml", "examples"),
    ],
    image_files: &[
        ("container/roundsman.yaml", "etc/roundsman"),
        ("../LICENSE-APACHE", ROUNDSMAN_DOCS),
        ("../LICENSE-MIT", ROUNDSMAN_DOCS),
    ],
    image_context: "container",
};

const REBALANSER_DOCS: &str = "usr/share/doc/rebalanser";

pub(super) const REBALANSER: Product = Product {
    name: "rebalanser",
    package: "rebalanser-cli",
    packaging: "packaging/rebalanser",
    files: &[
        ("log.env", "etc/rebalanser"),
        ("group.env.example", "etc/rebalanser"),
        ("rebalanser-log.service", UNITS),
        ("rebalanser@.service", UNITS),
        ("debian/copyright", REBALANSER_DOCS),
        ("../../docs/rebalanser/install.md", REBALANSER_DOCS),
    ],
    generated: &[],
    archive_files: &[
        ("../../crates/rebalanser/rebalanser-cli/README.md", ""),
        ("debian/copyright", ""),
    ],
    image_files: &[
        ("../../LICENSE-APACHE", REBALANSER_DOCS),
        ("../../LICENSE-MIT", REBALANSER_DOCS),
    ],
    image_context: "rebalanser-container",
};
