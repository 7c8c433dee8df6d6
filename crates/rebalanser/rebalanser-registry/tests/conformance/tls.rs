//! etcd behind TLS, as most people run it: common kinds of certificates, and the errors for wrong ones.

use std::fs;
use std::path::PathBuf;

use registry::{Error, Refusal, Tls, open, open_with};
use tempfile::TempDir;
use testkit::Process;
use testkit::ensemble::single_etcd;
use testkit::fixtures::{Authority, CertificateParams, Identity, as_client, as_server, params_for};

use crate::fixture::{free_port, until_ready};
use crate::steps::{put, read, text, written};

const WRONG_HOST: &str = "is valid for localhost, not for 127.0.0.1";

/// Certificates and keys as files, and the data of a server.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(TempDir::new().expect("a folder"))
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a file");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// `NAME.pem` and `NAME.key`.
    fn issue(
        &self,
        by: &Authority,
        name: &str,
        hosts: &[&str],
        purpose: fn(&mut CertificateParams),
    ) {
        let mut params = params_for(name, hosts);
        purpose(&mut params);
        Identity::new(&params, Some(by)).save(self.0.path(), name);
    }

    /// Starts etcd with the certificate `own`.
    fn etcd(&self, port: u16, own: &str, options: &[String]) -> Option<Process> {
        let own = self.path(own).display().to_string();
        let files = [
            format!("--cert-file={own}.pem"),
            format!("--key-file={own}.key"),
        ];
        let url = format!("https://127.0.0.1:{port}");
        single_etcd(&url, self.0.path(), &[&files, options].concat())
    }

    fn tls(&self, cacert: &str, own: Option<&str>) -> Tls {
        Tls {
            cacert: Some(self.path(cacert)),
            cert: own.map(|own| self.path(&format!("{own}.pem"))),
            key: own.map(|own| self.path(&format!("{own}.key"))),
        }
    }
}

/// One server with users, which requires client certificates.
async fn serve(files: &Folder) -> Option<(Process, u16)> {
    let port = free_port();
    let plain = single_etcd(&format!("http://127.0.0.1:{port}"), files.0.path(), &[])?;
    until_ready(&*open(&format!("etcd://127.0.0.1:{port}")).expect("an address")).await;
    // While the server runs without TLS, test a client that uses TLS.
    let (url, tls) = (
        format!("etcds://localhost:{port}"),
        files.tls("ca.pem", None),
    );
    assert_refused(&url, &tls, "use etcd:// or http://").await;
    let server = [format!("http://127.0.0.1:{port}")];
    let mut root = etcd_client::Client::connect(server, None)
        .await
        .expect("a client");
    root.user_add("root", "secret", None).await.expect("a user");
    root.role_add("root").await.expect("a role");
    root.user_grant_role("root", "root").await.expect("a grant");
    root.auth_enable().await.expect("users");
    drop(plain);
    let trusted = format!("--trusted-ca-file={}", files.path("ca.pem").display());
    let options = [trusted, "--client-cert-auth".to_owned()];
    Some((files.etcd(port, "server", &options)?, port))
}

async fn request(url: &str, tls: &Tls) -> Result<(), Error> {
    let registry = open_with(url, tls).expect("an address");
    registry.identity().await.map(drop)
}

#[track_caller]
fn assert_mentions(error: &str, why: &str) {
    assert!(error.contains(why), "{error:?} does not mention {why:?}");
}

/// Requires that a request fails in the handshake, with an error that mentions `why`.
async fn assert_refused(url: &str, tls: &Tls, why: &str) {
    match request(url, tls).await {
        Err(Error::Refused(Refusal::Handshake(error))) => assert_mentions(&error, why),
        other => panic!("{url} with {tls:?}: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_is_used_over_tls_and_certificate_errors_are_explained() {
    let files = Folder::new();
    let (ours, theirs) = (Authority::new("Ours", None), Authority::new("Theirs", None));
    files.write("ca.pem", &ours.pem);
    files.write("other-ca.pem", &theirs.pem);
    files.issue(&ours, "server", &["localhost"], as_server);
    files.issue(&ours, "me", &[], as_client);
    files.issue(&theirs, "stranger", &[], as_client);
    let Some((_server, port)) = serve(&files).await else {
        return;
    };
    let (mine, user) = (
        files.tls("ca.pem", Some("me")),
        format!("root:secret@localhost:{port}"),
    );
    let registry = open_with(&format!("https://{user}"), &mine).expect("an address");
    until_ready(&*registry).await;
    written(&*registry, vec![put("tls/a", "sealed")]).await;
    assert_eq!(text(&read(&*registry, "tls/").await.1[0]), "sealed");
    let error = request(&format!("etcds://localhost:{port}"), &mine).await;
    assert!(
        matches!(error, Err(Error::Refused(Refusal::Denied(_)))),
        "{error:?}"
    );

    let address = format!("etcds://{user}");
    let elsewhere = format!("etcds://root:secret@127.0.0.1:{port}");
    let plain = format!("etcd://{user}");
    let foreign = files.tls("other-ca.pem", Some("me"));
    let anonymous = files.tls("ca.pem", None);
    let stranger = files.tls("ca.pem", Some("stranger"));
    let none = Tls::default();
    tokio::join!(
        assert_refused(&address, &foreign, r#"issued by "CN=Ours", but no CA"#),
        assert_refused(&elsewhere, &mine, WRONG_HOST),
        assert_refused(&plain, &none, "use etcds:// or https://"),
        assert_refused(
            &address,
            &anonymous,
            "requires a client certificate; specify cert and key"
        ),
        assert_refused(&address, &stranger, "stranger.pem"),
    );

    // A certificate that is renewed under its old name is used without a restart.
    let waiting = open_with(&address, &stranger).expect("an address");
    assert!(waiting.identity().await.is_err());
    for end in ["pem", "key"] {
        let (new, old) = (format!("me.{end}"), format!("stranger.{end}"));
        fs::copy(files.path(&new), files.path(&old)).expect("a copy");
    }
    waiting.identity().await.expect("an answer");

    // etcd reads its files for each connection, too.
    files.issue(&ours, "server", &[], as_server);
    let advice = "issue one with a subjectAltName for localhost";
    assert_refused(&address, &mine, advice).await;
}

/// As `openssl req -x509` makes it: marked as an authority, and signed by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_self_signed_server_certificate_can_be_trusted_directly() {
    let files = Folder::new();
    Identity::self_signed_authority("own", &["localhost"]).save(files.0.path(), "own");
    files.write("other.pem", &Authority::new("Another", None).pem);
    let port = free_port();
    let Some(_server) = files.etcd(port, "own", &[]) else {
        return;
    };
    let trusted = files.tls("own.pem", None);
    let address = format!("etcds://localhost:{port}");
    until_ready(&*open_with(&address, &trusted).expect("an address")).await;
    let elsewhere = format!("etcds://127.0.0.1:{port}");
    let other = files.tls("other.pem", None);
    tokio::join!(
        assert_refused(&elsewhere, &trusted, WRONG_HOST),
        assert_refused(&address, &other, "set cacert to that certificate")
    );
}

#[test]
fn unusable_tls_files_are_reported_immediately() {
    let files = Folder::new();
    let ours = Authority::new("Ours", None);
    files.write("ca.pem", &ours.pem);
    for name in ["a", "b"] {
        files.issue(&ours, name, &[], as_client);
    }
    for (cacert, key, why) in [
        ("none.pem", Some("a.key"), "none.pem: No such file"),
        ("a.key", Some("a.key"), "a.key contains no certificate"),
        (
            "ca.pem",
            Some("b.key"),
            "b.key does not match the certificate in",
        ),
        (
            "ca.pem",
            Some("a.pem"),
            "contains no usable private key; convert it",
        ),
        ("ca.pem", None, "requires a private key"),
    ] {
        let mut tls = files.tls(cacert, Some("a"));
        tls.key = key.map(|key| files.path(key));
        let error = open_with("etcds://localhost:1", &tls).err();
        let error = error.map(|error| error.to_string()).unwrap_or_default();
        assert_mentions(&error, why);
    }
    let good = files.tls("ca.pem", Some("a"));
    assert!(open_with("etcds://localhost:1", &good).is_ok());
}
