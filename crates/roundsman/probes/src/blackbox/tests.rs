//! The options and metrics of `/probe` that native checks do not have.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::UdpSocket;
use std::os::unix::net::UnixListener;

use net::resolver::fake::FakeDns;
use testkit::fixtures::{
    Authority, TempFile, accept_tls, ok, read_request, respond_and_wait, respond_with, response,
    route, serve, serve_at, serve_https, serve_tls, set_years,
};
use tungstenite::Message;

use super::parity::{exporter, exporter_with};
use super::*;
use crate::grpc::tests::serve_recording;

const PASSED: &str = "\nprobe_success 1\n";
const FAILED: &str = "\nprobe_success 0\n";

#[track_caller]
fn assert_has(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is missing from:\n{output}");
    }
}

fn http(keys: &str) -> String {
    format!("{{ prober: http, http: {{ {keys} }} }}")
}

#[test]
fn loopback_is_allowed_and_other_denied_ranges_are_not() {
    let mut modules = Modules::default();
    modules.by_name.insert("a".into(), Arc::default());
    assert!(ProbeRequest::new(&modules, "b", "x", &[]).is_none());
    let denies = |allowed: &[IpNet], ip: &str| {
        let request = ProbeRequest::new(&modules, "a", "x", allowed).unwrap();
        request.guard.denies(ip.parse().unwrap())
    };
    assert_eq!(denies(&[], "127.0.0.1"), None);
    assert_eq!(denies(&[], "::1"), None);
    assert_eq!(denies(&[], "224.0.0.1"), Some("multicast"));
    assert_eq!(denies(&["224.0.0.0/4".parse().unwrap()], "224.0.0.1"), None);
}

#[test]
fn the_address_hash_matches_the_exporter() {
    assert_eq!(hash("127.0.0.1".parse().unwrap()), 3_668_918_509);
}

#[test]
fn only_a_wholly_encoded_target_is_decoded_again() {
    assert_eq!(decode_again("https%3A%2F%2Fa.test%2F"), "https://a.test/");
    for target in ["http://a.test/a%2Fb?c=d+e", "fe80::1%2f", "a.test"] {
        assert_eq!(decode_again(target), target);
    }
}

#[test]
fn the_token_request_has_its_own_proxy() {
    let tokens = respond_with(ok("access_token=direct"));
    let proxy = respond_with(ok("access_token=proxied"));
    let target = route(|request| ok(&request.contains("Bearer proxied").to_string()));
    let module = http(&format!(
        "fail_if_body_not_matches_regexp: ['true'], oauth2: {{ client_id: a, client_secret: b, \
         token_url: 'http://{tokens}/', proxy_url: 'http://{proxy}' }}"
    ));
    assert_has(&exporter(&module, &target.to_string()), &[PASSED]);
}

#[test]
fn an_oauth2_client_needs_no_secret() {
    let tokens = route(|request| {
        let has_header = request.to_lowercase().contains("authorization:");
        ok(&format!("access_token={has_header}"))
    });
    let target = route(|request| ok(&request.contains("Bearer false").to_string()));
    let module = http(&format!(
        "fail_if_body_not_matches_regexp: ['true'], \
         oauth2: {{ client_id: a, token_url: 'http://{tokens}/' }}"
    ));
    assert_has(&exporter(&module, &target.to_string()), &[PASSED]);
}

#[test]
fn a_module_with_an_unsupported_key_never_passes() {
    let target = respond_with(ok("")).to_string();
    let output = exporter(&http("enable_http3: true"), &target);
    assert_has(&output, &[FAILED, "does not support enable_http3"]);
}

#[test]
fn settings_that_the_exporter_rejects_are_errors() {
    for (section, error) in [
        ("http: { body: a, body_file: b }", "both set"),
        (
            "http: { http_headers: { host: { values: [a] } } }",
            "cannot set",
        ),
        ("http: { no_proxy: a }", "needs a 'proxy_url'"),
        (
            "http: { proxy_url: 'http://a', proxy_from_environment: true }",
            "conflicts",
        ),
        ("http: { tls_config: { ca: a, ca_file: b } }", "both set"),
        (
            "http: { fail_if_body_json_matches_cel: 'a b' }",
            "not valid CEL",
        ),
        (
            "tcp: { query_response: [{ expect: a, expect_bytes: b }] }",
            "both set",
        ),
        (
            "tcp: { query_response: [{ send: !!binary '?' }] }",
            "Base64",
        ),
        (
            "tcp: { query_response: [{ labels: [{ name: a }, { name: a }] }] }",
            "repeated",
        ),
        (
            "unix: { preferred_ip_protocol: ip4 }",
            "preferred_ip_protocol",
        ),
    ] {
        let text = format!("modules: {{ m: {{ prober: http, {section} }} }}");
        let errors = modules::parse("m.yml", text).unwrap_err();
        assert!(errors[0].message.contains(error), "{section}: {errors:?}");
    }
}

#[test]
fn headers_credentials_and_the_body_can_come_from_files() {
    let (key, body) = (
        TempFile::new(" k3y-in-a-file\n"),
        TempFile::new(b"\xff\x00"),
    );
    let (sender, requests) = std::sync::mpsc::channel();
    let address = serve(move |mut stream| {
        let (mut request, mut byte) = (Vec::new(), [0]);
        while !request.ends_with(b"\xff\x00") && stream.read_exact(&mut byte).is_ok() {
            request.extend(byte);
        }
        sender.send(request.escape_ascii().to_string()).unwrap();
        stream.write_all(ok("").as_bytes()).unwrap();
    });
    let module = http(&format!(
        "method: POST, body_file: {body}, compression: Identity, basic_auth: {{ username_file: {key} }}, \
         http_headers: {{ X-A: {{ values: [one], secrets: [two], files: [{key}] }} }}"
    ));
    let output = exporter(&module, &format!("HTTP://{address}"));
    assert_has(&output, &[PASSED, "\nprobe_timeout_seconds 10\n"]);
    let request = requests.recv().unwrap();
    let headers = r"X-A: one\r\nX-A: two\r\nX-A: k3y-in-a-file\r\nContent-Length: 2\r\n";
    assert_has(
        &request,
        &[headers, "Basic azN5LWluLWEtZmlsZTo=", "Blackbox-Exporter/"],
    );
    assert!(!request.contains("Accept-Encoding") && !request.contains("Content-Length: 0"));
    let output = exporter(&http("body_file: /missing"), &address.to_string());
    assert_has(&output, &[FAILED, "/missing"]);
}

#[test]
fn cel_rules_decide_the_result_and_their_metric() {
    let target = respond_with(ok(r#"{"up": true}"#)).to_string();
    for (keys, passes) in [
        ("fail_if_body_json_not_matches_cel: body.up", true),
        (
            "fail_if_body_json_matches_cel: '!body.up', fail_if_body_matches_regexp: [x]",
            true,
        ),
        ("fail_if_body_json_matches_cel: body.up", false),
        ("fail_if_body_json_matches_cel: body.down", false),
        (
            "fail_if_body_json_not_matches_cel: body.up, body_size_limit: 5B",
            false,
        ),
    ] {
        let metric = format!("\nprobe_failed_due_to_cel {}\n", u8::from(!passes));
        let result = if passes { PASSED } else { FAILED };
        assert_has(&exporter(&http(keys), &target), &[&metric, result]);
    }
    assert!(!exporter(&http(""), &target).contains("cel"));
}

#[test]
fn tls_settings_and_metrics_belong_to_one_hop() {
    let authority = Authority::default();
    let identity = authority.leaf(|it| it.serial_number = Some(vec![0x80, 1].into()));
    let ca = std::fs::read_to_string(authority.file.path()).unwrap();
    let module = http(&format!(
        "preferred_ip_protocol: ip4, tls_config: {{ ca: {ca:?}, server_name: shop.test }}"
    ));
    let direct = format!("https://{}", serve_https(identity.config()));
    assert_has(
        &exporter(&module, &direct),
        &[PASSED, "serialnumber=\"8001\""],
    );
    let redirect_to = |location: String| {
        let moved = response(302, &format!("Location: {location}\r\n"), "");
        let address = serve_tls(identity.config(), move |stream| {
            respond_and_wait(stream, &moved);
        });
        exporter(&module, &format!("https://{address}"))
    };
    let output = redirect_to(format!("http://{}", respond_with(ok(""))));
    assert!(
        output.contains(PASSED) && !output.contains("probe_ssl"),
        "{output}"
    );
    let port = serve_https(authority.issue("localhost").config()).port();
    let output = redirect_to(format!("https://localhost:{port}"));
    assert_has(&output, &[PASSED, "subjectalternative=\"localhost\""]);
    assert_eq!(output.matches("probe_ssl_last_chain_info{").count(), 1);
}

#[test]
fn the_chain_expiry_ignores_a_certificate_that_the_chain_does_not_need() {
    let authority = Authority::default();
    let until = |year| authority.leaf(|it| set_years(it, 1975, year));
    let mut identity = until(2100);
    identity.chain.extend(until(2000).chain);
    let target = serve_https(identity.config()).to_string();
    let ca = &authority.file;
    let module =
        format!("{{ prober: tcp, tcp: {{ tls: true, tls_config: {{ ca_file: {ca} }} }} }}");
    let metrics = [
        "cert_expiry 946684800\n",
        "timestamp_seconds 4102444800\n",
        PASSED,
    ];
    assert_has(&exporter(&module, &target), &metrics);
}

#[test]
fn a_relative_redirect_stays_at_the_resolved_address() {
    let address = serve_at("[::1]:0", |mut stream| {
        let reply = if read_request(&mut stream).starts_with("GET /next ") {
            ok("")
        } else {
            "HTTP/1.1 302 Found\r\nLocation: next\r\n\r\n".to_owned()
        };
        let _ = stream.write_all(reply.as_bytes());
    });
    let port = address.port();
    // A new lookup would prefer the IPv4 address, which accepts and never responds.
    let _silent = std::net::TcpListener::bind(("127.0.0.2", port));
    let dns = FakeDns::with_records(&[("shop.test.", &["127.0.0.2", "::1"])]);
    let output = exporter_with(dns.names(), &http(""), &format!("shop.test:{port}"));
    assert_has(&output, &[PASSED, "\nprobe_http_redirects 1\n"]);
}

#[test]
fn redirects_follow_the_rules_of_go() {
    let address = serve(|mut stream| {
        let (request, own) = (read_request(&mut stream), stream.local_addr().unwrap());
        let reply = if request.contains(" /next ") {
            ok(&request)
        } else {
            format!(
                "HTTP/1.1 301 Moved\r\nLocation: http://u:p@{own}/next\r\nContent-Length: 0\r\n\r\n"
            )
        };
        let _ = stream.write_all(reply.as_bytes());
    });
    let expected = format!("['^GET ', 'Host: {address}', 'Basic dTpw']");
    for keys in [
        &*format!(
            "method: PUT, headers: {{ Host: a.test }}, fail_if_body_not_matches_regexp: {expected}"
        ),
        "follow_redirects: false, valid_status_codes: [301], fail_if_body_matches_regexp: [x]",
    ] {
        assert_has(&exporter(&http(keys), &address.to_string()), &[PASSED]);
    }
}

#[test]
fn no_proxy_bypasses_the_proxy() {
    let proxy = respond_with("HTTP/1.1 403 Forbidden\r\n\r\n");
    let target = route(|_| ok("")).to_string();
    let keys = format!("proxy_url: 'http://{proxy}'");
    assert_has(&exporter(&http(&keys), &target), &["status_code 403"]);
    let output = exporter(&http(&format!("{keys}, no_proxy: 127.0.0.1")), &target);
    assert_has(&output, &[PASSED]);
}

#[test]
fn a_tcp_dialogue_can_be_binary_and_export_its_groups() {
    let target = serve(|mut stream| {
        let mut request = [0; 4];
        stream.read_exact(&mut request).unwrap();
        let peer = stream.peer_addr().unwrap().ip();
        let rest = format!("\nfrom {peer}\n");
        let _ = stream.write_all(&[&request[..3], rest.as_bytes()].concat());
    });
    let probe = |expected: &str| {
        let steps = format!(
            "[{{ send: !!binary AP+A }}, {{ expect_bytes: {expected} }}, {{ expect: '' }}, \
             {{ expect: '^(from)? ?(.*)', labels: [{{ name: z, value: $1 }}, {{ name: a-b, value: '${{2}}' }}] }}]"
        );
        let keys = format!("source_ip_address: 127.0.0.5, query_response: {steps}");
        exporter(
            &format!("{{ prober: tcp, tcp: {{ {keys} }} }}"),
            &target.to_string(),
        )
    };
    let labels = "\nprobe_expect_info{a_b=\"127.0.0.5\",z=\"from\"} 1\n";
    assert_has(
        &probe("!!binary AP+A"),
        &[PASSED, labels, "due_to_bytes 0\n"],
    );
    assert_has(
        &probe("!!binary AP+B"),
        &[FAILED, "due_to_bytes 1\n", r"\x00\xff\x80"],
    );
}

#[test]
fn a_unix_socket_is_probed_with_and_without_tls_and_its_data_is_not_logged() {
    fn reply(stream: impl Read + Write) {
        let (mut stream, mut line) = (BufReader::new(stream), String::new());
        let _ = stream.read_line(&mut line);
        let _ = stream
            .get_mut()
            .write_all(format!("private {line}").as_bytes());
    }
    let authority = Authority::default();
    let folder = tempfile::tempdir().unwrap();
    let listen = |name: &str, config: Option<rustls::ServerConfig>| {
        let path = folder.path().join(name);
        let listener = UnixListener::bind(&path).unwrap();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                match &config {
                    Some(config) => reply(accept_tls(config, stream)),
                    None => reply(stream),
                }
            }
        });
        path.display().to_string()
    };
    let plain = listen("plain", None);
    let secured = listen("tls", Some(authority.leaf(|_| {}).config()));
    let ca = &authority.file;
    let tls = format!("tls: true, tls_config: {{ ca_file: {ca}, server_name: shop.test }}");
    for (path, keys, step, expected) in [
        (&plain, "", "expect: PING$", PASSED),
        (&plain, "", "expect: PONG", "due_to_regex 1\n"),
        (&plain, "", "expect_bytes: PONG", "due_to_bytes 1\n"),
        (&secured, &*tls, "expect: PING$", PASSED),
        (
            &secured,
            &*tls,
            "expect: PING$",
            "probe_ssl_earliest_cert_expiry",
        ),
        (
            &secured,
            "tls: true",
            "expect: PING$",
            "requires 'server_name'",
        ),
        (&format!("{plain}.gone"), "", "expect: PING$", FAILED),
    ] {
        let module = format!(
            "{{ prober: unix, unix: {{ query_response: [{{ send: PING }}, {{ {step} }}], {keys} }} }}"
        );
        let output = exporter(&module, path);
        assert_has(&output, &[expected]);
        assert!(!output.contains("private"), "{output}");
    }
}

#[test]
fn a_websocket_dialogue_matches_each_message_in_turn() {
    use tungstenite::handshake::server::{Request, Response};
    let address = serve(|stream| {
        let mut greeting = String::new();
        let record = |request: &Request, response: Response| {
            let header = |name| request.headers()[name].to_str().unwrap();
            greeting = format!("hello {} {}", header("x-a"), header("authorization"));
            Ok(response)
        };
        let mut session = tungstenite::accept_hdr(stream, record).unwrap();
        let _ = session.send(Message::text(greeting));
        let _ = session.send(Message::text("second"));
        while let Ok(message @ Message::Text(_)) = session.read() {
            let _ = session.send(message);
        }
    });
    let probe = |steps: &str, target: &str| {
        let keys = "headers: { X-A: one }, http_config: { bearer_token: abc }";
        exporter(
            &format!("{{ prober: websocket, websocket: {{ {keys}, query_response: [{steps}] }} }}"),
            target,
        )
    };
    let url = format!("ws://{address}/");
    let steps = "{ expect: '^hello (.+) Bearer abc$', send: 'got $1' }, { expect: second }, { expect: ^got one$ }";
    let metrics = [
        PASSED,
        "upgraded 1\n",
        "status_code 101\n",
        "regex 0\n",
        "phase=\"transfer\"",
    ];
    assert_has(&probe(steps, &url), &metrics);
    assert_has(
        &probe("{ expect: second }", &url),
        &[FAILED, "upgraded 1\n", "regex 1\n"],
    );
    let plain = format!("ws://{}/", respond_with(ok("")));
    assert_has(
        &probe("", &plain),
        &[FAILED, "upgraded 0\n", "status_code 200\n"],
    );
    assert_has(&probe("", &address.to_string()), &[FAILED, "ws://"]);
}

#[test]
fn grpc_sends_metadata_and_has_no_certificate_metrics_without_tls() {
    let (address, requests) = serve_recording("127.0.0.1:0", None, |_| (0, Some(1)));
    let module = "{ prober: grpc, grpc: { metadata: { Key: [a, ü], id-bin: [x], te: [no] } } }";
    let output = exporter(module, &format!("http://{address}/path"));
    assert!(
        output.contains(PASSED) && !output.contains("probe_ssl"),
        "{output}"
    );
    let (authority, headers) = requests.recv().unwrap();
    assert_eq!(authority, address.to_string());
    assert!(headers.get_all("key").iter().eq(["a", "ü"].iter()));
    assert_eq!(headers["id-bin"], "eA");
    assert!(headers.get_all("te").iter().eq(["trailers"].iter()));
}

#[test]
fn dns_uses_the_source_address_and_evaluates_a_truncated_response() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let target = socket.local_addr().unwrap().to_string();
    let server = thread::spawn(move || {
        let mut packet = [0; 512];
        let (length, peer) = socket.recv_from(&mut packet).unwrap();
        // The flags for a response and for truncation.
        packet[2] |= 0x82;
        socket.send_to(&packet[..length], peer).unwrap();
        peer.ip().to_string()
    });
    let module = "{ prober: dns, dns: { query_name: a.test, source_ip_address: 127.0.0.5 } }";
    assert_has(&exporter(module, &target), &[PASSED, "truncated"]);
    assert_eq!(server.join().unwrap(), "127.0.0.5");
}

#[test]
fn icmp_uses_the_source_address_and_can_forbid_fragments() {
    if !testkit::enter_network() {
        return;
    }
    testkit::run(testkit::command("ip").args(["link", "set", "lo", "mtu", "1500"]));
    for (keys, result) in [
        ("payload_size: 3000", PASSED),
        ("payload_size: 3000, dont_fragment: true", FAILED),
        ("payload_size: 1400, dont_fragment: true", PASSED),
        ("source_ip_address: 127.0.0.5", PASSED),
        ("source_ip_address: '::1'", FAILED),
    ] {
        let module = format!("{{ prober: icmp, icmp: {{ {keys} }} }}");
        assert_has(&(exporter(&module, "127.0.0.1") + keys), &[result]);
    }
    assert_has(&exporter("{ prober: icmp }", "127.0.0.1:80"), &[FAILED]);
}

#[test]
fn header_rules_see_the_headers_that_the_exporter_sees() {
    let chunked = respond_with(
        "HTTP/1.1 200 OK\r\nConnection: x, Close\r\nTransfer-Encoding: chunked\r\nTrailer: X\r\n\
         Pragma: no-cache\r\n\r\n0\r\n\r\n",
    );
    let old = respond_with("HTTP/1.0 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    for (server, header, result) in [
        (chunked, "Connection", FAILED),
        (chunked, "Transfer-Encoding", FAILED),
        (chunked, "Trailer", FAILED),
        (chunked, "Cache-Control", PASSED),
        (old, "Connection", PASSED),
        (old, "Content-Length", PASSED),
        (old, "Cache-Control", FAILED),
    ] {
        let rule = format!("fail_if_header_not_matches: [{{ header: {header}, regexp: . }}]");
        assert_has(&exporter(&http(&rule), &server.to_string()), &[result]);
    }
}
