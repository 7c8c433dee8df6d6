//! Servers that speak TLS as old devices do, and certificates that OpenSSL makes. Debian's
//! `openssl` is the server: what it takes, other clients take.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use net::tls::options::Tls;
use tempfile::TempDir;

use crate::http::Http;
use crate::tests::servers::{ask_http, assert_passed};

/// `openssl s_server`, ended when dropped.
struct Server {
    child: Child,
    address: String,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A self-signed certificate with its key; `None` without `openssl`, which is written down.
fn certificate(folder: &Path, words: &[&str]) -> Option<()> {
    let mut command = Command::new("openssl");
    command.current_dir(folder).args(["req", "-x509", "-nodes"]);
    command.args(["-keyout", "key.pem", "-out", "cert.pem", "-days", "30"]);
    command.args([
        "-subj",
        "/CN=card",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
    ]);
    let Ok(made) = command.args(words).output() else {
        testkit::skip("needs openssl");
        return None;
    };
    assert!(
        made.status.success(),
        "{}",
        String::from_utf8_lossy(&made.stderr)
    );
    Some(())
}

fn serve(folder: &Path, words: &[&str]) -> Server {
    let mut command = Command::new("openssl");
    command.current_dir(folder);
    command.args(["s_server", "-accept", "127.0.0.1:0", "-www"]);
    command
        .args(["-cert", "cert.pem", "-key", "key.pem"])
        .args(words);
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = piped.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let address = lines.find_map(|line| Some(line.ok()?.strip_prefix("ACCEPT ")?.to_owned()));
    // Nobody reads the rest, and it is little.
    std::mem::forget(lines);
    Server {
        child,
        address: address.expect("it says where it listens"),
    }
}

fn passes(folder: &TempDir, server: &[&str]) {
    let server = serve(folder.path(), server);
    let mut http = Http::get(&format!("https://{}/", server.address));
    let ca = folder.path().join("cert.pem");
    http.tls = Tls {
        ca_file: Some(ca.to_str().unwrap().into()),
        ..Tls::default()
    };
    let outcome = ask_http(http);
    assert_passed(&outcome);
    assert!(outcome.cert_expiry.is_some());
}

#[test]
fn servers_that_know_only_the_suites_of_old_devices_are_asked_all_the_same() {
    let folder = tempfile::tempdir().unwrap();
    let rsa = certificate(folder.path(), &["-newkey", "rsa:2048"]);
    if rsa.is_none() {
        return;
    }
    for suite in [
        "AES256-GCM-SHA384",
        "AES128-GCM-SHA256",
        "AES256-SHA256",
        "AES128-SHA",
        "ECDHE-RSA-AES128-SHA256",
        "ECDHE-RSA-AES256-SHA384",
        "ECDHE-RSA-AES256-SHA",
    ] {
        passes(&folder, &["-tls1_2", "-cipher", suite]);
    }
    certificate(
        folder.path(),
        &["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-384"],
    )
    .unwrap();
    for suite in ["ECDHE-ECDSA-AES128-SHA", "ECDHE-ECDSA-AES256-SHA384"] {
        passes(&folder, &["-tls1_2", "-cipher", suite]);
    }
}

#[test]
fn private_authorities_may_sign_on_any_curve_with_any_hash() {
    let folder = tempfile::tempdir().unwrap();
    for (curve, hash) in [
        ("P-256", "-sha512"),
        ("P-384", "-sha512"),
        ("P-521", "-sha256"),
    ] {
        // Whoever trusts a certificate itself looks at no signature: so the authority signs another.
        let curve = format!("ec_paramgen_curve:{curve}");
        let words = ["-newkey", "ec", "-pkeyopt", &curve, hash];
        if certificate(folder.path(), &words).is_none() {
            return;
        }
        let openssl = |words: &[&str]| {
            let mut command = Command::new("openssl");
            let done = command
                .current_dir(folder.path())
                .args(words)
                .output()
                .unwrap();
            assert!(
                done.status.success(),
                "{}",
                String::from_utf8_lossy(&done.stderr)
            );
        };
        openssl(&[
            "req", "-new", "-nodes", "-newkey", "rsa:2048", "-keyout", "leaf.key", "-subj",
            "/CN=shop", "-out", "leaf.csr",
        ]);
        std::fs::write(folder.path().join("ext"), "subjectAltName=IP:127.0.0.1\n").unwrap();
        openssl(&[
            "x509",
            "-req",
            "-in",
            "leaf.csr",
            "-CA",
            "cert.pem",
            "-CAkey",
            "key.pem",
            hash,
            "-set_serial",
            "2",
            "-extfile",
            "ext",
            "-days",
            "20",
            "-out",
            "leaf.pem",
        ]);
        passes(&folder, &["-cert", "leaf.pem", "-key", "leaf.key"]);
    }
}
