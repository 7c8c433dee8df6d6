//! Prepares and starts real PostgreSQL servers, replicas and PgBouncer.
//!
//! Each server has the superuser `postgres` and the ordinary role `app`, which owns the database
//! `app`. These two need no password, and all other roles use SCRAM.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::{Graceful, Process, Signal, Wait, log};

/// Neither program runs as root.
const NOBODY: u32 = 65_534;
const ACCESS: &str = "local all all trust\nhost replication all all trust\n\
                      host all postgres,app all trust\nhost all all all scram-sha-256\n";
const SETTINGS: &str = "shared_buffers = 32MB\nmax_connections = 300\nwal_keep_size = 64MB\n\
                        dynamic_shared_memory_type = mmap\nwal_retrieve_retry_interval = 500ms\n\
                        password_encryption = scram-sha-256\n";

/// A folder for the data directories of PostgreSQL.
#[derive(Debug)]
pub struct Postgres {
    initdb: PathBuf,
    pgbouncer: PathBuf,
    folder: PathBuf,
    /// Runs the rest of a command line as the user who owns the files.
    runner: Vec<String>,
    owner: Option<u32>,
}

impl Postgres {
    /// Whether PostgreSQL and PgBouncer are installed. Records a skip otherwise.
    #[must_use]
    pub fn is_installed() -> bool {
        !crate::skip_in_basic_run()
            && programs()
                .inspect_err(|why| crate::skip(&why.to_string()))
                .is_ok()
    }

    /// Takes over an empty folder.
    pub fn new(folder: &Path) -> io::Result<Self> {
        let [initdb, pgbouncer] = programs()?;
        let (mut runner, mut owner) = (String::new(), None);
        if folder.metadata()?.uid() == 0 {
            owner = chown(folder, Some(NOBODY), Some(NOBODY))
                .ok()
                .map(|()| NOBODY);
            runner = match owner {
                Some(id) => format!("setpriv --reuid={id} --regid={id} --clear-groups"),
                // The namespace of `enter_network` has no other user, so the server gets its own.
                None => format!("unshare --ipc --map-user={NOBODY} --map-group={NOBODY}"),
            };
        }

        let runner = runner.split_whitespace().map(str::to_owned);
        let environment = [
            "env".to_owned(),
            format!("--chdir={}", folder.display()),
            "LC_ALL=C".to_owned(),
        ];
        Ok(Self {
            initdb,
            pgbouncer,
            folder: folder.to_owned(),
            runner: runner.chain(environment).collect(),
            owner,
        })
    }

    /// Writes a file that only the server can read.
    pub fn write(&self, name: &str, content: &str) -> io::Result<()> {
        let path = self.folder.join(name);
        fs::write(&path, content)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        chown(&path, self.owner, self.owner)
    }

    /// Creates the data directory `name`, with further lines for `postgresql.conf`.
    pub fn create(&self, name: &str, settings: &str) -> io::Result<()> {
        self.run(
            "initdb",
            &["-D", name, "-N", "-U", "postgres", "-E", "UTF8"],
        )?;
        self.write(&format!("{name}/pg_hba.conf"), ACCESS)?;
        let single = self.tool("postgres", &["--single", "-F", "-D", name, "postgres"]);
        run(
            &single,
            "CREATE ROLE app LOGIN\nCREATE DATABASE app OWNER app\n",
        )?;
        self.write(
            &format!("{name}/postgresql.conf"),
            &format!("{SETTINGS}{settings}"),
        )
    }

    /// Replaces the data directory `name` with an asynchronous replica of a running server.
    pub fn replicate(&self, name: &str, primary: SocketAddr) -> io::Result<()> {
        let _ = fs::remove_dir_all(self.folder.join(name));
        let source = format!("postgres://postgres@{primary}");
        let arguments = ["-D", name, "-d", &source, "-RN", "-c", "fast"];
        self.run("pg_basebackup", &arguments).map(drop)
    }

    /// The command line of a server. Its Unix socket is in the folder.
    #[must_use]
    pub fn server(&self, name: &str, address: SocketAddr) -> Vec<String> {
        let (host, port) = (address.ip().to_string(), address.port().to_string());
        let sockets = self.folder.display().to_string();
        self.tool(
            "postgres",
            &["-D", name, "-h", &host, "-p", &port, "-k", &sockets],
        )
    }

    /// Starts a server, and waits until it responds.
    pub fn serve(&self, name: &str, address: SocketAddr) -> io::Result<Graceful> {
        let server = self.spawn(&self.server(name, address));
        self.wait_until(address, "SELECT true")?;
        Ok(server)
    }

    /// Starts a command line that logs to `server.log`. The process ends at once when it is dropped,
    /// and PostgreSQL then needs a crash recovery.
    #[must_use]
    pub fn spawn(&self, line: &[String]) -> Graceful {
        let mut command = command(line);
        command.stdout(Stdio::null());
        Process::spawn(command.stderr(log(&self.folder, "server"))).ending_with(Signal::QUIT)
    }

    /// The command line of PgBouncer in transaction mode, in front of `server`.
    pub fn pooler(&self, address: SocketAddr, server: SocketAddr) -> io::Result<Vec<String>> {
        let (file, (ip, port)) = (
            format!("{}.ini", address.port()),
            (address.ip(), address.port()),
        );
        // Taking the server connections in turn exposes any reliance on the state of a session.
        let settings = format!(
            "[databases]\napp = host={} port={}\n[pgbouncer]\nlisten_addr = {ip}\nlisten_port = {port}\n\
             unix_socket_dir =\nauth_type = trust\nauth_file = users\npool_mode = transaction\n\
             server_round_robin = 1\nmin_pool_size = 3\ndefault_pool_size = 10\nmax_client_conn = 300\n\
             server_login_retry = 1\n",
            server.ip(),
            server.port()
        );
        self.write("users", "\"app\" \"\"\n")?;
        self.write(&file, &settings)?;
        Ok([
            self.runner.clone(),
            vec![self.pgbouncer.display().to_string(), file],
        ]
        .concat())
    }

    /// Runs statements in the database `app` as the superuser, and returns their rows.
    pub fn sql(&self, server: SocketAddr, statements: &str) -> io::Result<String> {
        run(&self.psql(server), statements)
    }

    /// The command line of a session that reads statements from its standard input.
    #[must_use]
    pub fn psql(&self, server: SocketAddr) -> Vec<String> {
        let url = format!("postgres://postgres@{server}/app?connect_timeout=5");
        self.tool("psql", &["-XqAt", "-v", "ON_ERROR_STOP=1", &url])
    }

    /// Returns a script that replaces the objects in the database `app` with their current state.
    pub fn dump(&self, server: SocketAddr) -> io::Result<String> {
        let url = format!("postgres://postgres@{server}/app");
        self.run("pg_dump", &["--clean", &url])
    }

    /// Waits for up to a minute until a query returns true.
    pub fn wait_until(&self, server: SocketAddr, query: &str) -> io::Result<()> {
        Wait::secs(60)
            .every_ms(100)
            .poll(|| match self.sql(server, query) {
                Ok(result) if result == "t" => Ok(()),
                last => Err(io::Error::other(format!("{query}: {last:?}"))),
            })
    }

    /// Waits until `replica` has applied everything that `primary` has written.
    pub fn catch_up(&self, replica: SocketAddr, primary: SocketAddr) -> io::Result<()> {
        let end = self.sql(primary, "SELECT pg_current_wal_lsn()")?;
        self.wait_until(
            replica,
            &format!("SELECT pg_last_wal_replay_lsn() >= '{end}'"),
        )
    }

    /// Runs one of PostgreSQL's programs, and returns its output.
    pub fn run(&self, name: &str, arguments: &[&str]) -> io::Result<String> {
        run(&self.tool(name, arguments), "")
    }

    /// The command line of one of PostgreSQL's programs, which runs in the folder.
    fn tool(&self, name: &str, arguments: &[&str]) -> Vec<String> {
        let program = self.initdb.with_file_name(name).display().to_string();
        let arguments = arguments.iter().map(|&argument| argument.to_owned());
        self.runner
            .iter()
            .cloned()
            .chain([program])
            .chain(arguments)
            .collect()
    }
}

fn programs() -> io::Result<[PathBuf; 2]> {
    let find = |variable: &str, name: &str, package: &str| {
        let path = std::env::var_os("PATH").unwrap_or_default();
        // Debian installs each version of PostgreSQL in a folder of its own.
        let versions = fs::read_dir("/usr/lib/postgresql")
            .into_iter()
            .flatten()
            .flatten();
        let folders = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
        let folders = folders.chain(versions.map(|version| version.path().join("bin")));
        let given = std::env::var_os(variable).map(PathBuf::from);
        let mut files = given
            .into_iter()
            .chain(folders.map(|folder| folder.join(name)));
        let found = files.find_map(|file| file.canonicalize().ok());
        found
            .ok_or_else(|| io::Error::other(format!("needs {name}; install the package {package}")))
    };
    Ok([
        find("ROUNDSMAN_TEST_INITDB", "initdb", "postgresql")?,
        find("ROUNDSMAN_TEST_PGBOUNCER", "pgbouncer", "pgbouncer")?,
    ])
}

fn command(line: &[String]) -> Command {
    let mut command = Command::new(&line[0]);
    command.args(&line[1..]).stdin(Stdio::piped());
    command
}

fn run(line: &[String], input: &str) -> io::Result<String> {
    let mut child = command(line)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // The exit status explains why a program has stopped reading.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(io::Error::other(format!(
            "{line:?}: {}",
            text(&output.stderr)
        )))
    }
}
