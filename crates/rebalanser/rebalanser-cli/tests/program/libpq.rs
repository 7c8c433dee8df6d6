//! libpq's variables and files, against a real PostgreSQL.

use std::fs::{self, Permissions};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use tempfile::TempDir;
use testkit::fixtures::Authority;
use testkit::{Graceful, Postgres, Process, Wait, log};

use super::{assert_contains, program};

/// `app` connects only without TLS, and `secure` only with it.
const ACCESS: &str = "local all secure scram-sha-256\nlocal all all trust\nhost all postgres all trust\n\
                      hostnossl all app all trust\nhostssl all secure all scram-sha-256\n";

struct Database {
    _server: Graceful,
    address: SocketAddr,
    files: Postgres,
    home: TempDir,
}

impl Database {
    fn start() -> Option<Self> {
        let home = Postgres::is_installed().then(|| TempDir::new().expect("a folder"))?;
        let files = Postgres::new(home.path()).expect("a folder");
        files
            .create("data", "fsync = off\nssl = on\n")
            .expect("a data directory");
        let authority = Authority::new("ca", None);
        let leaf = authority.issue("db.test");
        for (name, text) in [
            ("ca.crt", &*authority.pem),
            ("data/server.crt", &leaf.pem),
            ("data/server.key", &leaf.key.serialize_pem()),
            ("data/pg_hba.conf", ACCESS),
        ] {
            files.write(name, text).expect("a file");
        }
        let address = testkit::free_address();
        let database = Self {
            _server: files.serve("data", address).expect("a server"),
            address,
            files,
            home,
        };
        database.sql("CREATE ROLE secure LOGIN PASSWORD 'hush:hush' IN ROLE app");
        Some(database)
    }

    fn sql(&self, statements: &str) -> String {
        self.files.sql(self.address, statements).expect("a result")
    }

    fn expand(&self, text: &str) -> String {
        text.replace("$DB", "$IP:$PORT")
            .replace("$IP", &self.address.ip().to_string())
            .replace("$PORT", &self.address.port().to_string())
            .replace('~', &self.home.path().display().to_string())
    }

    fn write(&self, name: &str, text: &str) {
        self.files.write(name, &self.expand(text)).expect("a file");
    }

    /// `line` has variables, flags and a URL, whose scheme is optional.
    fn command(&self, subcommand: &str, line: &str) -> Command {
        let mut command = program();
        command.env_clear().env("HOME", self.home.path());
        command.args([subcommand, "--group", "g"]);
        for word in line.split(' ').map(|word| self.expand(word)) {
            match word.split_once('=') {
                Some((name, value)) if name.starts_with(char::is_uppercase) => {
                    command.env(name, value)
                }
                _ if word.starts_with("--") => command.arg(word),
                _ if word.contains("://") => command.arg(format!("--registry={word}")),
                _ => command.arg(format!("--registry=postgres://{word}")),
            };
        }
        command
    }

    /// Each case is a line for `add`, whether that succeeds, and a part of its message, if any.
    fn expect(&self, cases: &[(&str, bool, &str)]) {
        for &(line, succeeds, message) in cases {
            let output = self
                .command("add", line)
                .arg("a")
                .output()
                .expect("the program");
            let said = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), succeeds, "{line}: {said}");
            assert!(
                said.contains(message) && !said.contains("hush"),
                "{line}: {said}"
            );
            let lines = usize::from(!message.is_empty());
            assert!(!succeeds || said.lines().count() == lines, "{line}: {said}");
        }
    }
}

#[test]
fn each_libpq_setting_is_honoured_refused_or_logged() {
    let Some(database) = Database::start() else {
        return;
    };
    database.write(".pgpass", "# comment\r\nother:*:*:*:wrong\r\n*:1:*:*:wrong\r\n*:$PORT:app:secure:hush\\:hush\r\n*:*:*:*:wrong\r\n");
    database.write("local", "localhost:*:*:*:hush\\:hush");
    database.write("open", "*:*:*:*:hush\\:hush");
    fs::set_permissions(database.expand("~/open"), Permissions::from_mode(0o644)).expect("a file");
    database.write(
        ".pg_service.conf",
        "[a]\nport=1\n[b]\nhost=db.test\nhostaddr=$IP\nport=$PORT\nuser=secure\ndbname=app\n[c]\nx",
    );
    #[rustfmt::skip]
    database.expect(&[
        ("app@$DB/app", true, ""),
        ("PGSSLMODE=allow secure@$DB/app", true, ""),
        ("PGPASSWORD=wrong secure@$DB/app", false, "denied"),
        ("PGPASSFILE=~/local secure@:$PORT/app?host=~", true, ""),
        ("PGPASSFILE=~/open secure@$DB/app", false, "chmod 600"),
        ("PGSSLMODE=require app@$DB/app", false, "pg_hba.conf"),
        ("app@$DB/app?ssl=true", false, "pg_hba.conf"),
        ("PGSSLMODE=require app@$DB/app?sslmode=disable", true, ""),
        ("PGSSLMODE=on app@$DB/app", false, "PGSSLMODE is \"on\""),
        ("PGCHANNELBINDING=require app@$DB/app", false, "channel binding"),
        ("PGSSLMODE=verify-full PGSSLROOTCERT=~/ca.crt secure@$DB/app", false, "valid for db.test"),
        ("PGSSLMODE=verify-full PGSSLROOTCERT=~/ca.crt PGPORT=1 ?service=b", true, ""),
        ("PGSSLMODE=require --cacert=~/ca.crt secure@$DB/app", false, "valid for db.test"),
        ("PGSSLROOTCERT=~/local --cacert=~/ca.crt ?service=b", true, "PGSSLROOTCERT is ignored"),
        ("PGSERVICE=none app@$DB/app", false, "not defined"),
        ("PGGSSENCMODE=require app@$DB/app", false, "PGGSSENCMODE"),
        ("PGSSLCRL=list app@$DB/app", false, "add an empty sslcrl="),
        ("PGSSLCRL=list PGGSSENCMODE=disable app@$DB/app?sslcrl=", true, ""),
        ("PGTZ=UTC app@$DB/app?connect_timeout=10&keepalives_idle=30", true, "PGTZ"),
        ("app@$DB/app?keepalives_count=99999", false, "cannot apply keepalives"),
        ("app@$DB/app?pgbouncer=true", true, "pgbouncer"),
        ("postgresql+psycopg://app@$DB/app", true, "psycopg"),
    ]);
    fs::create_dir(database.expand("~/.postgresql")).expect("a folder");
    database.write(".postgresql/root.crt", &Authority::new("other", None).pem);
    database.expect(&[
        (
            "PGSSLMODE=require secure@$DB/app",
            false,
            "no CA with that name",
        ),
        (
            "secure@$DB/app?sslmode=require",
            true,
            "root.crt is ignored",
        ),
    ]);
}

#[test]
fn libpq_connect_timeout_limits_a_login() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("postgres://app@{}", silent.local_addr().expect("a port"));
    let mut command = program();
    command.env_clear().env("PGCONNECT_TIMEOUT", "1");
    let output = command
        .args(["groups", "--registry", &url])
        .output()
        .expect("the program");
    assert_contains(
        &String::from_utf8_lossy(&output.stderr),
        "connect_timeout of 1s",
    );
}

#[test]
fn libpq_variables_do_not_lead_away_from_an_existing_registry() {
    let Some(database) = Database::start() else {
        return;
    };
    database.sql("CREATE DATABASE other OWNER app; CREATE SCHEMA own AUTHORIZATION app");
    let by_port = "PGPORT=$PORT PGDATABASE=other app@?host=~";
    database.expect(&[("PGDATABASE=other app@$DB", true, ""), (by_port, true, "")]);
    assert_eq!(database.sql("SELECT to_regclass('rebalanser_meta')"), "");
    let [socket, default] = ["~/.s.PGSQL.$PORT", "~/.s.PGSQL.5432"].map(|it| database.expand(it));
    symlink(socket, &default).expect("a link");
    database.expect(&[
        ("app@$DB", true, ""),
        ("PGDATABASE=other app@$DB", false, "unset PGDATABASE"),
        (by_port, false, "two owners"),
        (
            "PGOPTIONS=-csearch_path=own app@$DB",
            false,
            "unset PGOPTIONS",
        ),
        ("PGDATABASE=other app@$DB/other", true, ""),
        // These reach the same registry.
        ("PGOPTIONS=-cwork_mem=8MB app@$DB", true, ""),
        ("PGPORT=$PORT app@?host=~", true, ""),
    ]);

    // An outage of the server that the URL selects does not end the refusal.
    let logs = || fs::read_to_string(database.expand("~/run.log")).unwrap_or_default();
    let mut member = database.command("run", by_port);
    member.args(["--", "/bin/true"]);
    let _member = Process::spawn(member.stderr(log(database.home.path(), "run")));
    Wait::secs(60).until("it refuses", || logs().contains("two owners"), logs);
    fs::remove_file(default).expect("a link");
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(!logs().contains("registry_from_environment"), "{}", logs());
}

#[test]
fn a_member_rereads_the_libpq_password_file_and_logs_removed_logins() {
    let Some(database) = Database::start() else {
        return;
    };
    let logs = || fs::read_to_string(database.expand("~/run.log")).unwrap_or_default();
    let member = |line| {
        let mut command = database.command("run", line);
        command.args(["--", "/bin/true"]);
        Process::spawn(command.stderr(log(database.home.path(), "run")))
    };
    database.write(".pgpass", "*:*:*:*:hush\\:hush");
    // The tables belong to `app`, so both roles can use them.
    database.expect(&[("app@$DB/app", true, "")]);
    let _ann = member("PGAPPNAME=ann secure@$DB/app");
    let _bob =
        member("PGPASSWORD=hush URL=postgres://app@$DB/app --registry=postgres://app@$DB/app");
    let has_both = || {
        ["from PGPASSWORD", "from URL"]
            .iter()
            .all(|it| logs().contains(it))
    };
    Wait::secs(60).until("both are logged", has_both, logs);
    assert_eq!(logs().matches("--pass-registry-login").count(), 2);
    assert!(!logs().contains("hush"));

    let ann = "FROM pg_stat_activity WHERE application_name = 'ann'";
    let wait = |query: String| {
        database
            .files
            .wait_until(database.address, &query)
            .expect("a connection")
    };
    wait(format!("SELECT true {ann}"));
    database.write(".pgpass", "*:*:*:*:new");
    let old = database.sql(&format!(
        "ALTER ROLE secure PASSWORD 'new'; SELECT pid {ann}"
    ));
    database.sql(&format!("SELECT pg_terminate_backend({old})"));
    wait(format!("SELECT pid <> {old} {ann}"));
}
