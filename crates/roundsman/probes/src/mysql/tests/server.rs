//! A real MySQL or MariaDB server in the network namespace of a test.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use model::{CheckResult, Outcome};
use tempfile::TempDir;
use testkit::fixtures::Identity;
use testkit::network::{Network, ROUTER};
use testkit::{Process, Signal, Wait};
use tokio::runtime::{Builder, Runtime};

use super::WAIT_MAX;
use crate::tests::servers::Target;
use crate::{Shared, probe_once};

/// The server's `max_connect_errors`. With the default of 100, each case would take seconds.
pub(super) const ERRORS_MAX: usize = 3;

const MARIADB_SETUP: &str = "
CREATE USER IF NOT EXISTS other IDENTIFIED VIA ed25519 USING PASSWORD('p@ss');
CREATE USER IF NOT EXISTS unsupported IDENTIFIED VIA pam;";
const MYSQL_SETUP: &str = "
CREATE USER IF NOT EXISTS other IDENTIFIED WITH sha256_password BY 'p@ss';";
const SETUP: &str = "
CREATE DATABASE IF NOT EXISTS shop;
CREATE USER IF NOT EXISTS probe IDENTIFIED BY 'p@ss';
CREATE USER IF NOT EXISTS locked IDENTIFIED BY 'p@ss' ACCOUNT LOCK;
GRANT ALL ON shop.* TO probe;
";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    MariaDb,
    MySql,
}

pub(super) struct Server {
    pub(super) product: Product,
    program: PathBuf,
    process: Option<Process>,
    folder: TempDir,
    /// Like a node's, it outlives each check.
    runtime: Runtime,
    shared: Shared,
}

impl Server {
    /// Creates the data directory. Returns `None` outside the namespace, and after a skip.
    pub(super) fn create(product: Product) -> Option<Self> {
        let program = match product {
            Product::MariaDb => testkit::program("ROUNDSMAN_TEST_MARIADBD", "mariadbd")?,
            Product::MySql => testkit::program("ROUNDSMAN_TEST_MYSQLD", "mysqld")?,
        };
        if !testkit::enter_network() {
            return None;
        }
        // The server never blocks a loopback address, so the checks come from the router's.
        Network::new(0).unwrap();
        let server = Self {
            product,
            program,
            process: None,
            folder: tempfile::tempdir().unwrap(),
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
            shared: Shared::new(),
        };
        server.replace(
            "/etc/hosts",
            &format!("127.0.0.1 localhost\n{ROUTER} node.test\n"),
        );
        let (mut install, setup) = match product {
            Product::MariaDb => {
                server.replace("/etc/pam.d/other", "auth required pam_unix.so nodelay\n");
                let mut install = server.command("mariadb-install-db".into());
                install.args([
                    "--auth-root-authentication-method=normal",
                    "--skip-test-db",
                    "--force",
                ]);
                (install, MARIADB_SETUP)
            }
            Product::MySql => {
                let mut install = server.command(server.program.clone());
                install.args(["--initialize-insecure", "--user=root"]);
                (install, MYSQL_SETUP)
            }
        };
        testkit::run(&mut install);
        fs::write(server.path("setup.sql"), format!("{setup}{SETUP}")).unwrap();
        Some(server)
    }

    /// Only this namespace sees the new content.
    fn replace(&self, path: &str, content: &str) {
        let file = self.path(&path.replace('/', "-"));
        fs::write(&file, content).unwrap();
        testkit::run(Command::new("mount").args(["--bind", &file, path]));
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn command(&self, program: PathBuf) -> Command {
        let mut command = testkit::command(program);
        command.args(["--no-defaults", &format!("--datadir={}", self.path("data"))]);
        command.arg(format!("--tmpdir={}", self.path("")));
        command
    }

    /// Stops a running server first. Without an identity, the server has no TLS.
    pub(super) fn restart(&mut self, identity: Option<&Identity>) {
        if let Some(mut process) = self.process.take() {
            assert!(process.terminate(), "{}", self.log());
        }
        let mut command = self.command(self.program.clone());
        command.args(["--user=root", "--bind-address=0.0.0.0", "--local-infile=1"]);
        command.arg(format!("--max-connect-errors={ERRORS_MAX}"));
        command.arg(format!("--socket={}", self.path("socket")));
        command.arg(format!("--init-file={}", self.path("setup.sql")));
        command.arg(match self.product {
            Product::MariaDb => "--plugin-load-add=auth_ed25519;auth_pam_v1",
            Product::MySql => "--mysqlx=OFF",
        });
        match (identity, self.product) {
            (Some(identity), _) => {
                let [certificate, key] = identity.save(self.folder.path(), "tls");
                command.arg(format!("--ssl-cert={}", certificate.display()));
                command.arg(format!("--ssl-key={}", key.display()))
            }
            (None, Product::MariaDb) => command.arg("--skip-ssl"),
            (None, Product::MySql) => command.arg("--tls-version="),
        };
        command.stderr(testkit::log(self.folder.path(), "server"));
        self.process = Some(Process::spawn(&mut command));
        self.wait_for("SELECT 1", "1");
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.process.as_ref().unwrap().signal(signal);
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("server.log")).unwrap()
    }

    /// Checks the server with these keys, from an address that it can block.
    pub(super) fn check(&self, keys: &str) -> Outcome {
        self.check_within(keys, WAIT_MAX)
    }

    pub(super) fn check_within(&self, keys: &str, timeout: Duration) -> Outcome {
        self.run(&format!("address: {ROUTER}, {keys}"), timeout)
    }

    fn run(&self, keys: &str, timeout: Duration) -> Outcome {
        let target = Target::new(&format!("mysql: {{ {keys} }}"));
        let check = probe_once(&target.prepared, &self.shared, timeout);
        self.runtime.block_on(check)
    }

    /// Checks the server as root, from an address that it never blocks.
    pub(super) fn administer(&self, query: &str, expect: &str) -> Outcome {
        let login = "address: 127.0.0.1, user: root, sslmode: prefer";
        self.run(
            &format!("{login}, query: \"{query}\", expect: {{ {expect} }}"),
            WAIT_MAX,
        )
    }

    pub(super) fn wait_for(&self, query: &str, value: &str) {
        let check = || self.administer(query, &format!("value: '{value}'"));
        let holds = || check().result == CheckResult::Passed;
        Wait::secs(60).until(query, holds, || format!("{:?}\n{}", check(), self.log()));
    }

    pub(super) fn wait_for_status(&self, name: &str, value: usize) {
        let schema = match self.product {
            Product::MariaDb => "information_schema",
            Product::MySql => "performance_schema",
        };
        let query = format!(
            "SELECT variable_value FROM {schema}.global_status WHERE variable_name = '{name}'"
        );
        self.wait_for(&query, &value.to_string());
    }
}
