//! Servers that require a login.

use registry::{Error, Op, Refusal, open};

use crate::fixture::{Fixture, Kind};
use crate::steps::{assert_put, put, written};

/// Leaves authentication enabled, so it runs last. Fails if a watch reads a key outside its prefix.
pub(crate) async fn a_login_is_refused_or_works_within_its_rights(fixture: &Fixture) {
    let port = fixture.port;
    let (scheme, node) = match fixture.kind {
        Kind::ZooKeeper => ("zookeeper", "/locked"),
        _ => ("etcd", ""),
    };
    let with =
        |login| open(&format!("{scheme}://{login}127.0.0.1:{port}{node}")).expect("an address");
    let ann = with("ann:right@");
    let after = written(&ann, vec![put("ann/a", "1")]).await;
    let mut watch = ann.watch("ann/".into(), after);
    if fixture.kind == Kind::Etcd {
        // Clients get their login first, and keep working when authentication is enabled.
        lock_etcd(port);
    }
    let next = written(&ann, vec![put("ann/a", "2")]).await;
    assert_put(&mut watch, "ann/a=2", next).await;
    let newcomer = with("ann:right@");
    written(&newcomer, vec![put("ann/b", "1")]).await;
    assert_eq!(newcomer.warnings().await, Ok(Vec::new()));
    for login in ["", "ann:wrong@"] {
        let prefix = "ann/".into();
        let answer = with(login).submit(Op::Read { prefix }).await;
        assert!(
            matches!(answer, Err(Error::Refused(Refusal::Denied(_)))),
            "{login}: {answer:?}"
        );
    }
}

/// Ann may use the keys below `ann/`, which etcd's gateway wants in Base64.
fn lock_etcd(port: u16) {
    use std::io::{Read, Write};
    let rights = r#"{"name":"own","perm":{"permType":2,"key":"YW5uLw==","range_end":"YW5uMA=="}}"#;
    for (verb, body) in [
        ("user/add", r#"{"name":"root","password":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/add", r#"{"name":"ann","password":"right"}"#),
        ("role/add", r#"{"name":"own"}"#),
        ("role/grant", rights),
        ("user/grant", r#"{"user":"ann","role":"own"}"#),
        ("enable", "{}"),
    ] {
        let mut etcd = std::net::TcpStream::connect(("127.0.0.1", port)).expect("etcd");
        let head = format!(
            "POST /v3/auth/{verb} HTTP/1.0\r\nContent-Length: {}",
            body.len()
        );
        write!(etcd, "{head}\r\n\r\n{body}").expect("etcd");
        let mut answer = String::new();
        etcd.read_to_string(&mut answer).expect("an answer");
        assert!(answer.contains(" 200 "), "{verb}: {answer}");
    }
}
