//! Builds a Debian package with its control files and maintainer scripts.
//!
//! `cargo-deb` is not used: CI would have to build it, and this module would still have to generate
//! the manual, the completions and the changelog.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{Product, Version, files, put, put_all, remove, write};
use crate::process::{read, run, works};

/// Debian requires an address, and the project has none.
const MAINTAINER: &str = "The roundsman authors <root@localhost>";

/// Packs `program` with its packaging files into `dist`. Returns the package, unless it is skipped.
pub(super) fn pack(
    product: &Product,
    program: &Path,
    notices: &str,
    version: &Version,
    dist: &Path,
) -> Result<Option<PathBuf>> {
    if !works(Command::new("dpkg-deb").arg("--version")) {
        println!("skipping the Debian package: dpkg-deb is not installed (apt-get install dpkg)");
        return Ok(None);
    }

    let tree = dist.join("debian");
    fill(&tree, product, program, version)?;
    write(&tree.join(product.notices_path()), notices)?;
    describe(&tree, product, version)?;

    let architecture = architecture()?;
    let name = format!("{}_{}_{architecture}.deb", product.name, number(version));
    let mut build = Command::new("dpkg-deb");
    build.args(["--root-owner-group", "-Zxz", "--build"]);
    // Makes the package reproducible.
    build.env("SOURCE_DATE_EPOCH", version.committed.to_string());
    let package = dist.join(name);
    run(build.arg(&tree).arg(&package))?;

    remove(&tree)?;
    Ok(Some(package))
}

/// Includes the commit time, so that dpkg treats later commits of one version as upgrades.
fn number(version: &Version) -> String {
    format!("{}+git{}", version.number, version.committed)
}

fn architecture() -> Result<String> {
    let output = read(Command::new("dpkg").arg("--print-architecture"))?;
    Ok(output.trim().to_owned())
}

fn fill(tree: &Path, product: &Product, program: &Path, version: &Version) -> Result<()> {
    put(program, &tree.join("usr/bin").join(product.name), 0o755)?;
    put_all(product, product.files, tree)?;
    let compress = |file: &Path| run(Command::new("gzip").arg("-9n").arg(file));
    for &(arguments, path) in product.generated {
        let text = read(Command::new(program).args(arguments))?;
        write(&tree.join(path), text)?;
        if path.starts_with("usr/share/man/") {
            compress(&tree.join(path))?;
        }
    }
    let changelog = tree.join(format!("usr/share/doc/{}/changelog", product.name));
    write(&changelog, changes(product, version)?)?;
    compress(&changelog)
}

/// A Debian changelog with one entry, which refers to the project's changelog.
fn changes(product: &Product, version: &Version) -> Result<String> {
    let at = format!("@{}", version.committed);
    let date = read(Command::new("date").args(["-R", "-u", "-d", &at]))?;
    let (name, number) = (product.name, number(version));
    Ok(format!(
        "{name} ({number}) unstable; urgency=medium\n\n  * See CHANGELOG.md in the sources.\n\n -- {MAINTAINER}  {}\n",
        date.trim()
    ))
}

/// Writes the control files.
fn describe(tree: &Path, product: &Product, version: &Version) -> Result<()> {
    let control = tree.join("DEBIAN");
    let size = read(
        Command::new("du")
            .args(["-ks", "--exclude=DEBIAN"])
            .arg(tree),
    )?;
    let size = size
        .split_whitespace()
        .next()
        .context("du printed no size")?;

    let template = fs::read_to_string(product.source("debian/control"))?;
    let text = template
        .replace("@VERSION@", &number(version))
        .replace("@ARCHITECTURE@", &architecture()?)
        .replace("@MAINTAINER@", MAINTAINER)
        .replace("@SIZE@", size);

    let sums = "find . -type f ! -path './DEBIAN/*' -printf '%P\\0' | sort -z | xargs -0 md5sum";
    let sums = read(Command::new("sh").args(["-c", sums]).current_dir(tree))?;
    write(&control.join("control"), text)?;
    write(&control.join("md5sums"), sums)?;

    // dpkg keeps the operator's changes to these files through an upgrade and a removal.
    let conffiles = "find etc -type f -printf '/%p\\n' | sort";
    let conffiles = read(Command::new("sh").args(["-c", conffiles]).current_dir(tree))?;
    write(&control.join("conffiles"), conffiles)?;

    for script in ["preinst", "postinst", "prerm", "postrm"] {
        let from = product.source("debian").join(script);
        if from.exists() {
            put(&from, &control.join(script), 0o755)?;
        }
    }
    debug_assert!(!files(&control)?.is_empty());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::{REBALANSER, ROUNDSMAN};

    /// Runs dpkg with `machine` as its root, which the maintainer scripts receive in `DPKG_ROOT`.
    fn dpkg(machine: &Path, arguments: &[&str]) {
        let mut command = Command::new("dpkg");
        command.arg(format!("--root={}", machine.display()));
        command.arg(format!("--log={}", machine.join("log").display()));
        command.args(["--force-script-chrootless", "--force-not-root"]);
        command.args(["--force-depends", "--force-confold"]);
        let output = command.args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }

    /// Packages a fake program that echoes its arguments, with the commit time `committed`.
    fn package(product: &Product, place: &Path, committed: u64) -> String {
        let program = place.join("program");
        write(&program, "#!/bin/sh\necho \"$@\"\n").unwrap();
        put(&program, &place.join("roundsman"), 0o755).unwrap();
        let version = Version {
            number: "1.2.3".to_owned(),
            committed,
        };
        pack(product, &place.join("roundsman"), "", &version, place).unwrap();
        let (name, architecture) = (product.name, architecture().unwrap());
        let name = format!("{name}_1.2.3+git{committed}_{architecture}.deb");
        place.join(name).display().to_string()
    }

    fn empty_machine(place: &Path) -> PathBuf {
        let machine = place.join("machine");
        write(&machine.join("var/lib/dpkg/status"), "").unwrap();
        fs::create_dir_all(machine.join("var/lib/dpkg/info")).unwrap();
        fs::create_dir_all(machine.join("var/lib/dpkg/updates")).unwrap();
        machine
    }

    #[test]
    fn the_rebalanser_package_protects_passwords_and_keeps_the_log_until_a_purge() {
        use std::os::unix::fs::PermissionsExt;
        if !works(Command::new("dpkg-deb").arg("--version")) {
            return testkit::skip("needs dpkg-deb");
        }
        let place = tempfile::tempdir().unwrap();
        let machine = empty_machine(place.path());
        let install = |at| {
            dpkg(
                &machine,
                &["--install", &package(&REBALANSER, place.path(), at)],
            )
        };
        install(1_000);
        for unit in ["rebalanser-log.service", "rebalanser@.service"] {
            assert!(machine.join("lib/systemd/system").join(unit).is_file());
        }
        let groups = machine.join("etc/rebalanser/groups");
        assert_eq!(groups.metadata().unwrap().permissions().mode() & 0o077, 0);
        let config = machine.join("etc/rebalanser/log.env");
        let data = machine.join("var/lib/rebalanser-log/data");
        let group = groups.join("orders.env");
        for file in [&config, &data, &group] {
            write(file, "edited").unwrap();
        }
        install(2_000);
        dpkg(&machine, &["--remove", "rebalanser"]);
        assert!(!machine.join("usr/bin/rebalanser").exists());
        for file in [&config, &data, &group] {
            assert_eq!(fs::read(file).unwrap(), b"edited");
        }
        dpkg(&machine, &["--purge", "rebalanser"]);
        assert!(!config.exists() && !data.exists() && group.exists());
    }

    #[test]
    fn config_and_data_survive_upgrade_and_removal_but_not_purge() {
        if !works(Command::new("dpkg-deb").arg("--version")) {
            return testkit::skip("needs dpkg-deb");
        }
        let place = tempfile::tempdir().unwrap();
        let machine = empty_machine(place.path());
        dpkg(
            &machine,
            &["--install", &package(&ROUNDSMAN, place.path(), 1_000)],
        );
        let config = machine.join("etc/roundsman/roundsman.yaml");
        let token = machine.join("etc/roundsman/token");
        let state = machine.join("var/lib/roundsman/store.redb");
        let secret = fs::read(&token).unwrap();
        assert!(secret.len() > 30);
        write(&config, "targets: []\n").unwrap();
        write(&state, "statuses").unwrap();
        dpkg(
            &machine,
            &["--install", &package(&ROUNDSMAN, place.path(), 2_000)],
        );
        dpkg(&machine, &["--remove", "roundsman"]);
        assert!(!machine.join("usr/bin/roundsman").exists());
        assert_eq!(fs::read(&config).unwrap(), b"targets: []\n");
        assert_eq!(fs::read(&token).unwrap(), secret);
        assert!(state.exists());
        let backup = machine.join("var/backups/roundsman/1.2.3+git1000.backup");
        assert!(
            fs::read(&backup)
                .unwrap()
                .starts_with(b"backup - --data-dir")
        );
        dpkg(&machine, &["--purge", "roundsman"]);
        for gone in ["etc/roundsman", "var/lib/roundsman"] {
            assert!(!machine.join(gone).exists(), "{gone}");
        }
        assert!(backup.exists());
    }

    /// A machine with data, whose `roundsman` and `systemctl` log their arguments. A backup fails if the variable
    /// `FAILS` is not empty.
    fn machine_with_node(is_running: bool) -> tempfile::TempDir {
        let machine = tempfile::tempdir().unwrap();
        let root = machine.path();
        let program = r#"echo backup >> "$DPKG_ROOT/calls"
            [ -z "$FAILS" ] || { echo torn; exit 1; }
            echo whole"#;
        let systemctl = format!(
            r#"[ "$2" = is-active ] && exec {is_running}; echo "$1" >> "$DPKG_ROOT/calls""#
        );
        for (name, script) in [("roundsman", program), ("systemctl", &systemctl)] {
            write(&root.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
            put(&root.join(name), &root.join("usr/bin").join(name), 0o755).unwrap();
        }
        write(&root.join("var/lib/roundsman/store.redb"), "statuses").unwrap();
        fs::create_dir_all(root.join("run/systemd/system")).unwrap();
        machine
    }

    fn preinst(root: &Path, action: &str, variable: (&str, &str)) -> std::process::Output {
        let mut command = Command::new("sh");
        command.arg(ROUNDSMAN.source("debian/preinst"));
        command.args([action, "0.5.0", "0.6.0"]);
        command.env("PATH", format!("{}/usr/bin:/usr/bin:/bin", root.display()));
        command.env("DPKG_ROOT", root).envs([variable]);
        command.output().unwrap()
    }

    #[test]
    fn an_upgrade_takes_a_private_backup_or_stops() {
        use std::os::unix::fs::PermissionsExt;
        for (is_running, fails, calls, content) in [
            (true, "", "stop backup start", Some("whole\n")),
            (false, "", "backup", Some("whole\n")),
            (true, "yes", "stop backup start", None),
            (false, "yes", "backup", None),
        ] {
            let machine = machine_with_node(is_running);
            let root = machine.path();
            let output = preinst(root, "upgrade", ("FAILS", fails));

            let called = fs::read_to_string(root.join("calls")).unwrap();
            assert_eq!(called.trim().replace('\n', " "), calls);
            let folder = root.join("var/backups/roundsman");
            let backup = folder.join("0.5.0.backup");
            assert_eq!(fs::read_to_string(&backup).ok().as_deref(), content);
            assert_eq!(output.status.success(), content.is_some(), "{output:?}");
            if content.is_some() {
                assert_eq!(backup.metadata().unwrap().permissions().mode() & 0o077, 0);
                assert!(String::from_utf8_lossy(&output.stdout).contains(backup.to_str().unwrap()));
            } else {
                assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
                assert!(
                    String::from_utf8_lossy(&output.stderr).contains("ROUNDSMAN_SKIP_BACKUP=1")
                );
                assert!(
                    preinst(root, "upgrade", ("ROUNDSMAN_SKIP_BACKUP", "1"))
                        .status
                        .success()
                );
            }
        }
    }

    #[test]
    fn the_data_that_a_removed_package_has_left_is_archived_before_an_installation() {
        let machine = machine_with_node(false);
        let root = machine.path();
        fs::remove_file(root.join("usr/bin/roundsman")).unwrap();
        assert!(preinst(root, "install", ("FAILS", "")).status.success());
        let archive = fs::read(root.join("var/backups/roundsman/0.5.0.tar")).unwrap();
        assert!(String::from_utf8_lossy(&archive).contains("statuses"));
    }
}
