//! Imitates a kubelet: runs the container of a StatefulSet in a network namespace and a chroot.
//!
//! The arguments, variables, user and files come from the objects in the API server. The root is
//! read-only for that user. `/etc/hosts` replaces the cluster's DNS.

use std::fs;
use std::io::copy;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tempfile::TempDir;

use super::api_server::{Daemon, wait_until};
use super::release::{NAME, NAMESPACE, Release, items, text};
use crate::process::read;

/// The address of the bridge, which is the pods' default route.
pub(super) const GATEWAY: &str = "10.244.0.1";
/// The address of the `kubernetes` Service, which the API server's certificate contains.
const API_SERVICE: &str = "10.96.0.1";

/// Binds the program and its libraries into the root `$0`, then runs the arguments there.
const ENTER: &str = r#"
for path in /usr /lib /lib64; do
  [ -e $path ] || continue
  mkdir -p "$0$path" && mount --bind -o ro $path "$0$path" || exit
done
touch "$0/roundsman" && mount --bind -o ro "$1" "$0/roundsman" || exit
user=$2; shift 2
exec chroot --userspec="$user" "$0" /usr/bin/env -i "$@"
"#;

fn ip(prefix: &[&str], commands: &[String]) -> Result<()> {
    for command in commands {
        let mut ip = Command::new("nsenter");
        read(ip.args(prefix).arg("ip").args(command.split(' ')))?;
    }
    Ok(())
}

/// Creates the pod network in the current namespace, which must be private.
pub(super) fn create_network(api_port: u16) -> Result<()> {
    let commands = [
        "link add pods up type bridge".to_owned(),
        format!("address add {GATEWAY}/24 dev pods"),
        format!("address add {API_SERVICE}/32 dev pods"),
    ];
    ip(&["--net=/proc/self/ns/net"], &commands)?;
    let listener = TcpListener::bind((API_SERVICE, 443))?;
    let forward = move |client: TcpStream| -> std::io::Result<()> {
        let server = TcpStream::connect(("127.0.0.1", api_port))?;
        for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            std::thread::spawn(move || (copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        }
        Ok(())
    };
    std::thread::spawn(move || listener.incoming().flatten().map(forward).for_each(drop));
    Ok(())
}

/// An imitated pod with an empty data volume. Dropping it kills its process.
pub(super) struct Pod {
    container: Option<Daemon>,
    /// Holds the network namespace, as the pause container does.
    sandbox: Daemon,
    directory: TempDir,
    spec: Value,
    versions: u32,
    pub(super) name: String,
    pub(super) address: String,
}

impl Pod {
    /// Creates pod `ordinal` with the address 10.244.0.`host`, but does not start it.
    pub(super) fn create(release: &Release, ordinal: usize, host: u8) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut pause = Command::new("unshare");
        pause.args(["--net", "sleep", "3600"]);
        let mut pod = Self {
            container: None,
            sandbox: Daemon::start(&mut pause, &directory.path().join("pause.log"))?,
            directory,
            spec: release.get("statefulset", NAME)?["spec"]["template"]["spec"].take(),
            versions: 0,
            name: format!("{NAME}-{ordinal}"),
            address: format!("10.244.0.{host}"),
        };

        pod.connect(host)?;
        fs::create_dir_all(pod.path("/etc"))?;
        fs::write(pod.path("/etc/host.conf"), "multi on\n")?;
        pod.sync_volumes(release)?;

        if pod.spec["automountServiceAccountToken"] == true {
            let account = pod.path("/var/run/secrets/kubernetes.io/serviceaccount");
            let token =
                release.kubectl(&["create", "token", text(&pod.spec["serviceAccountName"])?])?;
            fs::create_dir_all(&account)?;
            fs::write(account.join("token"), token)?;
            fs::write(account.join("namespace"), NAMESPACE)?;
            fs::write(account.join("ca.crt"), fs::read(release.server.ca_file())?)?;
        }
        Ok(pod)
    }

    fn network(&self) -> String {
        format!("/proc/{}/ns/net", self.sandbox.id())
    }

    fn connect(&self, host: u8) -> Result<()> {
        let own = fs::read_link("/proc/self/ns/net")?;
        let is_separate = || Ok(fs::read_link(self.network())? != own);
        wait_until("the pod has its network namespace", is_separate)?;
        let id = self.sandbox.id();
        let outside = [
            format!("link add pod{host} type veth peer name eth0 netns {id}"),
            format!("link set pod{host} master pods up"),
        ];
        ip(&["--net=/proc/self/ns/net"], &outside)?;
        let inside = [
            "link set lo up".to_owned(),
            "link set eth0 up".to_owned(),
            format!("address add {}/24 dev eth0", self.address),
            format!("route add default via {GATEWAY}"),
        ];
        ip(&[&format!("--net={}", self.network())], &inside)
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.directory.path().join(format!("root{inside}"))
    }

    /// Updates the volumes as the kubelet does: writes a new directory and swaps the link `..data`.
    pub(super) fn sync_volumes(&mut self, release: &Release) -> Result<()> {
        self.versions += 1;
        let version = format!("..{}", self.versions);
        let group = u32::try_from(
            self.spec["securityContext"]["fsGroup"]
                .as_u64()
                .unwrap_or(0),
        )?;
        let share = |path: &Path, mode: u64| -> Result<()> {
            chown(path, None, Some(group))?;
            let mode = fs::Permissions::from_mode(u32::try_from(mode)?);
            Ok(fs::set_permissions(path, mode)?)
        };

        for mount in items(&self.spec["containers"][0]["volumeMounts"]) {
            let directory = self.path(text(&mount["mountPath"])?);
            fs::create_dir_all(&directory)?;
            let volume = items(&self.spec["volumes"]).find(|it| it["name"] == mount["name"]);
            let volume = volume.unwrap_or(&Value::Null);
            let (source, files) = match (&volume["configMap"], &volume["secret"]) {
                (Value::Null, Value::Null) => {
                    share(&directory, 0o2775)?;
                    continue;
                }
                (map, Value::Null) => (map, release.files("configmap", text(&map["name"])?)?),
                (_, secret) => (
                    secret,
                    release.files("secret", text(&secret["secretName"])?)?,
                ),
            };

            fs::create_dir(directory.join(&version))?;
            for (name, content) in &files {
                let file = directory.join(&version).join(name);
                fs::write(&file, content)?;
                share(&file, source["defaultMode"].as_u64().context("no mode")?)?;
            }

            symlink(&version, directory.join("..data_tmp"))?;
            fs::rename(directory.join("..data_tmp"), directory.join("..data"))?;
            for (name, _) in files.iter().filter(|_| self.versions == 1) {
                symlink(format!("..data/{name}"), directory.join(name))?;
            }
        }
        Ok(())
    }

    pub(super) fn write_hosts(&self, hosts: &str) -> Result<()> {
        fs::write(self.path("/etc/hosts.new"), hosts)?;
        fs::rename(self.path("/etc/hosts.new"), self.path("/etc/hosts"))?;
        Ok(())
    }

    /// Starts the container, after killing the previous one.
    pub(super) fn start(&mut self, program: &Path) -> Result<()> {
        self.container = None;
        let (container, context) = (&self.spec["containers"][0], &self.spec["securityContext"]);
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.network()))
            .args(["unshare", "--mount", "sh", "-c", ENTER])
            .args([&self.path(""), program])
            .arg(format!(
                "{}:{}",
                context["runAsUser"], context["runAsGroup"]
            ))
            .arg(format!("KUBERNETES_SERVICE_HOST={API_SERVICE}"))
            .arg("KUBERNETES_SERVICE_PORT=443");

        for variable in items(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => &self.name,
                Some("status.podIP") => &self.address,
                _ => bail!("cannot imitate the variable {variable}"),
            };
            command.arg(format!("{}={value}", text(&variable["name"])?));
        }
        let arguments = items(&container["args"]).filter_map(Value::as_str);
        command.arg("/roundsman").args(arguments);

        let log = self.directory.path().join("log");
        self.container = Some(Daemon::start(&mut command, &log)?);
        Ok(())
    }

    /// Whether the container's startup, liveness and readiness probes succeed.
    pub(super) fn passes_probes(&self) -> bool {
        let container = &self.spec["containers"][0];
        let passes = |probe: &str| {
            let get = &container[probe]["httpGet"];
            let port = items(&container["ports"]).find(|port| port["name"] == get["port"])?;
            let path = get["path"].as_str()?;
            let url = format!("http://{}:{}{path}", self.address, port["containerPort"]);
            curl(&[&url])
        };
        let probes = ["startupProbe", "livenessProbe", "readinessProbe"];
        probes.into_iter().all(|probe| passes(probe).is_some())
    }

    /// The body of the API's response to a request with `token`, or `None` after an error.
    pub(super) fn request(&self, token: &str, path: &str) -> Option<String> {
        let header = format!("Authorization: Bearer {token}");
        curl(&[
            "-H",
            &header,
            &format!("http://{}:7717{path}", self.address),
        ])
    }

    /// The response to a request with the pod's own API token, or `Null` after an error.
    pub(super) fn get(&self, path: &str) -> Value {
        let token = fs::read_to_string(self.path("/var/run/secrets/roundsman/api-token"));
        let body = self.request(&token.unwrap_or_default(), path);
        serde_json::from_str(&body.unwrap_or_default()).unwrap_or_default()
    }

    pub(super) fn accepts(&self, token: &str) -> bool {
        self.request(token, "/v1/backup").is_some()
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

fn curl(arguments: &[&str]) -> Option<String> {
    let mut curl = Command::new("curl");
    curl.args(["-sf", "--max-time", "5", "--noproxy", "*"]);
    read(curl.args(arguments)).ok()
}
