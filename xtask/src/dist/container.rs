//! A container of nothing but the program: as a folder to build from, and as an image to load.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Product, put, put_all, remove, write};
use crate::process::{read, run};

/// Who the node is in there; `nobody` on every machine.
const NOBODY: &str = "65534:65534";

/// Lays out the build context, and packs the same image as an archive for `docker load` and
/// `podman load`.
pub(super) fn pack(product: &Product, program: &Path, dist: &Path) -> Result<()> {
    let (name, place) = (product.name, dist.join(product.image_context));
    put(program, &place.join("root").join(name), 0o755)?;
    put_all(product, product.image_files, &place.join("root"))?;
    fs::create_dir_all(place.join("data"))?;
    let recipe = fs::read_to_string(product.source("container/Containerfile"))?;
    write(&place.join("Containerfile"), &recipe)?;

    let image = dist.join("image");
    fs::create_dir_all(&image)?;
    let layer = image.join("layer.tar");
    archive(&layer, &place.join("root"), ".", "0:0", "--create")?;
    archive(&layer, &place, "data", NOBODY, "--append")?;
    let config = configure(&recipe, &sum(&layer)?)?;
    write(&image.join("config.json"), config.to_string())?;
    let manifest = json!([{
        "Config": "config.json", "Layers": ["layer.tar"], "RepoTags": [format!("{name}:latest")],
    }]);
    write(&image.join("manifest.json"), manifest.to_string())?;
    let whole = dist.join(format!("{name}-container.tar"));
    archive(&whole, &image, ".", "0:0", "--create")?;
    remove(&image)
}

/// Adds `what` in `folder` to a tar archive, as `owner`'s and without the time of its making.
fn archive(tar: &Path, folder: &Path, what: &str, owner: &str, way: &str) -> Result<()> {
    let (user, group) = owner.split_once(':').context("an owner and a group")?;
    let mut command = Command::new("tar");
    command.args([way, "--sort=name", "--mtime=@0", "--numeric-owner"]);
    command.arg(format!("--owner={user}"));
    command.arg(format!("--group={group}"));
    command.arg("--file").arg(tar).arg("-C").arg(folder);
    run(command.arg(what))
}

fn sum(file: &Path) -> Result<String> {
    let said = read(Command::new("sha256sum").arg(file))?;
    let sum = said.split_whitespace().next().context("a checksum")?;
    Ok(format!("sha256:{sum}"))
}

/// The image's settings, as the recipe has them.
fn configure(recipe: &str, layer: &str) -> Result<Value> {
    let said = |word: &str| {
        let mut lines = recipe.lines();
        let line = lines.find_map(|line| line.strip_prefix(word)?.strip_prefix(' '));
        line.with_context(|| format!("{word} in the Containerfile"))
    };
    let list = |text: &str| serde_json::from_str::<Vec<String>>(text);
    let ports = said("EXPOSE")?.split(' ').map(|port| (port, json!({})));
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
            "User": said("USER")?,
            "ExposedPorts": ports,
            "Volumes": { said("VOLUME")?: {} },
            "StopSignal": said("STOPSIGNAL")?,
            "Entrypoint": list(said("ENTRYPOINT")?)?,
            "Cmd": list(said("CMD")?)?,
            "WorkingDir": "/",
        },
        "rootfs": { "type": "layers", "diff_ids": [layer] },
    });
    if let Ok(health) = said("HEALTHCHECK") {
        let command = list(health.strip_prefix("CMD ").context("a command")?)?;
        let test = [vec!["CMD".to_owned()], command].concat();
        image["config"]["Healthcheck"] = json!({ "Test": test });
    }
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_is_set_up_as_the_recipe_says() {
        let packaging = crate::process::root().join("packaging/container/Containerfile");
        let recipe = fs::read_to_string(packaging).unwrap();
        let image = configure(&recipe, "sha256:0").unwrap();
        let config = &image["config"];
        assert_eq!(config["User"], NOBODY);
        assert_eq!(config["Entrypoint"], json!(["/roundsman"]));
        assert_eq!(config["Cmd"][0], "run");
        assert_eq!(config["Volumes"], json!({ "/data": {} }));
        assert_eq!(config["ExposedPorts"]["7718/udp"], json!({}));
        assert_eq!(config["Healthcheck"]["Test"][2], "members");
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
