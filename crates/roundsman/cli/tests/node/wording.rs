//! The web UI explains a node's errors in the words of its forms.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::json;

use crate::support::client::{TOKEN, request};
use crate::support::node::Node;

#[test]
fn a_mail_server_without_starttls_leads_to_the_field_encryption() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = (&stream).write_all(b"220 mock\r\n");
            for _ in BufReader::new(&stream).lines().map_while(Result::ok) {
                let _ = (&stream).write_all(b"250 mock\r\n");
            }
        }
    });
    let node = Node::start_with_api(
        &format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]"),
        "targets: []",
    );
    let sink =
        json!({ "mail": { "server": server, "from": "a@example.org", "to": "b@example.org" } });
    assert_eq!(
        node.send("PUT", "/v1/sinks/mail", &sink.to_string()).status,
        201
    );
    node.create(
        "job",
        r#"{"push": {"every": "1s", "grace": "1s"}, "interval": "1s", "fall": 1}"#,
    );

    let bearer = format!("Bearer {TOKEN}");
    let page = || {
        request(
            "GET",
            &node.url("/notifications"),
            &[("authorization", &bearer)],
            "",
        )
        .text
    };
    node.wait("the advice is shown", || {
        page().contains("'None' in 'Encryption'")
    });
    assert!(!page().contains("tls: none"));
}
