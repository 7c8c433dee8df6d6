//! Old servers and unusual certificates, made and served by the system's `openssl` program.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use model::{Outcome, Reason};
use tempfile::TempDir;
use testkit::{Process, run};

use crate::http::Http;
use crate::tests::servers::{assert_failed, assert_passed, run_http};

/// `openssl s_server`, stopped when dropped.
struct Server {
    _process: Process,
    address: String,
}

/// A command that runs `openssl` in `folder`, with arguments that are separated by spaces.
fn openssl(folder: &Path, arguments: &str) -> Command {
    let program = std::env::var_os("ROUNDSMAN_TEST_OPENSSL").unwrap_or_else(|| "openssl".into());
    let mut command = Command::new(program);
    command.current_dir(folder).args(arguments.split(' '));
    command
}

/// Creates a self-signed certificate for a new `key`. Records a skip if `openssl` is missing.
fn certificate(folder: &Path, key: &str) -> Option<()> {
    testkit::program("ROUNDSMAN_TEST_OPENSSL", "openssl")?;
    let subject = "-subj /CN=card -addext subjectAltName=IP:127.0.0.1";
    let request = format!("req -x509 -nodes -keyout key.pem -out cert.pem -days 30 {subject}");
    run(&mut openssl(folder, &format!("{request} -newkey {key}")));
    Some(())
}

const SERVER: &str = "s_server -accept 127.0.0.1:0 -cert cert.pem -key key.pem";

fn serve(folder: &Path, arguments: &str) -> Server {
    let mut command = openssl(folder, &format!("{SERVER} -www {arguments}"));
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut process = Process::spawn(piped);
    let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
    let address = lines.find_map(|line| Some(line.ok()?.strip_prefix("ACCEPT ")?.to_owned()));
    // The pipe must stay open. The remaining output is too short to fill it.
    std::mem::forget(lines);
    Server {
        _process: process,
        address: address.expect("the server prints its address"),
    }
}

fn request(folder: &TempDir, server: &Server) -> Http {
    let mut http = Http::get(&format!("https://{}/", server.address));
    let ca = folder.path().join("cert.pem");
    http.tls.ca_file = Some(ca.to_str().unwrap().into());
    http
}

#[track_caller]
fn passes(folder: &TempDir, arguments: &str) -> Outcome {
    let server = serve(folder.path(), arguments);
    let outcome = run_http(request(folder, &server));
    assert_passed(&outcome);
    assert!(outcome.cert_expiry.is_some());
    outcome
}

/// Renegotiates after each request, and responds only once it has received a client certificate.
fn renegotiating(folder: &Path, suite: &str) -> Server {
    let (output, writer) = std::io::pipe().unwrap();
    let options = format!("-tls1_2 -cipher {suite} -no_resumption_on_reneg");
    let mut command = openssl(folder, &format!("{SERVER} {options}"));
    command.stdin(Stdio::piped());
    command.stdout(writer.try_clone().unwrap()).stderr(writer);
    let mut process = Process::spawn(&mut command);
    let mut input = process.0.stdin.take().unwrap();
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    drop(command);
    let address = lines.find_map(|line| Some(line.strip_prefix("ACCEPT ")?.to_owned()));
    std::thread::spawn(move || {
        for line in lines {
            if line.starts_with("GET /") {
                let _ = input.write_all(b"R\n");
            } else if line.starts_with("depth=0") && line.contains("card") {
                let _ = input.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            }
        }
    });
    Server {
        _process: process,
        address: address.expect("the server prints its address"),
    }
}

#[test]
fn a_server_may_renegotiate_to_request_a_client_certificate() {
    let folder = tempfile::tempdir().unwrap();
    if certificate(folder.path(), "rsa:2048").is_none() {
        return;
    }
    let file = |name| folder.path().join(name).to_str().unwrap().into();
    // rustls completes the first handshake with the first suite, but not with the second.
    for suite in ["ECDHE-RSA-AES128-GCM-SHA256", "AES128-SHA"] {
        let server = renegotiating(folder.path(), suite);
        let mut http = request(&folder, &server);
        http.tls.client = Some(Box::new((file("cert.pem"), file("key.pem"))));
        let outcome = run_http(http);
        assert_passed(&outcome);
        assert!(outcome.tls_fallback.is_some());

        let server = renegotiating(folder.path(), suite);
        let (cert, key): (Box<str>, Box<str>) = (file("cert.pem"), file("key.pem"));
        let tls = format!("{{ca_file: '{cert}', cert_file: '{cert}', key_file: '{key}'}}");
        let module = format!("prober: http, http: {{tls_config: {tls}}}");
        let metrics = super::fallback::scrape(&module, &format!("https://{}", server.address));
        assert!(metrics.contains("probe_success 1"), "{metrics}");
    }
}

#[test]
fn unusual_keys_groups_and_signatures_are_supported() {
    let folder = tempfile::tempdir().unwrap();
    if certificate(folder.path(), "rsa:2048").is_none() {
        return;
    }
    passes(&folder, "-groups P-521");
    certificate(folder.path(), "ec -pkeyopt ec_paramgen_curve:P-521");
    passes(&folder, "-tls1_2 -sigalgs ECDSA+SHA256");
    certificate(folder.path(), "rsa:1024");
    passes(&folder, "-tls1_2 -cipher AES128-SHA:@SECLEVEL=0");
    for suite in ["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-AES128-SHA"] {
        let server = serve(
            folder.path(),
            &format!("-tls1_2 -cipher {suite}:@SECLEVEL=0"),
        );
        let outcome = run_http(request(&folder, &server));
        assert_failed(&outcome, Reason::CertInvalid, "2048 bits");
    }
    certificate(folder.path(), "rsa-pss");
    passes(&folder, "-tls1_2");
    passes(&folder, "-tls1_3");
}

#[test]
fn servers_with_only_legacy_cipher_suites_are_reachable() {
    let folder = tempfile::tempdir().unwrap();
    let rsa = certificate(folder.path(), "rsa:2048");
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
        passes(&folder, &format!("-tls1_2 -cipher {suite}"));
    }
    certificate(folder.path(), "ec -pkeyopt ec_paramgen_curve:P-384").unwrap();
    for suite in ["ECDHE-ECDSA-AES128-SHA", "ECDHE-ECDSA-AES256-SHA384"] {
        passes(&folder, &format!("-tls1_2 -cipher {suite}"));
    }
}

#[test]
fn private_cas_may_use_any_nist_curve_or_rsa_pss() {
    let folder = tempfile::tempdir().unwrap();
    for (kind, option, hash) in [
        ("ec", "ec_paramgen_curve:P-256", "-sha512"),
        ("ec", "ec_paramgen_curve:P-384", "-sha512"),
        ("ec", "ec_paramgen_curve:P-521", "-sha256"),
        ("rsa-pss", "rsa_keygen_bits:2048", "-sha256"),
    ] {
        // The signature of a directly trusted certificate is not checked, so the CA signs a leaf.
        if certificate(folder.path(), &format!("{kind} -pkeyopt {option} {hash}")).is_none() {
            return;
        }
        let request =
            "req -new -nodes -newkey rsa:2048 -keyout leaf.key -subj /CN=shop -out leaf.csr";
        run(&mut openssl(folder.path(), request));
        std::fs::write(folder.path().join("ext"), "subjectAltName=IP:127.0.0.1\n").unwrap();
        let sign = "x509 -req -in leaf.csr -CA cert.pem -CAkey key.pem -set_serial 2 -extfile ext";
        let sign = format!("{sign} {hash} -days 20 -out leaf.pem");
        run(&mut openssl(folder.path(), &sign));
        passes(&folder, "-cert leaf.pem -key leaf.key");
    }
}
