//! Builds the manual with mdBook, and checks the links in the result.
//!
//! roundsman and rebalanser have a book each. The rendered paths mirror docs/, so relative links
//! between the two work. mdBook reads a copy of the pages, whose links [`links`] has adapted.

mod links;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process::{root, run, run_and_read};
use crate::tools;

/// The conda-forge packages. Keep their versions equal to those in the workflows.
const MDBOOK: &str = "mdbook=0.5.2";
const LYCHEE: &str = "lychee=0.23.0";

const MDBOOK_MISSING: &str =
    "mdbook is missing; install micromamba, or run `cargo install --locked mdbook@0.5.2`";
const LYCHEE_MISSING: &str =
    "lychee is missing; install micromamba, or run `cargo install --locked lychee@0.23.0`";

/// mdBook's settings, and the style sheet and the script that they name.
const SETTINGS: &str = "xtask/book";
const STAGED: &str = "target/tmp/book";
const RENDERED: &str = "target/book";

struct Book {
    title: &'static str,
    /// The folder with its `SUMMARY.md`, below docs/.
    folder: &'static str,
}

/// The outer book is first, because mdBook empties the folder that it writes to.
const BOOKS: [Book; 2] = [
    Book {
        title: "roundsman",
        folder: "",
    },
    Book {
        title: "rebalanser",
        folder: "rebalanser",
    },
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// URL under which the repository's files can be viewed. Without it, links to files outside the
    /// manual become plain text
    #[arg(long, value_name = "URL")]
    source_url: Option<String>,
}

pub(crate) fn build(options: &Options) -> Result<()> {
    let mdbook = tools::from_conda(MDBOOK).context(MDBOOK_MISSING)?;
    render(&mdbook, options.source_url.as_deref())?;

    println!(
        "open {}",
        root().join(RENDERED).join("index.html").display()
    );
    Ok(())
}

/// Builds both books, and checks their links and fragments. With `strict`, a missing tool is a failure.
pub(crate) fn check(strict: bool) -> Result<()> {
    let Some(mdbook) = tools::from_conda(MDBOOK) else {
        return skip(MDBOOK_MISSING, strict);
    };
    render(&mdbook, None)?;

    let Some(lychee) = tools::from_conda(LYCHEE) else {
        return skip(LYCHEE_MISSING, strict);
    };
    run(Command::new(lychee)
        .args(["--offline", "--include-fragments", "--no-progress"])
        // For a folder, lychee would skip the files that Git ignores, which are all of these.
        .arg(format!("{RENDERED}/**/*.html"))
        .current_dir(root()))
}

fn skip(reason: &str, strict: bool) -> Result<()> {
    ensure!(!strict, "{reason}");
    eprintln!("skipped: {reason}");
    Ok(())
}

fn render(mdbook: &Path, source_url: Option<&str>) -> Result<()> {
    stage(source_url)?;

    for book in BOOKS {
        let mut command = Command::new(mdbook);
        command
            .arg("build")
            .arg(root().join(STAGED))
            .arg("--dest-dir")
            .arg(root().join(RENDERED).join(book.folder))
            .env("MDBOOK_BOOK__TITLE", book.title)
            .env("MDBOOK_BOOK__SRC", Path::new("docs").join(book.folder))
            .env("MDBOOK_LOG", "warn");

        // mdBook succeeds despite warnings, such as that about an unclosed HTML tag.
        let (has_succeeded, warnings) = run_and_read(&mut command)?;
        ensure!(
            has_succeeded && warnings.is_empty(),
            "mdbook reported problems in the book of {}; correct the pages named above in docs/",
            book.title
        );
    }
    Ok(())
}

/// Replaces the staged copy of the settings and the pages.
fn stage(source_url: Option<&str>) -> Result<()> {
    let staged = root().join(STAGED);
    if staged.exists() {
        fs::remove_dir_all(&staged).with_context(|| format!("cannot remove {STAGED}"))?;
    }

    for file in files_in(Path::new(SETTINGS))? {
        write(&staged.join(file.strip_prefix(SETTINGS)?), &read(&file)?)?;
    }

    let mut sources = files_in(Path::new("docs"))?;
    sources.push(links::CHANGELOG.into());
    for source in sources {
        let mut content = read(&source)?;
        if source.extension().is_some_and(|kind| kind == "md") {
            let markdown = String::from_utf8_lossy(&content);
            content = links::adapt(&source, &markdown, source_url).into_bytes();
        }

        let path = links::path_in_book(&source).expect("only the manual's files are staged");
        write(&staged.join("docs").join(path), &content)?;
    }
    Ok(())
}

/// The files in `folder` at every depth. All paths are relative to the repository.
fn files_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(root().join(folder))
        .with_context(|| format!("cannot list {}", folder.display()))?;

    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            files.extend(files_in(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(root().join(path)).with_context(|| format!("cannot read {}", path.display()))
}

fn write(path: &Path, content: &[u8]) -> Result<()> {
    let folder = path.parent().expect("a file is in a folder");
    fs::create_dir_all(folder)
        .and_then(|()| fs::write(path, content))
        .with_context(|| format!("cannot write {}", path.display()))
}
