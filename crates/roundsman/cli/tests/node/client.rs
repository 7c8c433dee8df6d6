//! What the CLI takes from its environment: the trusted certificates and the author.

use std::process::Command;

use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::{roundsman_with, run};

/// Creates `NAME.pem` and `NAME.key` in the node's directory.
fn create_certificate(node: &Node, name: &str, flags: &str) {
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=checks \
         -out {name}.pem -keyout {name}.key {flags}"
    );
    run(Command::new("openssl")
        .current_dir(node.path(""))
        .args(arguments.split_whitespace()))
    .success();
}

#[test]
fn a_certificate_from_openssl_req_is_accepted_only_if_it_is_trusted() {
    if Command::new("openssl").arg("version").output().is_err() {
        testkit::skip("needs openssl");
        return;
    }
    let issued = "-subj /CN=node -CA other.pem -CAkey other.key -addext basicConstraints=CA:FALSE";
    let named = "-addext subjectAltName=IP:HOST";
    for (flags, trusted, error) in [
        ("", "own", None),
        (named, "own", None),
        (&format!("{issued} {named}"), "other", None),
        ("", "other", Some("set SSL_CERT_FILE")),
        (named, "other", Some("set SSL_CERT_FILE")),
        (issued, "other", Some("has no subjectAltName")),
        (
            "-addext subjectAltName=DNS:a.example",
            "own",
            Some("valid for a.example"),
        ),
    ] {
        let mut node = Node::prepare(&[], &[], "");
        create_certificate(&node, "other", "");
        create_certificate(
            &node,
            "own",
            &flags.replace("HOST", &node.address.ip().to_string()),
        );
        let [cert, key] = ["own.pem", "own.key"].map(|name| node.path(name));
        node.write_api_config(
            &format!("tls: {{ cert_file: '{cert}', key_file: '{key}' }}"),
            "",
        );
        node.spawn();
        let (api, file) = (
            format!("https://{}", node.address),
            node.path(&format!("{trusted}.pem")),
        );
        let list = || roundsman_with(&["silences", "--api", &api], &[("SSL_CERT_FILE", &file)]);
        node.wait(
            &format!("'{flags}' with {trusted}.pem gives {error:?}"),
            || match error {
                None => list().code == 0,
                Some(error) => list().err.contains(error),
            },
        );
    }
}

#[test]
fn without_a_user_name_the_token_is_the_author() {
    let closed = testkit::free_address();
    let node = Node::start(&format!(
        "targets: [{{ name: db, tcp: '{closed}', interval: 1s, fall: 1 }}]"
    ));
    node.wait_state("db", "down");
    let cli = |arguments: &str| {
        let mut command = Command::new(testkit::roundsman!());
        command.env_remove("USER").env("ROUNDSMAN_TOKEN", TOKEN);
        run(command
            .args(arguments.split(' '))
            .args(["--api", &node.url("")]))
        .success()
    };
    cli("ack db");
    assert!(cli("explain db").contains("acknowledged by admin"));
    cli("silence db --for 1h --why upgrade");
    assert!(cli("silences").contains("by admin: upgrade"));
}
