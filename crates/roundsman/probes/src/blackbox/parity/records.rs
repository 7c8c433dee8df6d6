//! The text of DNS records, for native checks and `/probe`.

use testkit::fixtures::serve_udp;

use super::{TIMEOUT, agree, exporter};
use crate::tests::servers::{assert_passed, parsed, run_probe};

/// A name server that responds to every query with one record.
fn serve_record(kind: u16, data: &[u8]) -> String {
    let length = u16::try_from(data.len()).unwrap().to_be_bytes();
    let head = [
        [0xc0, 12],
        kind.to_be_bytes(),
        [0, 1],
        [0, 0],
        [0, 60],
        length,
    ];
    let record = [head.as_flattened(), data].concat();
    let address = serve_udp("127.0.0.1:0", move |query| {
        let mut response = [query, &record[..]].concat();
        (response[2], response[7]) = (0x81, 1);
        Some(response)
    });
    address.to_string()
}

fn exactly(text: &str) -> String {
    serde_json::Value::from(format!("^{}$", regex::escape(text))).to_string()
}

fn check(server: &str, kind: &str, expect: &str) -> crate::Probe {
    parsed(&format!(
        "dns: {{ name: a.test, type: {kind}, server: '{server}', expect: {{ {expect} }} }}"
    ))
}

fn module(kind: &str, line: &str) -> String {
    let rules = format!(
        "validate_answer_rrs: {{ fail_if_not_matches_regexp: [{}] }}",
        exactly(line)
    );
    format!("{{ prober: dns, dns: {{ query_name: a.test, query_type: {kind}, {rules} }} }}")
}

#[rustfmt::skip]
const RECORDS: &[(&str, u16, &[u8], &str)] = &[
    ("MX", 15, b"\0\x0a\x0dxn--bcher-kva\xc0\x0c", "10 xn--bcher-kva.a.test."),
    ("SOA", 6, b"\x02Ns\xc0\x0c\x03a.b\xc0\x0c\xff\0\0\0\xff\0\0\0\0\0\0\x03\0\0\0\x04\0\0\0\x05",
        r"Ns.a.test. a\.b.a.test. 4278190080 4278190080 3 4 5"),
    ("TXT", 16, b"\x06a \"\\\n\xff\x00\x01;", r#""a \"\\\010\255" "" ";""#),
    ("SRV", 33, b"\0\x01\0\x02\x01\xbb\0", "1 2 443 ."),
    ("NAPTR", 35, b"\0\x01\0\x02\x01U\x07E2U+sip\x06!\\1!x!\0", r#"1 2 "U" "E2U+sip" "!\\1!x!" ."#),
    ("HINFO", 13, b"\x03x86\x01L", r#""x86" "L""#),
    ("DS", 43, b"\x30\x39\x0d\x02\xab\xcd", "12345 13 2 ABCD"),
    ("SSHFP", 44, b"\x04\x02\xab\xcd", "4 2 ABCD"),
    ("RRSIG", 46, b"\0\x01\x0d\x02\0\0\0\x3c\0\x01\x51\x80\0\0\0\0\0\x07\x01a\0sig",
        "A 13 2 60 19700102000000 19700101000000 7 a. c2ln"),
    ("NSEC", 47, b"\x01b\0\0\x02\x40\x01\x01\x01\x40", "b. A MX CAA"),
    ("DNSKEY", 48, b"\x01\x01\x03\x0dkey!", "257 3 13 a2V5IQ=="),
    ("NSEC3", 50, b"\x01\0\0\x05\0\x06foobar\0\x01\x40", "1 0 5 - CPNMUOJ1E8 A"),
    ("TLSA", 52, b"\x03\x01\x01\xab\xcd", "3 1 1 abcd"),
    ("HTTPS", 65, HTTPS, r#"1 . alpn="h2,h3" port="443" ipv4hint="10.0.0.1,10.0.0.2""#),
    ("SVCB", 64, b"\0\0\x01b\0", "0 b."),
    ("URI", 256, b"\0\x01\0\x02ftp://a", r#"1 2 "ftp://a""#),
    ("CAA", 257, b"\x80\x05issueca.test; a=\"", r#"128 issue "ca.test; a=\"""#),
];
const HTTPS: &[u8] =
    b"\0\x01\0\0\x01\0\x06\x02h2\x02h3\0\x03\0\x02\x01\xbb\0\x04\0\x08\x0a\0\0\x01\x0a\0\0\x02";

#[test]
fn records_are_matched_in_presentation_format() {
    for (kind, number, data, text) in RECORDS {
        let server = serve_record(*number, data);
        let line = format!("a.test.\t60\tIN\t{kind}\t{text}");
        let probe = check(&server, kind, &format!("matches: {}", exactly(text)));
        agree(probe, &module(kind, &line), &server, true);
        let probe = check(&server, kind, &format!("not_matches: {}", exactly(text)));
        agree(probe, &module(kind, "other"), &server, false);
    }
}

#[test]
fn an_unknown_type_has_the_generic_format() {
    let server = serve_record(65_280, b"\xab\xcd");
    let probe = check(&server, "TYPE65280", r"records: ['\# 2 ABCD']");
    assert_eq!(probe.spec().tag(), 441);
    assert_passed(&run_probe(probe, TIMEOUT));
    let line = "a.test.\t60\tCLASS1\tTYPE65280\t\\# 2 abcd";
    assert!(exporter(&module("ANY", line), &server).contains("\nprobe_success 1"));
}

#[test]
fn a_native_check_also_accepts_the_output_of_dig_and_plain_text() {
    let digest = [&b"\0\x01\x0d\x02"[..], &[0xab; 32]].concat();
    for (kind, number, data, text) in [
        (
            "DS",
            43,
            &digest[..],
            format!("1 13 2 {} ABABABAB", "AB".repeat(28)),
        ),
        (
            "HTTPS",
            65,
            HTTPS,
            r#"1 . alpn="h2,h3" port=443 ipv4hint=10.0.0.1,10.0.0.2"#.to_owned(),
        ),
        ("TXT", 16, b"\x07v=spf1 \x04-all", "v=spf1 -all".to_owned()),
    ] {
        let probe = check(
            &serve_record(number, data),
            kind,
            &format!("records: ['{text}']"),
        );
        assert_passed(&run_probe(probe, TIMEOUT));
    }
}
