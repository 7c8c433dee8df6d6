//! Combines the results of `dist` from several architectures into one GitHub release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::{PRODUCTS, Version, files, put, remove, verify_checksums, write, write_checksums};
use crate::process::{root, run};

/// Options of `cargo xtask publish`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The release's tag, which is `v` followed by the version
    tag: String,
    /// The `target/dist` of each architecture
    #[arg(required = true)]
    builds: Vec<PathBuf>,
    /// Only write the files and the notes to target/publish
    #[arg(long)]
    dry_run: bool,
}

/// Verifies the builds, and uploads them with `gh`.
pub(crate) fn publish(options: &Options) -> Result<()> {
    let (tag, number) = (&options.tag, Version::current()?.number);
    ensure!(
        *tag == format!("v{number}"),
        "the tag is {tag}, but Cargo.toml has the version {number}; change one of them"
    );

    let folder = root().join("target/publish");
    let (assets, text) = (folder.join("assets"), folder.join("notes.md"));
    remove(&folder)?;
    write(&text, notes(&number)?)?;
    for build in &options.builds {
        collect(build, &number, &assets).with_context(|| build.display().to_string())?;
    }
    write_checksums(&assets)?;

    if options.dry_run {
        println!("the release is in {}", folder.display());
        return Ok(());
    }

    let mut gh = Command::new("gh");
    gh.args(["release", "create", tag, "--verify-tag", "--title", &number]);
    run(gh
        .arg("--notes-file")
        .arg(text)
        .args(files(&assets)?)
        .current_dir(root()))
}

/// The changelog's section for a version.
fn notes(number: &str) -> Result<String> {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md"))?;
    let mut sections = changelog
        .split("\n## ")
        .filter_map(|it| it.split_once('\n'));
    let section = sections.find(|(title, _)| title.split(' ').next() == Some(number));
    let (_, text) =
        section.with_context(|| format!("CHANGELOG.md needs a section '## {number}'"))?;
    Ok(text.trim_start().to_owned())
}

/// Copies one build's packages under names that no other architecture has. All have the same chart.
fn collect(build: &Path, number: &str, assets: &Path) -> Result<()> {
    verify_checksums(build)?;
    let sums = fs::read_to_string(build.join("SHA256SUMS"))?;
    // `dist` skips a package whose tools are missing, but a release must be complete.
    let copy = |start: &str, end: &str| {
        let mut names = sums.split_whitespace();
        let middle = names.find_map(|name| name.strip_prefix(start)?.strip_suffix(end));
        let middle = middle.with_context(|| {
            format!("{start}*{end} is missing; see the output of `cargo xtask dist`")
        })?;
        let name = format!("{start}{middle}{end}");
        put(&build.join(&name), &assets.join(&name), 0o644).map(|()| middle)
    };
    for name in PRODUCTS.map(|product| product.name) {
        let architecture = copy(&format!("{name}-{number}-linux-"), ".tar.gz")?;
        copy(&format!("{name}_{number}+"), ".deb")?;
        let image = assets.join(format!("{name}-container-{architecture}.tar"));
        put(&build.join(format!("{name}-container.tar")), &image, 0o644)?;
    }
    copy(&format!("rebalanser-{number}-"), ".whl")?;
    copy(&format!("roundsman-{number}"), ".tgz").map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(architecture: &str) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let names = "P P-1.0-linux-A.tar.gz P_1.0+git1_A.deb P-container.tar rebalanser-1.0-A.whl roundsman-1.0.tgz";
        for product in PRODUCTS {
            for name in names
                .replace('P', product.name)
                .replace('A', architecture)
                .split(' ')
            {
                write(&folder.path().join(name), architecture).unwrap();
            }
        }
        write_checksums(folder.path()).unwrap();
        folder
    }

    #[test]
    fn a_release_keeps_the_packages_of_every_architecture() {
        let assets = tempfile::tempdir().unwrap();
        for architecture in ["x86_64", "aarch64"] {
            collect(build(architecture).path(), "1.0", assets.path()).unwrap();
        }
        assert_eq!(files(assets.path()).unwrap().len(), 2 * 7 + 1);
        let image = assets.path().join("roundsman-container-x86_64.tar");
        assert_eq!(fs::read(image).unwrap(), b"x86_64");
    }

    #[test]
    fn an_outdated_damaged_or_incomplete_build_is_refused() {
        let (build, assets) = (build("x"), tempfile::tempdir().unwrap());
        let error = |number| {
            collect(build.path(), number, assets.path())
                .unwrap_err()
                .to_string()
        };
        assert!(error("2.0").contains("roundsman-2.0-linux-*.tar.gz is missing"));
        let wheel = build.path().join("rebalanser-1.0-x.whl");
        write(&wheel, "damaged").unwrap();
        assert!(error("1.0").contains("sha256sum"));
        fs::remove_file(wheel).unwrap();
        fs::remove_file(build.path().join("SHA256SUMS")).unwrap();
        write_checksums(build.path()).unwrap();
        assert!(error("1.0").contains(".whl is missing"));
    }

    #[test]
    fn the_chart_the_wheel_and_the_changelog_have_the_version_of_the_crates() {
        let number = env!("CARGO_PKG_VERSION");
        let chart = "packaging/helm/roundsman/Chart.yaml";
        for (file, line) in [
            (chart, format!("version: {number}")),
            (chart, format!("appVersion: \"{number}\"")),
            ("python/pyproject.toml", format!("version = \"{number}\"")),
        ] {
            let text = fs::read_to_string(root().join(file)).unwrap();
            assert!(text.lines().any(|it| it == line), "{file} lacks {line}");
        }
        assert!(notes(number).unwrap().contains("### Required actions"));
    }
}
