//! Collects the licences of the third-party code in a static program.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use cargo_metadata::{MetadataCommand, Package};

use super::{FEATURES, PRODUCTS, Product, host, rustc};
use crate::process::{cargo, read, root};

/// The name of the file in every package.
pub(super) const FILE: &str = "THIRD-PARTY-NOTICES.txt";

/// Matches the paths of licence files at any depth, because vendored code has its own.
const LICENCE_PATHS: &str = r".*[/.]((un)?licen[cs]es?|copying|copyright|notice)([-_./].*)?";
/// Source files with such names, and the Perl modules that only build OpenSSL.
const OTHER_PATHS: &str = r".*\.(rs|c|h|py|sh)|.*/perl/.*";

const GLIBC_COPYRIGHT: &str = "/usr/share/doc/libc6/copyright";
const GLIBC_TERMS: &str = "  Licence: LGPL-2.1-or-later
  The GNU C Library is linked statically. To use another or a modified version, install it and
  rebuild the program from its source with `cargo xtask dist --build-only`.
";

/// Returns the contents of [`FILE`], for a program that was built from this checkout on this system.
pub(super) fn generate(product: &Product) -> Result<String> {
    let mut notices = Notices::default();
    for package in linked(product)? {
        if package.source.is_some() {
            notices.add_crate(&package)?;
        } else if package.name.as_str() == "roundsman-web" {
            notices.list += "\nJavaScript libraries of the web UI\n";
            notices.add_folder(&root().join("crates/roundsman/web/src/ui/static/vendor"))?;
        }
    }

    // Packages for one's own use can be built on any system, but the release workflow must fail.
    for result in [notices.add_glibc(), notices.add_standard_library()] {
        if std::env::var_os("CI").is_some() {
            result?;
        } else if let Err(error) = result {
            println!(
                "warning: {FILE} is incomplete ({error:#}); to distribute the packages, build \
                 them on Debian or Ubuntu with rustup"
            );
        }
    }

    let mut whole = format!(
        "{} contains the following third-party software.\n\
         Numbers in brackets refer to the texts after the list.\n{}",
        product.name, notices.list
    );
    for (number, text) in (1..).zip(&notices.texts) {
        writeln!(whole, "\n======== [{number}] ========\n\n{text}")?;
    }
    Ok(whole)
}

/// The crates whose code is in the program.
fn linked(product: &Product) -> Result<Vec<Package>> {
    let mut tree = cargo(&["tree", "--locked", "--prefix=none", "--no-dedupe"]);
    tree.args(["--edges=normal,no-proc-macro", "--features", FEATURES]);
    // The programs are built together, so each also gets the features that the other enables.
    tree.args(PRODUCTS.iter().flat_map(|it| ["--package", it.package]));
    let (trees, top) = (read(&mut tree)?, format!("{} v", product.package));
    let tree = trees.split("\n\n").find(|tree| tree.starts_with(&top));
    let tree = tree.with_context(|| format!("`cargo tree` did not list {}", product.package))?;
    let crates: BTreeSet<_> = tree.lines().flat_map(|it| it.split(" (").next()).collect();

    let mut metadata = cargo(&["metadata", "--locked", "--format-version=1"]);
    metadata.args(["--features", FEATURES, "--filter-platform", &host()?]);
    let mut packages = MetadataCommand::parse(read(&mut metadata)?)?.packages;
    packages.retain(|package| match package.name.as_str() {
        // This is only a build dependency, but the library that it builds is linked.
        "openssl-src" => tree.contains("\nopenssl-sys v"),
        name => crates.contains(format!("{name} v{}", package.version).as_str()),
    });
    packages.sort_by_key(|package| (package.name.to_string(), package.version.clone()));
    Ok(packages)
}

/// A list of components, and the distinct texts that it refers to.
#[derive(Default)]
struct Notices {
    list: String,
    texts: Vec<String>,
}

impl Notices {
    fn add_crate(&mut self, package: &Package) -> Result<()> {
        writeln!(self.list, "\n{} {}", package.name, package.version)?;
        // Some crates have no licence file, which leaves these as their only attribution.
        for (label, values) in [
            ("Licence", package.license.as_slice()),
            ("Authors", package.authors.as_slice()),
            ("Repository", package.repository.as_slice()),
        ] {
            if !values.is_empty() {
                writeln!(self.list, "  {label}: {}", values.join(", "))?;
            }
        }
        if package.name.as_str() == "libsqlite3-sys" {
            self.list += "  Contains SQLite, which is in the public domain.\n";
        }
        self.add_folder(package.manifest_path.with_file_name("").as_std_path())
    }

    fn add_glibc(&mut self) -> Result<()> {
        let format = "--showformat=\n${source:Package} ${source:Version}\n";
        let architecture = read(Command::new("dpkg").arg("--print-architecture"))?;
        let package = format!("libc6-dev:{}", architecture.trim());
        self.list += &read(Command::new("dpkg-query").args(["--show", format, &package]))?;
        self.list += GLIBC_TERMS;
        self.add_text("copyright", &load(GLIBC_COPYRIGHT)?)?;
        self.add_text("LGPL-2.1", &load("/usr/share/common-licenses/LGPL-2.1")?)
    }

    /// The toolchain has these notices only as HTML, with each licence text in a `pre` element.
    fn add_standard_library(&mut self) -> Result<()> {
        let version = read(rustc().arg("--version"))?;
        write!(self.list, "\nRust standard library of {version}")?;
        let docs = Path::new(read(rustc().arg("--print=sysroot"))?.trim()).join("share/doc/rust");
        for name in ["Apache-2.0", "MIT", "BSD-2-Clause", "Unicode-3.0"] {
            self.add_text(name, &load(docs.join(format!("licenses/{name}.txt")))?)?;
        }
        let (html, mut page) = (load(docs.join("COPYRIGHT-library.html"))?, String::new());
        for (tag, text) in html.split('<').filter_map(|it| it.split_once('>')) {
            let unescape =
                |text: String, c| text.replace(&format!("&#{};", c as u8), &format!("{c}"));
            let text = "\"'<>&".chars().fold(text.to_owned(), unescape);
            page += &if tag == "pre" { self.cite(&text) } else { text };
        }
        let lines = page.lines().map(str::trim).filter(|it| !it.is_empty());
        self.add_text("COPYRIGHT-library", &Vec::from_iter(lines).join("\n"))
    }

    fn add_folder(&mut self, folder: &Path) -> Result<()> {
        let mut find = Command::new("find");
        find.args([".", "-regextype", "posix-extended", "-type", "f"]);
        find.args(["-iregex", LICENCE_PATHS, "!", "-regex", OTHER_PATHS]);
        let found = read(find.args(["-printf", "%P\n"]).current_dir(folder))?;
        for file in BTreeSet::from_iter(found.lines()) {
            self.add_text(file, &load(folder.join(file))?)?;
        }
        Ok(())
    }

    fn add_text(&mut self, name: &str, text: &str) -> Result<()> {
        let reference = self.cite(text);
        Ok(writeln!(self.list, "  {name}: {reference}")?)
    }

    /// Returns the reference to `text`. Copies of a licence often differ only in white space.
    fn cite(&mut self, text: &str) -> String {
        let is_same = |it: &String| it.split_whitespace().eq(text.split_whitespace());
        let index = self.texts.iter().position(is_same).unwrap_or_else(|| {
            self.texts.push(text.trim_end().replace('\r', ""));
            self.texts.len() - 1
        });
        format!("[{}]", index + 1)
    }
}

fn load(file: impl AsRef<Path>) -> Result<String> {
    let file = file.as_ref();
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows the reference to one file of a component.
    fn text<'a>(notices: &'a str, component: &str, file: &str) -> &'a str {
        let mut entries = notices.split("\n\n");
        let entry = entries.find(|it| it.starts_with(&format!("{component} ")));
        let (_, rest) = entry
            .expect(component)
            .split_once(&format!(" {file}: "))
            .expect(file);
        let reference = rest.lines().next().unwrap();
        let mut texts = notices.split("\n======== ");
        texts.find(|it| it.starts_with(reference)).unwrap()
    }

    #[test]
    fn each_program_has_the_licences_of_only_its_own_code() {
        if !Path::new(GLIBC_COPYRIGHT).exists() {
            return testkit::skip("needs Debian's libc6");
        }
        let [roundsman, rebalanser] = PRODUCTS.map(|it| generate(&it).unwrap());
        for (component, file, words) in [
            ("tokio", "LICENSE", "Tokio Contributors"),
            ("openssl-src", "openssl/LICENSE.txt", "Apache License"),
            ("libmimalloc-sys", "mimalloc/LICENSE", "Microsoft"),
            ("ring", "third_party/fiat/LICENSE", "fiat-crypto"),
            ("JavaScript", "uPlot.LICENSE", "Leon Sorokin"),
            ("glibc", "LGPL-2.1", "LESSER GENERAL PUBLIC LICENSE"),
            ("Rust", "COPYRIGHT-library", "The Rust Project Developers"),
        ] {
            assert!(text(&roundsman, component, file).contains(words), "{words}");
        }
        assert!(roundsman.contains("Contains SQLite") && !roundsman.contains("\netcd-client "));
        assert!(rebalanser.contains("\netcd-client ") && !rebalanser.contains("uPlot"));
        // This crate has no licence file.
        assert!(rebalanser.contains("Authors: Databend"));
        let checkout = format!("{}/crates", root().display());
        for notices in [roundsman, rebalanser] {
            assert_eq!(
                text(&notices, "serde", "LICENSE-MIT"),
                text(&notices, "serde_json", "LICENSE-MIT")
            );
            for absent in [
                "\nproptest ",
                "\nserde_derive ",
                "/registry/src/",
                &checkout,
                "&#",
            ] {
                assert!(!notices.contains(absent), "{absent}");
            }
        }
    }
}
