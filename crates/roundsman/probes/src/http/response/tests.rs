//! The response parser: framing, limits, and independence from how the input is split.

use proptest::prelude::*;

use super::*;

const OPTIONS: ReadOptions = ReadOptions {
    bodiless: false,
    head: true,
    redirect: true,
    body: Body::Store,
    max_body: 1_000,
};

/// Whether a response is complete, its status and its body.
type Read = Result<(bool, u16, Vec<u8>), Reason>;

fn read(pieces: &[&[u8]], options: ReadOptions) -> Read {
    let mut response = Response::new(options);
    for piece in pieces {
        response.feed(piece).map_err(|f| f.reason().unwrap())?;
    }
    let done = response.stage == Stage::Done;
    Ok((done, response.status(), response.body.clone()))
}

fn whole(text: &str) -> Read {
    read(&[text.as_bytes()], OPTIONS)
}

fn complete(status: u16, body: &str) -> Read {
    Ok((true, status, body.as_bytes().to_vec()))
}

#[test]
fn every_framing_delimits_the_body() {
    let chunks = "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n4;a=b\r\nrust\r\n1\r\n!\r\n0\r\nX: y\r\n\r\n";
    assert_eq!(whole(chunks), complete(200, "rust!"));
    assert_eq!(
        whole("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"),
        complete(200, "hi")
    );
    assert_eq!(
        whole("HTTP/1.1 204 No\r\nContent-Length: 9\r\n\r\n"),
        complete(204, "")
    );
    assert_eq!(whole("HTTP/1.1 304 No\r\n\r\n"), complete(304, ""));
    assert_eq!(
        whole("HTTP/1.0 200 OK\r\n\r\nto the end"),
        Ok((false, 200, b"to the end".to_vec()))
    );
    let head = ReadOptions {
        bodiless: true,
        ..OPTIONS
    };
    let response_text = b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n";
    assert_eq!(read(&[response_text], head), complete(200, ""));
}

#[test]
fn abbreviated_syntax_is_accepted() {
    assert_eq!(
        whole("HTTP/1.1 200\r\nContent-Length: 1\r\n\r\nx"),
        complete(200, "x")
    );
    assert_eq!(
        whole("HTTP/1.1 200 OK\nContent-Length: 1\n\nx"),
        complete(200, "x")
    );
    let chunks = "HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n1\nx\n0\n\n";
    assert_eq!(whole(chunks), complete(200, "x"));
    let twice = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 1, 1\r\n\r\nx";
    assert_eq!(whole(twice), complete(200, "x"));
    let empty = "HTTP/1.1 200 OK\r\nContent-Length:\r\nContent-Length: 1\r\n\r\nx";
    assert_eq!(whole(empty), complete(200, "x"));
}

#[test]
fn control_bytes_and_later_versions_are_accepted() {
    for odd in ["X: a\0b", "X: a\rb", "X: a"] {
        let response_text = format!("HTTP/1.2 200 OK\r\n{odd}\r\nContent-Length: 1\r\n\r\nx");
        assert_eq!(whole(&response_text), complete(200, "x"));
    }
}

#[test]
fn an_unused_content_length_is_ignored() {
    for length in ["x", "1\r\nContent-Length: 2", "-1"] {
        let empty = format!("HTTP/1.1 204 No Content\r\nContent-Length: {length}\r\n\r\n");
        assert_eq!(whole(&empty), complete(204, ""));
        let chunks = format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nTransfer-Encoding: chunked\r\n\r\n00000002  \r\nhi\r\n0000\r\n\r\n"
        );
        assert_eq!(whole(&chunks), complete(200, "hi"));
    }
}

#[test]
fn folded_headers_are_accepted() {
    let response_text = "HTTP/1.1 200 OK\r\n X-First: a\r\nTransfer-Encoding:\r\n chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    assert_eq!(whole(response_text), complete(200, "x"));
}

#[test]
fn interim_responses_are_skipped() {
    let response_text = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(whole(response_text), complete(200, ""));
    let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(12_000);
    assert_eq!(whole(&endless), Err(Reason::TooLarge));
}

#[test]
fn other_protocols_are_rejected_at_their_first_bytes() {
    assert_eq!(whole("SSH-2.0-OpenSSH_9.6\r\n"), Err(Reason::NotHttp));
    assert_eq!(whole("\r\nHTTP/1.1 200 OK\r\n\r\n"), Err(Reason::NotHttp));
    assert_eq!(whole("HTTP/1.1 2x0 OK\r\n\r\n"), Err(Reason::NotHttp));
    assert_eq!(whole("HT"), Ok((false, 0, Vec::new())));
    for body in [
        "xyz\r\n",
        "\r\n",
        "1\r\nxx",
        "-1\r\n",
        "fffffffffffffffff\r\n",
    ] {
        let text = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{body}");
        assert_eq!(whole(&text), Err(Reason::NotHttp), "{body:?}");
    }
    for length in ["1\r\nContent-Length: 2", "1, 2", "-1", "x", "1,"] {
        let text = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
        assert_eq!(whole(&text), Err(Reason::NotHttp), "{length:?}");
    }
}

#[test]
fn size_limits_are_enforced() {
    let declared = "HTTP/1.1 200 OK\r\nContent-Length: 1001\r\n\r\n";
    assert_eq!(whole(declared), Err(Reason::TooLarge));
    let until_close = format!("HTTP/1.1 200 OK\r\n\r\n{}", "x".repeat(1_001));
    assert_eq!(whole(&until_close), Err(Reason::TooLarge));
    let chunk = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3e9\r\n";
    assert_eq!(whole(chunk), Err(Reason::TooLarge));
    let head = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(HEAD_MAX));
    assert_eq!(whole(&head), Err(Reason::TooLarge));
    let many = format!("HTTP/1.1 200 OK\r\n{}\r\n", "X: y\r\n".repeat(200));
    assert_eq!(whole(&many), Ok((false, 200, Vec::new())));
    let exact = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n{}",
        "x".repeat(1_000)
    );
    assert!(whole(&exact).is_ok());
}

#[test]
fn only_a_close_before_the_end_is_an_error() {
    let ended = |text: &str| {
        let mut response = Response::new(OPTIONS);
        response.feed(text.as_bytes()).unwrap();
        response.end().map_err(|f| f.reason().unwrap())
    };
    assert_eq!(ended(""), Err(Reason::ClosedEarly));
    assert_eq!(ended("HTTP/1.1 200 OK\r\n"), Err(Reason::ClosedEarly));
    assert_eq!(
        ended("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nx"),
        Err(Reason::ClosedEarly)
    );
    assert_eq!(
        ended("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n"),
        Err(Reason::ClosedEarly)
    );
    assert_eq!(ended("HTTP/1.1 200 OK\r\n\r\nx"), Ok(()));
}

#[test]
fn a_connection_is_reusable_only_after_a_clean_end() {
    let reusable = |text: &str| {
        let mut response = Response::new(OPTIONS);
        response.feed(text.as_bytes()).unwrap();
        response.is_reusable()
    };
    assert!(reusable("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx"));
    assert!(reusable(
        "HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nContent-Length: 0\r\n\r\n"
    ));
    assert!(!reusable("HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n"));
    assert!(!reusable(
        "HTTP/1.1 200 OK\r\nConnection: foo, Close\r\nContent-Length: 0\r\n\r\n"
    ));
    assert!(!reusable("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nxy"));
    assert!(!reusable("HTTP/1.1 200 OK\r\n\r\nx"));
}

/// Responses with every framing, some of them invalid.
fn responses() -> impl Strategy<Value = Vec<u8>> {
    let valid = prop::sample::select(vec![
        "HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\nhello, world",
        "HTTP/1.1 100 C\r\n\r\nHTTP/1.1 200\nContent-Length: 3\n\nabc",
        "HTTP/1.1 500 No\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\nA;x=y\r\n0123456789\r\n0\r\nT: v\r\n\r\n",
        "HTTP/1.0 200 OK\r\nServer: x\r\n\r\nuntil the end",
        "HTTP/1.1 302 Found\r\nLocation: /x\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 204 No Content\r\n\r\n",
    ]);
    let broken = (
        valid,
        any::<prop::sample::Index>(),
        any::<u8>(),
        any::<bool>(),
    )
        .prop_map(|(text, at, byte, flip)| {
            let mut bytes = text.as_bytes().to_vec();
            let at = at.index(bytes.len());
            if flip {
                bytes[at] = byte;
            } else {
                bytes.truncate(at);
            }
            bytes
        });
    prop_oneof![broken, prop::collection::vec(any::<u8>(), 0..200)]
}

proptest! {
    #[test]
    fn the_parser_never_panics_and_splitting_does_not_matter(
        bytes in responses(),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..12),
    ) {
        let mut at: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len() + 1)).collect();
        at.sort_unstable();
        let mut pieces = Vec::new();
        let mut from = 0;
        for to in at {
            pieces.push(&bytes[from..to]);
            from = to;
        }
        pieces.push(&bytes[from..]);
        let single: Vec<&[u8]> = bytes.chunks(1).collect();
        let expected = read(&[&bytes], OPTIONS);
        prop_assert_eq!(read(&pieces, OPTIONS), expected.clone());
        prop_assert_eq!(read(&single, OPTIONS), expected);
    }
}

#[test]
fn header_rules_copy_little_of_the_body_and_do_not_count_it() {
    let options = ReadOptions {
        body: Body::Skip(299),
        ..OPTIONS
    };
    let mut response = Response::new(options).sampled(Sampling {
        expected: crate::http::expect::Statuses::new(&[]),
        has_header_rules: true,
    });
    let head = b"HTTP/1.1 200 OK\r\nContent-Length: 9000\r\n\r\n";
    let bytes = [&head[..], &[b'x'; 9_000]].concat();
    assert_eq!(response.feed(&bytes), Ok(true));
    assert_eq!(response.decoded_size_max(), head.len());
    assert_eq!(response.start(), Some(("x".repeat(1_024), true)));
}
