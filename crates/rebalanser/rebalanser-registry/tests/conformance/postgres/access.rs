//! TLS modes, SCRAM, client certificates, Unix sockets and missing privileges.

use registry::{Refusal, Tls, open, open_with};
use testkit::fixtures::Authority;

use super::{Database, assert_refused, refusal};
use crate::steps::{put, written};

const ACCESS: &str = "local all all trust\nhost all postgres all trust\nhostssl all holder all cert\n\
                      hostnossl all app all trust\nhost all guest,secure all scram-sha-256\n";
const ROLES: &str = "CREATE ROLE secure LOGIN PASSWORD 'p@ss w/rd' IN ROLE app;
    CREATE ROLE holder LOGIN IN ROLE app; CREATE ROLE guest LOGIN PASSWORD 'guest';
    REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT CREATE ON SCHEMA public TO app";

/// Writes `NAME.crt` for a new CA, and a certificate and key for each pair of a file and a name.
fn issue(database: &Database, name: &str, leaves: &[(&str, &str)]) {
    let write = |file: String, text: String| database.files.write(&file, &text).expect("a file");
    let authority = Authority::new(name, None);
    write(format!("{name}.crt"), authority.pem.clone());
    for (file, name) in leaves {
        let leaf = authority.issue(name);
        write(format!("{file}.crt"), leaf.pem);
        write(format!("{file}.key"), leaf.key.serialize_pem());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_logins_and_tls_modes_work_as_in_libpq() {
    let Some(database) = Database::create("ssl = on\nssl_ca_file = '../ca.crt'\n") else {
        return;
    };
    issue(
        &database,
        "ca",
        &[("data/server", "localhost"), ("holder", "holder")],
    );
    issue(&database, "other", &[]);
    database
        .files
        .write("data/pg_hba.conf", ACCESS)
        .expect("a file");
    database.restart();
    database.sql(ROLES);
    let (folder, port) = (database.folder.path(), database.address.port());
    let url = |login: &str, host: &str, query: &str| {
        let query = query.replace('~', &folder.display().to_string());
        format!("postgres://{login}@{host}:{port}/app?{query}")
    };
    let (secure, ip) = ("secure:p%40ss%20w%2Frd", "127.0.0.1");

    let guest = open(&url("guest:guest", ip, "")).expect("a valid URL");
    let denied = refusal(&*guest).await;
    assert!(
        matches!(&denied, Refusal::Denied(why) if why.contains("GRANT USAGE, CREATE")),
        "{denied}"
    );

    let accepted = [
        ("app", "", "host=~", "f"),
        ("app", ip, "sslmode=prefer", "f"),
        (secure, ip, "sslmode=disable", "f"),
        (secure, ip, "channel_binding=require", "t"),
        (secure, ip, "sslmode=require", "t"),
        (secure, ip, "sslmode=verify-ca&sslrootcert=~/ca.crt", "t"),
        (
            secure,
            "localhost",
            "sslmode=verify-full&sslrootcert=~/ca.crt",
            "t",
        ),
        (
            "holder",
            ip,
            "sslcert=~/holder.crt&sslkey=~/holder.key",
            "t",
        ),
    ];
    for (at, (login, host, query, uses_tls)) in accepted.into_iter().enumerate() {
        let client = open(&url(login, host, &format!("{query}&application_name={at}")));
        let client = client.expect("a valid URL");
        written(&*client, vec![put("key", query)]).await;
        let tls = format!(
            "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = '{at}'"
        );
        assert_eq!(database.sql(&tls), uses_tls, "{query}");
    }
    for (login, query, why) in [
        ("secure:wrong", "", "denied access"),
        ("app", "sslmode=require", "pg_hba.conf"),
        ("holder", "sslmode=require", "client certificate"),
        (
            secure,
            "sslmode=verify-full&sslrootcert=~/ca.crt",
            "valid for localhost, not for 127.0.0.1",
        ),
        (
            secure,
            "sslmode=verify-ca&sslrootcert=~/other.crt",
            "no CA with that name",
        ),
        (
            secure,
            "sslmode=require&sslrootcert=~/other.crt",
            "no CA with that name",
        ),
    ] {
        let client = open(&url(login, ip, query)).expect("a valid URL");
        let refusal = refusal(&*client).await.to_string();
        assert!(refusal.contains(why), "{query}: {refusal}");
    }

    let tls = Tls {
        cacert: Some(folder.join("ca.crt")),
        cert: Some(folder.join("holder.crt")),
        key: Some(folder.join("holder.key")),
    };
    let with_files = |host| open_with(&url("holder", host, ""), &tls).expect("a valid URL");
    written(&*with_files("localhost"), vec![put("key", "")]).await;
    assert_refused(&*with_files(ip), "not for 127.0.0.1").await;

    // Once the tables exist, a role needs no CREATE.
    database.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO guest");
    written(&*guest, vec![put("key", "")]).await;

    database.sql("ALTER SYSTEM SET ssl = off");
    database.restart();
    let required = open(&url(secure, ip, "sslmode=require")).expect("a valid URL");
    assert_refused(&*required, "does not offer TLS").await;
}
