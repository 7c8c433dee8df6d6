//! Creates a minimal container image, both as a build context and as an archive.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Product, Version, create_parent, put, put_all, remove, write};
use crate::process::{read, run};

/// The user and group `nobody`.
const NOBODY: &str = "65534:65534";

/// Writes the image's files to `place`, with the Containerfile that builds it from them.
pub(super) fn lay_out(
    product: &Product,
    program: &Path,
    notices: &str,
    place: &Path,
) -> Result<()> {
    let name = product.name;
    let tree = place.join("root");
    put(program, &tree.join(name), 0o755)?;
    // The program itself stays in the root, because `COPY --from` in users' images names it there.
    let link = tree.join("usr/local/bin").join(name);
    symlink(format!("../../../{name}"), create_parent(&link)?)?;

    put_all(product, product.image_files, &tree)?;
    write(&tree.join(product.notices_path()), notices)?;
    fs::create_dir_all(place.join("data"))?;

    let recipe = product.source("container/Containerfile");
    put(&recipe, &place.join("Containerfile"), 0o644)
}

/// Lays out the build context, and packs the same image as an archive for `docker load` and
/// `podman load`. Returns the archive.
pub(super) fn pack(
    product: &Product,
    program: &Path,
    notices: &str,
    version: &Version,
    dist: &Path,
) -> Result<PathBuf> {
    let name = product.name;
    let place = dist.join(product.image_context);
    lay_out(product, program, notices, &place)?;
    let recipe = fs::read_to_string(place.join("Containerfile"))?;

    let image = dist.join("image");
    fs::create_dir_all(&image)?;
    let layer = image.join("layer.tar");
    archive(&layer, &place.join("root"), ".", "0:0", "--create")?;
    archive(&layer, &place, "data", NOBODY, "--append")?;
    let config = configure(&recipe, &sum(&layer)?)?;
    write(&image.join("config.json"), config.to_string())?;
    let tags = ["latest", &version.number].map(|tag| format!("{name}:{tag}"));
    let manifest = json!([{
        "Config": "config.json", "Layers": ["layer.tar"], "RepoTags": tags,
    }]);
    write(&image.join("manifest.json"), manifest.to_string())?;
    let whole = dist.join(format!("{name}-container.tar"));
    archive(&whole, &image, ".", "0:0", "--create")?;
    remove(&image)?;
    Ok(whole)
}

/// Adds `entry` from `folder` to a tar archive, with the given owner and no modification times.
fn archive(tar: &Path, folder: &Path, entry: &str, owner: &str, operation: &str) -> Result<()> {
    let (user, group) = owner
        .split_once(':')
        .context("the owner must be USER:GROUP")?;
    let mut command = Command::new("tar");
    command.args([operation, "--sort=name", "--mtime=@0", "--numeric-owner"]);
    command.arg(format!("--owner={user}"));
    command.arg(format!("--group={group}"));
    command.arg("--file").arg(tar).arg("-C").arg(folder);
    run(command.arg(entry))
}

fn sum(file: &Path) -> Result<String> {
    let output = read(Command::new("sha256sum").arg(file))?;
    let sum = output
        .split_whitespace()
        .next()
        .context("sha256sum printed no checksum")?;
    Ok(format!("sha256:{sum}"))
}

/// Derives the image configuration from the Containerfile.
fn configure(recipe: &str, layer: &str) -> Result<Value> {
    let instruction = |word: &str| {
        let mut lines = recipe.lines();
        let line = lines.find_map(|line| line.strip_prefix(word)?.strip_prefix(' '));
        line.with_context(|| format!("the Containerfile has no {word} instruction"))
    };

    let list = |text: &str| serde_json::from_str::<Vec<String>>(text);
    let ports = instruction("EXPOSE")?
        .split(' ')
        .map(|port| (port, json!({})));
    let ports: std::collections::BTreeMap<&str, Value> = ports.collect();
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };

    let mut image = json!({
        "architecture": architecture,
        "os": "linux",
        "config": {
            "Env": [instruction("ENV")?],
            "User": instruction("USER")?,
            "ExposedPorts": ports,
            "Volumes": { instruction("VOLUME")?: {} },
            "StopSignal": instruction("STOPSIGNAL")?,
            "Entrypoint": list(instruction("ENTRYPOINT")?)?,
            "Cmd": list(instruction("CMD")?)?,
            "WorkingDir": "/",
        },
        "rootfs": { "type": "layers", "diff_ids": [layer] },
    });

    if let Ok(health) = instruction("HEALTHCHECK") {
        let command = list(
            health
                .strip_prefix("CMD ")
                .context("HEALTHCHECK must start with CMD")?,
        )?;
        let test = [vec!["CMD".to_owned()], command].concat();
        image["config"]["Healthcheck"] = json!({ "Test": test });
    }
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_config_matches_the_containerfile() {
        let packaging = crate::process::root().join("packaging/container/Containerfile");
        let recipe = fs::read_to_string(packaging).unwrap();
        let image = configure(&recipe, "sha256:0").unwrap();
        let config = &image["config"];
        assert_eq!(config["User"], NOBODY);
        assert_eq!(config["Entrypoint"], json!(["/roundsman"]));
        assert_eq!(config["Cmd"][0], "run");
        assert_eq!(config["Volumes"], json!({ "/data": {} }));
        assert_eq!(config["ExposedPorts"]["7718/udp"], json!({}));
        assert_eq!(config["Healthcheck"]["Test"][2], "health");
    }

    fn source(file: &str) -> String {
        fs::read_to_string(crate::process::root().join(file)).expect(file)
    }

    /// The instructions from the last `FROM` on.
    fn last_stage(recipe: &str) -> Vec<&str> {
        let start = recipe.rfind("\nFROM ").expect("a stage");
        let lines = recipe[start..].lines();
        let is_instruction = |line: &&str| !line.is_empty() && !line.starts_with('#');
        lines.filter(is_instruction).collect()
    }

    #[test]
    fn the_dockerfile_ends_with_the_image_of_a_release() {
        let dockerfile = source("Dockerfile");
        let built = dockerfile.replace(" --from=build ", " ");
        let built = built.replace(" /context/", " ");
        let released = source("packaging/container/Containerfile");

        assert_eq!(last_stage(&built), last_stage(&released));
        assert!(dockerfile.contains(" image-context target/*/release/roundsman /context\n"));
    }

    #[test]
    fn the_dockerfile_compiles_like_a_release() {
        let dockerfile = source("Dockerfile");
        let mut images = dockerfile.split_whitespace();
        let image = images.find(|word| word.starts_with("rust:")).unwrap();
        let workflow = source(".github/workflows/release.yml");

        assert!(workflow.contains(&format!("image: {image}\n")), "{image}");
        assert!(dockerfile.contains(&format!("--config {}", crate::dist::STATIC_CONFIG)));
    }

    #[test]
    fn the_builder_gets_every_member_of_the_workspace() {
        let rules = source(".dockerignore");
        let admitted = rules.lines().filter_map(|rule| rule.strip_prefix('!'));
        let admitted: Vec<_> = admitted.collect();
        let workspace = crate::process::metadata().unwrap();

        for package in &workspace.packages {
            let manifest = &package.manifest_path;
            let manifest = manifest.strip_prefix(&workspace.workspace_root).unwrap();
            let is_admitted = admitted.iter().any(|folder| manifest.starts_with(folder));
            assert!(is_admitted, ".dockerignore excludes {manifest}");
        }
    }

    #[test]
    fn each_program_is_on_the_path_of_its_image() {
        let version = Version {
            number: "1.2.3".to_owned(),
            committed: 1_000,
        };
        for product in &crate::dist::PRODUCTS {
            let dist = tempfile::tempdir().unwrap();
            pack(product, Path::new("/bin/echo"), "", &version, dist.path()).unwrap();
            let context = dist.path().join(product.image_context);
            let recipe = fs::read_to_string(context.join("Containerfile")).unwrap();
            let image = configure(&recipe, "sha256:0").unwrap();
            let variable = image["config"]["Env"][0].as_str().unwrap();
            let mut folders = variable.strip_prefix("PATH=").unwrap().split(':');
            let file = |folder| context.join(format!("root{folder}/{}", product.name));
            assert!(folders.any(|folder| file(folder).is_file()));
        }
    }

    #[test]
    fn the_image_of_rebalanser_runs_a_log_server_on_its_volume() {
        let recipe = crate::dist::REBALANSER.source("container/Containerfile");
        let image = configure(&fs::read_to_string(recipe).unwrap(), "sha256:0").unwrap();
        let config = &image["config"];
        assert_eq!(config["User"], NOBODY);
        assert_eq!(config["Entrypoint"], json!(["/rebalanser"]));
        assert_eq!(config["Cmd"][0], "serve");
        assert!(config["Cmd"].to_string().contains(r#""--data","/data""#));
        assert_eq!(config["Volumes"], json!({ "/data": {} }));
    }
}
