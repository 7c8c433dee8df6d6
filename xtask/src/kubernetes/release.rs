//! Installs the Helm chart and reads its objects back from the API server.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::api_server::ApiServer;
use crate::process::{read, root};

pub(super) const NAME: &str = "roundsman";
pub(super) const NAMESPACE: &str = "monitoring";

/// The release `roundsman` in the namespace `monitoring`.
pub(super) struct Release {
    pub(super) server: ApiServer,
}

impl Release {
    /// Runs a subcommand of Helm on the chart. The error contains Helm's message.
    pub(super) fn helm(&self, arguments: &[&str], values: &Value) -> Result<()> {
        let mut file = tempfile::NamedTempFile::new()?;
        write!(file, "{values}")?;
        let mut helm = self.server.command("helm");
        helm.args(arguments)
            .arg(root().join("packaging/helm/roundsman"))
            .args(["--namespace", NAMESPACE, "--values"])
            .arg(file.path());
        let output = helm.output()?;
        let message = [output.stdout, output.stderr].concat();
        let message = String::from_utf8_lossy(&message);
        ensure!(output.status.success(), "helm {arguments:?}: {message}");
        // Pod Security admission only warns about a StatefulSet whose pods it would reject.
        ensure!(!message.contains("PodSecurity"), "{message}");
        Ok(())
    }

    /// Upgrades the release to `values` and a placeholder image.
    pub(super) fn upgrade(&self, values: &Value) -> Result<()> {
        self.helm(&["upgrade", "--set=image=roundsman", NAME], values)
    }

    pub(super) fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        read(
            self.server
                .kubectl()
                .args(["-n", NAMESPACE])
                .args(arguments),
        )
    }

    pub(super) fn get(&self, kind: &str, name: &str) -> Result<Value> {
        let json = self.kubectl(&["get", kind, name, "-o", "json"])?;
        Ok(serde_json::from_str(&json)?)
    }

    /// The keys and decoded values of a `configmap` or `secret`.
    pub(super) fn files(&self, kind: &str, name: &str) -> Result<Vec<(String, String)>> {
        let object = self.get(kind, name)?;
        let mut files = Vec::new();
        for (key, value) in object["data"].as_object().into_iter().flatten() {
            let decode = ["-c", "printf %s \"$0\" | base64 -d", text(value)?];
            let content = match kind {
                "secret" => read(Command::new("sh").args(decode))?,
                _ => text(value)?.to_owned(),
            };
            files.push((key.clone(), content));
        }
        Ok(files)
    }

    /// The pods' permissions in `namespace`, except those that every service account has.
    pub(super) fn permissions(&self, namespace: &str) -> Result<Vec<String>> {
        let of = |account: &str| -> Result<BTreeSet<String>> {
            let user = format!("--as=system:serviceaccount:{NAMESPACE}:{account}");
            let table = self.kubectl(&["auth", "can-i", "--list", "-n", namespace, &user])?;
            let row = |line: &str| {
                let cells = line.split_whitespace().filter(|cell| *cell != "[]");
                Vec::from_iter(cells).join(" ")
            };
            Ok(table.lines().map(row).collect())
        };
        Ok(of(NAME)?.difference(&of("other")?).cloned().collect())
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> Result<&str> {
    let text = value.as_str();
    text.with_context(|| format!("expected a string, found {value}"))
}
