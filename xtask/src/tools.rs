//! Programs from Debian that some tests and benches need.

use std::collections::BTreeSet;
use std::env;
use std::path::PathBuf;
use std::process::Command;

use crate::process::{cargo, read, root, run, works};

/// A program that some tests or benches need.
pub(crate) struct Tool {
    /// The name that tests use for it.
    pub(crate) name: &'static str,
    /// Alternative names of the executable, or its absolute path if it is not in `PATH`.
    programs: &'static [&'static str],
    /// Debian's package.
    package: &'static str,
    /// The environment variable from which tests read its path.
    pub(crate) variable: &'static str,
}

pub(crate) const TOOLS: [Tool; 29] = [
    Tool {
        name: "Docker's API specification",
        programs: &["/usr/share/doc/docker-doc/api/v1.41.yaml.gz"],
        package: "docker-doc",
        variable: "ROUNDSMAN_TEST_DOCKER_API",
    },
    Tool {
        name: "git",
        programs: &["git"],
        package: "git",
        variable: "ROUNDSMAN_TEST_GIT",
    },
    Tool {
        name: "openssl",
        programs: &["openssl"],
        package: "openssl",
        variable: "ROUNDSMAN_TEST_OPENSSL",
    },
    Tool {
        name: "pip3",
        programs: &["pip3"],
        package: "python3-pip",
        variable: "ROUNDSMAN_TEST_PIP",
    },
    Tool {
        name: "chromium",
        programs: &["chromium"],
        package: "chromium",
        variable: "ROUNDSMAN_TEST_CHROMIUM",
    },
    Tool {
        name: "promtool",
        programs: &["promtool"],
        package: "prometheus",
        variable: "ROUNDSMAN_TEST_PROMTOOL",
    },
    Tool {
        name: "faketime",
        programs: &["faketime"],
        package: "faketime",
        variable: "ROUNDSMAN_TEST_FAKETIME",
    },
    Tool {
        name: "haproxy",
        programs: &["haproxy"],
        package: "haproxy",
        variable: "ROUNDSMAN_TEST_HAPROXY",
    },
    Tool {
        name: "nginx",
        programs: &["nginx"],
        package: "nginx",
        variable: "ROUNDSMAN_TEST_NGINX",
    },
    Tool {
        name: "aiosmtpd",
        programs: &["aiosmtpd"],
        package: "python3-aiosmtpd",
        variable: "ROUNDSMAN_TEST_AIOSMTPD",
    },
    Tool {
        name: "curl",
        programs: &["curl"],
        package: "curl",
        variable: "ROUNDSMAN_TEST_CURL",
    },
    Tool {
        name: "prometheus-blackbox-exporter",
        programs: &["prometheus-blackbox-exporter"],
        package: "prometheus-blackbox-exporter",
        variable: "ROUNDSMAN_TEST_BLACKBOX",
    },
    Tool {
        name: "java",
        programs: &["java"],
        package: "openjdk-17-jre-headless",
        variable: "ROUNDSMAN_TEST_JAVA",
    },
    Tool {
        name: "ip",
        programs: &["ip"],
        package: "iproute2",
        variable: "ROUNDSMAN_TEST_IP",
    },
    Tool {
        name: "nft",
        programs: &["nft"],
        package: "nftables",
        variable: "ROUNDSMAN_TEST_NFT",
    },
    Tool {
        name: "strace",
        programs: &["strace"],
        package: "strace",
        variable: "ROUNDSMAN_TEST_STRACE",
    },
    Tool {
        name: "etcd",
        programs: &["etcd"],
        package: "etcd-server",
        variable: "ROUNDSMAN_TEST_ETCD",
    },
    Tool {
        name: "zookeeper",
        programs: &["/usr/share/java/zookeeper.jar"],
        package: "zookeeper",
        variable: "ROUNDSMAN_TEST_ZOOKEEPER",
    },
    Tool {
        name: "protoc",
        programs: &["protoc"],
        package: "protobuf-compiler",
        variable: "PROTOC",
    },
    Tool {
        name: "protoc's standard files",
        programs: &["/usr/include/google/protobuf/descriptor.proto"],
        package: "libprotobuf-dev",
        variable: "ROUNDSMAN_TEST_PROTOBUF",
    },
    Tool {
        name: "alertmanager",
        programs: &["prometheus-alertmanager", "alertmanager"],
        package: "prometheus-alertmanager",
        variable: "ROUNDSMAN_TEST_ALERTMANAGER",
    },
    Tool {
        name: "amtool",
        programs: &["amtool"],
        package: "prometheus-alertmanager",
        variable: "ROUNDSMAN_TEST_AMTOOL",
    },
    Tool {
        name: "initdb",
        programs: &["initdb"],
        package: "postgresql",
        variable: "ROUNDSMAN_TEST_INITDB",
    },
    Tool {
        name: "pgbouncer",
        programs: &["pgbouncer"],
        package: "pgbouncer",
        variable: "ROUNDSMAN_TEST_PGBOUNCER",
    },
    Tool {
        name: "mariadbd",
        programs: &["mariadbd"],
        package: "mariadb-server-core",
        variable: "ROUNDSMAN_TEST_MARIADBD",
    },
    Tool {
        name: "MariaDB's plugins",
        programs: &["/usr/lib/mysql/plugin/auth_ed25519.so"],
        package: "mariadb-server",
        variable: "ROUNDSMAN_TEST_MARIADB_PLUGIN",
    },
    Tool {
        name: "redis-server",
        programs: &["redis-server"],
        package: "redis-server",
        variable: "ROUNDSMAN_TEST_REDIS",
    },
    Tool {
        name: "mosquitto",
        programs: &["mosquitto"],
        package: "mosquitto",
        variable: "ROUNDSMAN_TEST_MOSQUITTO",
    },
    Tool {
        name: "snmpd",
        programs: &["snmpd"],
        package: "snmpd",
        variable: "ROUNDSMAN_TEST_SNMPD",
    },
];

/// Only an ignored test needs this, so only the campaign installs it. It depends on `borgbackup`.
pub(crate) const BORGMATIC: Tool = Tool {
    name: "borgmatic",
    programs: &["borgmatic"],
    package: "borgmatic",
    variable: "ROUNDSMAN_TEST_BORGMATIC",
};

/// Only the campaign's suites `rabbitmq` and `consumers` need this.
pub(crate) const RABBITMQ: Tool = Tool {
    name: "rabbitmq",
    programs: &["/usr/lib/rabbitmq/bin/rabbitmq-server"],
    package: "rabbitmq-server",
    variable: "ROUNDSMAN_TEST_RABBITMQ",
};

/// Only the campaign's suite `machine` needs these.
pub(crate) const MACHINE: [Tool; 3] = [
    Tool {
        name: "debootstrap",
        programs: &["debootstrap"],
        package: "debootstrap",
        variable: "ROUNDSMAN_TEST_DEBOOTSTRAP",
    },
    Tool {
        name: "qemu",
        programs: &["qemu-system-x86_64"],
        package: "qemu-system-x86",
        variable: "ROUNDSMAN_TEST_QEMU",
    },
    Tool {
        name: "mkfs.ext4",
        programs: &["mkfs.ext4"],
        package: "e2fsprogs",
        variable: "ROUNDSMAN_TEST_MKFS",
    },
];

/// A later version may need a newer Rust than this workspace has.
const NEXTEST: &str = "cargo-nextest@0.9.155";

/// The major version of Node.js that the tests require. Debian's package is older.
const NODE_VERSION_MIN: u32 = 26;

/// A package that Debian and conda-forge lack.
struct NpmPackage {
    /// The name and the version, which are also its folder under `target/tools`.
    release: &'static str,
    /// The file that tests load, below `node_modules`.
    file: &'static str,
    /// The environment variable from which tests read the path of that file.
    variable: &'static str,
}

const NPM_PACKAGES: [NpmPackage; 2] = [
    NpmPackage {
        release: "axe-core@4.14.2",
        file: "axe-core/axe.min.js",
        variable: "ROUNDSMAN_TEST_AXE",
    },
    NpmPackage {
        release: "oidc-provider@9.17.0",
        file: "oidc-provider/lib/index.js",
        variable: "ROUNDSMAN_TEST_OIDC",
    },
];

impl NpmPackage {
    fn prefix(&self) -> PathBuf {
        root().join("target/tools").join(self.release)
    }

    fn path(&self) -> PathBuf {
        self.prefix().join("node_modules").join(self.file)
    }
}

/// Python's `venv` module. It has no program to look for, so install it only after it has failed.
pub(crate) const PYTHON_VENV: Tool = Tool {
    name: "python3 -m venv",
    programs: &[],
    package: "python3-venv",
    variable: "PYTHON",
};

impl Tool {
    /// The path of the program, if it is installed.
    pub(crate) fn path(&self) -> Option<PathBuf> {
        let path = env::var_os("PATH").unwrap_or_default();
        let sbin = ["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from);
        // Debian installs each version of PostgreSQL in a folder of its own.
        let versions = std::fs::read_dir("/usr/lib/postgresql")
            .into_iter()
            .flatten();
        env::split_paths(&path)
            .chain(sbin)
            .chain(versions.flatten().map(|version| version.path().join("bin")))
            .flat_map(|folder| self.programs.iter().map(move |name| folder.join(name)))
            .find(|candidate| candidate.is_file())
    }
}

/// Installs the tools that the build of the etcd client needs, and returns whether they are present.
pub(crate) fn install_protoc() -> bool {
    install(TOOLS.iter().filter(|tool| tool.name.starts_with("protoc")));
    has("protoc")
}

/// Whether all tools whose names have this prefix are installed.
fn has(name: &str) -> bool {
    let mut named = TOOLS.iter().filter(|tool| tool.name.starts_with(name));
    named.all(|tool| tool.path().is_some())
}

/// The Cargo features that add the remaining registries.
const REGISTRIES: &str = "rebalanser-cli/etcd,rebalanser-cli/zookeeper";

/// A cargo command for the whole workspace. See [`with_tools`].
pub(crate) fn on_workspace(arguments: &[&str]) -> Command {
    let mut command = with_tools(arguments);
    command.arg("--workspace");
    command
}

/// A cargo command for the development build, with etcd and ZooKeeper if `protoc` is there to build
/// them. Use it for every such build, because each other set of features costs minutes of building.
pub(crate) fn with_tools(arguments: &[&str]) -> Command {
    let mut command = cargo(arguments);
    if has("protoc") {
        command.args(["--features", REGISTRIES]);
    }
    set_paths(&mut command);
    command
}

/// Passes the paths of the installed tools to `command`.
pub(crate) fn set_paths(command: &mut Command) {
    for tool in &TOOLS {
        match tool.path() {
            Some(path) => command.env(tool.variable, path),
            None => command.env_remove(tool.variable),
        };
    }
    for package in NPM_PACKAGES.iter().filter(|it| it.path().is_file()) {
        command.env(package.variable, package.path());
    }
}

/// Prints the command that installs the tools that are still missing.
pub(crate) fn report_missing() {
    let missing = TOOLS.iter().filter(|tool| tool.path().is_none());
    let packages: BTreeSet<&str> = missing.map(|tool| tool.package).collect();
    if !packages.is_empty() {
        let packages = Vec::from_iter(packages).join(" ");
        println!("programs are missing; on Debian, run as root: apt-get install {packages}");
    }
}

/// Installs nextest for this user, unless it is present.
pub(crate) fn install_nextest() -> anyhow::Result<()> {
    if works(&mut cargo(&["nextest", "--version"])) {
        return Ok(());
    }
    eprintln!("cargo-nextest is missing; installing it from crates.io");
    run(&mut cargo(&["install", "--locked", NEXTEST]))
}

/// Installs missing tools if permitted. The caller reports those that are still missing.
pub(crate) fn install<'a>(tools: impl IntoIterator<Item = &'a Tool>) {
    let (names, missing): (Vec<&str>, Vec<&str>) = tools
        .into_iter()
        .filter(|tool| tool.path().is_none())
        .map(|tool| (tool.name, tool.package))
        .unzip();
    if missing.is_empty() {
        return;
    }

    let packages = missing.join(" ");
    if !works(Command::new("apt-get").arg("--version")) {
        eprintln!("cannot install missing packages, because apt-get is not available: {packages}");
        return;
    }
    if !is_root() {
        eprintln!("packages are missing; run as root: apt-get install {packages}");
        return;
    }

    eprintln!(
        "required programs are missing ({}); installing the Debian packages {packages}",
        names.join(", ")
    );
    let installed = run(&mut apt(&["update", "-qq"])).and_then(|()| {
        run(apt(&["install", "-y", "-qq", "--no-install-recommends"]).args(&missing))
    });
    if let Err(error) = installed {
        eprintln!("cannot install {packages}: {error:#}");
    }
}

/// The major version of the Node.js in `PATH`.
fn node_version() -> Option<u32> {
    let version = read(Command::new("node").arg("--version")).ok()?;
    let (major, _) = version.strip_prefix('v')?.split_once('.')?;
    major.parse().ok()
}

/// Installs the missing [`NPM_PACKAGES`]. Without them, the tests that need them are skipped.
pub(crate) fn install_npm_packages() {
    if node_version() < Some(NODE_VERSION_MIN) {
        eprintln!(
            "cannot install the packages from npm; install Node.js {NODE_VERSION_MIN} or later"
        );
        return;
    }

    for package in NPM_PACKAGES.iter().filter(|it| !it.path().is_file()) {
        let mut npm = Command::new("npm");
        npm.args(["install", "--silent", "--no-audit", "--ignore-scripts"]);
        npm.args([package.release, "--prefix"]);
        if let Err(error) = run(npm.arg(package.prefix())) {
            eprintln!("cannot install {}: {error:#}", package.release);
        }
    }
}

/// Finds a program that Debian lacks in `PATH`, or installs it from conda-forge under `target/tools`.
/// `package` is the name of the program, or `NAME=VERSION`.
pub(crate) fn from_conda(package: &str) -> Option<PathBuf> {
    let (name, _version) = package.split_once('=').unwrap_or((package, ""));
    if works(Command::new(name).arg("--version")) {
        return Some(name.into());
    }
    let prefix = root().join("target/tools").join(name);
    let program = prefix.join("bin").join(name);
    if !program.is_file() {
        let mut create = Command::new("micromamba");
        create.args(["create", "-q", "-y", "-c", "conda-forge", package, "-p"]);
        if let Err(error) = run(create.arg(&prefix)) {
            eprintln!("cannot install {name}: {error:#}");
        }
    }
    program.is_file().then_some(program)
}

/// Installs conda-forge packages under `target/tools/NAME` once, and returns their `bin` directory.
pub(crate) fn conda_environment(name: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let prefix = root().join("target/tools").join(name);
    if !prefix.join("bin").is_dir() {
        let mut create = Command::new("micromamba");
        create.args(["create", "-q", "-y", "-c", "conda-forge", "-p"]);
        run(create.arg(&prefix).args(packages))?;
    }
    Ok(prefix.join("bin"))
}

fn apt(arguments: &[&str]) -> Command {
    let mut command = Command::new("apt-get");
    command
        .args(arguments)
        .env("DEBIAN_FRONTEND", "noninteractive");
    command
}

pub(crate) fn is_root() -> bool {
    Command::new("id")
        .arg("-u")
        .output()
        .is_ok_and(|output| output.stdout.trim_ascii() == b"0")
}
