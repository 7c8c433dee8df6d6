//! The servers: statuses, framings, unusual headers, redirects, certificates and names.
//!
//! A successful response contains `ready`.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::fixture::{Certificate, End, Handler, Server};

const BODY: &str = "all is ready";

/// All servers, with unique names.
pub(crate) fn all() -> Vec<Server> {
    let mut all = Vec::new();
    all.extend(statuses());
    all.extend(framings());
    all.extend(heads());
    all.extend(redirects());
    all.extend(cookies());
    all.extend(certificates());
    all.extend(names());
    all
}

fn plain(name: String, response: Vec<u8>) -> Server {
    Server {
        name,
        host: "127.0.0.1",
        certificate: Certificate::Nothing,
        response: Box::new(move |_| response.clone()),
        end: End::Close,
    }
}

/// A response in one of three framings.
fn framed(line: &str, headers: &str, framing: &str) -> Vec<u8> {
    let length = BODY.len();
    let (header, body) = match framing {
        "length" => (format!("Content-Length: {length}\r\n"), BODY.to_owned()),
        "chunks" => (
            "Transfer-Encoding: chunked\r\n".to_owned(),
            format!("{length:x}\r\n{BODY}\r\n0\r\n\r\n"),
        ),
        _ => (String::new(), BODY.to_owned()),
    };
    format!("{line}\r\n{headers}{header}\r\n{body}").into_bytes()
}

const FRAMINGS: [&str; 3] = ["length", "chunks", "close"];

fn statuses() -> Vec<Server> {
    let mut all = Vec::new();
    for status in [
        "200 OK",
        "200",
        "200 ",
        "200  OK",
        "201 Created",
        "202 Accepted",
        "203 Other",
        "206 Partial",
        "207 Multi",
        "226 IM",
        "299 Odd",
        "300 Choices",
        "304 Same",
        "305 Proxy",
        "400 Bad",
        "401 Who",
        "403 No",
        "404 Not",
        "410 Gone",
        "418 Teapot",
        "429 Slow",
        "451 Law",
        "500 Oh",
        "502 Bad",
        "503 Busy",
        "504 Late",
        "599 Odd",
    ] {
        for framing in FRAMINGS {
            for version in ["1.1", "1.0"] {
                if version == "1.0" && (framing == "chunks" || !status.starts_with("200")) {
                    continue;
                }
                let line = format!("HTTP/{version} {status}");
                let name = format!("status {status:?} {version} {framing}");
                all.push(plain(name, framed(&line, "", framing)));
            }
        }
    }
    let empty = b"HTTP/1.1 204 None\r\nX: y\r\n\r\n".to_vec();
    all.push(plain("status 204".to_owned(), empty));
    all
}

fn framings() -> Vec<Server> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer
        .write_all(BODY.as_bytes())
        .expect("writing to a Vec succeeds");
    let packed = packer.finish().expect("writing to a Vec succeeds");
    let gzip = format!(
        "Content-Encoding: gzip\r\nContent-Length: {}\r\n\r\n",
        packed.len()
    );
    let chunked = "Transfer-Encoding: chunked\r\n\r\n";
    let texts = [
        (
            "pieces",
            format!("{chunked}4\r\nall \r\n8\r\nis ready\r\n0\r\n\r\n"),
        ),
        (
            "extensions",
            format!("{chunked}c;a=b\r\n{BODY}\r\n0;c\r\n\r\n"),
        ),
        (
            "trailers",
            format!("{chunked}c\r\n{BODY}\r\n0\r\nX-Sum: 1\r\n\r\n"),
        ),
        (
            "padded with spaces",
            format!("{chunked}c   \r\n{BODY}\r\n0  \r\n\r\n"),
        ),
        (
            "padded with zeros",
            format!("{chunked}0000000c\r\n{BODY}\r\n000\r\n\r\n"),
        ),
        (
            "upper case",
            format!("Transfer-Encoding: Chunked\r\n\r\nC\r\n{BODY}\r\n0\r\n\r\n"),
        ),
        ("no last chunk", format!("{chunked}c\r\n{BODY}\r\n")),
        ("no last line", format!("{chunked}c\r\n{BODY}\r\n0\r\n")),
        ("half a chunk", format!("{chunked}20\r\n{BODY}")),
        (
            "no hexadecimal",
            format!("{chunked}zz\r\n{BODY}\r\n0\r\n\r\n"),
        ),
        (
            "chunks and a wrong length",
            format!("Content-Length: 3\r\n{chunked}c\r\n{BODY}\r\n0\r\n\r\n"),
        ),
        (
            "chunks and two lengths",
            format!("Content-Length: 3\r\nContent-Length: 4\r\n{chunked}c\r\n{BODY}\r\n0\r\n\r\n"),
        ),
        (
            "length twice",
            format!("Content-Length: 12\r\nContent-Length: 12\r\n\r\n{BODY}"),
        ),
        (
            "length as a list",
            format!("Content-Length: 12, 12\r\n\r\n{BODY}"),
        ),
        (
            "two lengths",
            format!("Content-Length: 12\r\nContent-Length: 13\r\n\r\n{BODY}"),
        ),
        (
            "length in detail",
            format!("Content-Length: twelve\r\n\r\n{BODY}"),
        ),
        (
            "negative length",
            format!("Content-Length: -12\r\n\r\n{BODY}"),
        ),
        ("empty length", format!("Content-Length:\r\n\r\n{BODY}")),
        (
            "too long a length",
            format!("Content-Length: 99\r\n\r\n{BODY}"),
        ),
        (
            "too short a length",
            format!("Content-Length: 12\r\n\r\n{BODY} and more"),
        ),
        (
            "gzip that is none",
            format!("Content-Encoding: gzip\r\nContent-Length: 12\r\n\r\n{BODY}"),
        ),
        (
            "identity",
            format!("Content-Encoding: identity\r\nContent-Length: 12\r\n\r\n{BODY}"),
        ),
        ("nothing", "\r\n".into()),
        ("length 0", "Content-Length: 0\r\n\r\n".into()),
    ];
    let mut parts = texts.map(|(name, text)| (name, text.into_bytes())).to_vec();
    parts.push(("gzip", [gzip.as_bytes(), &packed].concat()));
    let mut all = Vec::new();
    for (name, rest) in parts {
        for end in [End::Close, End::Hold, End::Reset] {
            let needs_close =
                rest.starts_with(b"\r\n") || name.starts_with("no ") || name.contains("half");
            let is_short = name == "too long a length"
                || name.contains("length in")
                || name.contains("empty length");
            if end == End::Hold && (needs_close || is_short) {
                // Such a server would only test each client's timeout.
                continue;
            }
            let response = [b"HTTP/1.1 200 OK\r\n", &rest[..]].concat();
            let name = format!("framing {name}, {end:?}");
            all.push(Server {
                end,
                ..plain(name, response)
            });
        }
    }
    all
}

fn heads() -> Vec<Server> {
    let long = format!("X-Long: {}\r\n", "x".repeat(100_000));
    let many: String = (0..150).map(|n| format!("X-{n}: y\r\n")).collect();
    let odd: Vec<(&str, &str)> = vec![
        ("folded", "X-Folded: a\r\n  b\r\n"),
        ("folded with a tab", "X-Folded: a\r\n\tb\r\n"),
        ("space before the colon", "X-Spaced : a\r\n"),
        ("space before the first name", " X-First: a\r\n"),
        ("no colon", "X-Without\r\n"),
        ("no name", ": a\r\n"),
        ("no value", "X-Empty:\r\n"),
        ("no space after the colon", "X-Tight:a\r\n"),
        ("a space in a name", "X Spaced: a\r\n"),
        ("a control character", "X-Odd: a\u{1}b\r\n"),
        ("a zero", "X-Odd: a\0b\r\n"),
        ("characters beyond ASCII", "X-Odd: äö\r\n"),
        ("a name beyond ASCII", "X-Ä: a\r\n"),
        ("lines without CR", "X-Bare: a\n"),
        ("a lonely CR", "X-Odd: a\rb\r\n"),
        ("trailing spaces", "X-Odd: a   \r\n"),
        ("a long header", &long),
        ("many headers", &many),
        (
            "cookies",
            "Set-Cookie: a=b; Path=/\r\nSet-Cookie: a=c; Path=/\r\n",
        ),
        (
            "an upgrade offered",
            "Upgrade: h2,h2c\r\nConnection: Upgrade\r\n",
        ),
        ("a refresh", "Refresh: 0; url=/other\r\n"),
        ("a location", "Location: /other\r\n"),
    ];
    let mut all = Vec::new();
    for (name, headers) in odd {
        for framing in FRAMINGS {
            let response = framed("HTTP/1.1 200 OK", headers, framing);
            all.push(plain(format!("head {name}, {framing}"), response));
        }
    }
    for (name, start) in [
        ("100 first", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK"),
        (
            "103 first",
            "HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 200 OK",
        ),
        ("an empty line first", "\r\nHTTP/1.1 200 OK"),
        ("lower case", "http/1.1 200 OK"),
        ("version 1.2", "HTTP/1.2 200 OK"),
        ("version 2", "HTTP/2 200 OK"),
        ("a stream's version", "ICY 200 OK"),
        ("a status of letters", "HTTP/1.1 abc OK"),
        ("a status of two digits", "HTTP/1.1 20 OK"),
        ("a status of four digits", "HTTP/1.1 2000 OK"),
        ("a reason beyond ASCII", "HTTP/1.1 200 Schön"),
        ("another protocol", "SSH-2.0-OpenSSH_9.2"),
    ] {
        all.push(plain(format!("start {name}"), framed(start, "", "length")));
    }
    all
}

/// Redirects `/` to `location`. Paths under `/ready` return 200, and all others 404.
fn redirecting(line: &str, location: &'static [u8]) -> Handler {
    let line = line.to_owned();
    Box::new(move |request| {
        let path = request.split(' ').nth(1).unwrap_or_default();
        if path.starts_with("/ready") {
            return framed("HTTP/1.1 200 OK", "", "length");
        }
        if path != "/" {
            return framed("HTTP/1.1 404 Not", "", "length");
        }
        let head = format!("HTTP/1.1 {line}\r\nContent-Length: 0\r\n");
        [head.as_bytes(), location, b"\r\n"].concat()
    })
}

fn redirects() -> Vec<Server> {
    let mut all = Vec::new();
    for line in [
        "301 Moved",
        "302 Found",
        "303 Other",
        "307 Same",
        "308 Same",
    ] {
        let locations: [(&str, &'static [u8]); 18] = [
            ("a path", b"Location: /ready\r\n"),
            ("a relative path", b"Location: ready\r\n"),
            ("dots", b"Location: a/../ready\r\n"),
            ("a query", b"Location: /ready?a=b&c=d\r\n"),
            ("a fragment", b"Location: /ready#there\r\n"),
            ("a space", b"Location: /ready for you\r\n"),
            ("spaces around it", b"Location:   /ready  \r\n"),
            ("bytes of Latin-1", b"Location: /ready/caf\xe9\r\n"),
            ("bytes of UTF-8", b"Location: /ready/caf\xc3\xa9\r\n"),
            ("escapes", b"Location: /ready/caf%C3%A9\r\n"),
            ("a missing page", b"Location: /elsewhere\r\n"),
            ("itself", b"Location: /\r\n"),
            ("nothing", b"Location: \r\n"),
            ("no Location", b""),
            (
                "two of them",
                b"Location: /ready\r\nLocation: /elsewhere\r\n",
            ),
            ("another scheme", b"Location: ftp://127.0.0.1/ready\r\n"),
            ("no host", b"Location: http:///ready\r\n"),
            ("lower case", b"location: /ready\r\n"),
        ];
        for (name, location) in locations {
            let server = plain(format!("redirect {line} to {name}"), Vec::new());
            let response = redirecting(line, location);
            all.push(Server { response, ..server });
        }
    }
    all
}

fn cookies() -> Vec<Server> {
    let all = [
        ("plain", "seen=1"),
        ("with a path", "seen=1; Path=/"),
        ("for no scripts", "seen=1; HttpOnly; SameSite=Lax"),
        ("that is over", "seen=1; Max-Age=0"),
        ("for elsewhere", "seen=1; Path=/elsewhere"),
        ("for another host", "seen=1; Domain=other.example"),
        ("for https", "seen=1; Secure"),
    ];
    let all = all.map(|(name, cookie)| {
        let server = plain(format!("cookie {name}"), Vec::new());
        let response: Handler = Box::new(move |request| {
            if request.contains("seen=1") {
                return framed("HTTP/1.1 200 OK", "", "length");
            }
            let headers = format!("Set-Cookie: {cookie}\r\nLocation: /\r\n");
            framed("HTTP/1.1 302 Found", &headers, "length")
        });
        Server { response, ..server }
    });
    all.into()
}

fn certificates() -> Vec<Server> {
    let mut all = Vec::new();
    for certificate in [
        Certificate::Good,
        Certificate::Expired,
        Certificate::NotYetValid,
        Certificate::OtherName,
        Certificate::Untrusted,
    ] {
        for framing in FRAMINGS {
            let response = framed("HTTP/1.1 200 OK", "", framing);
            let server = plain(format!("certificate {certificate:?} {framing}"), response);
            let host = "localhost";
            all.push(Server {
                certificate,
                host,
                ..server
            });
        }
    }
    all
}

fn names() -> Vec<Server> {
    let hosts = [
        "localhost",
        "LocalHost",
        "[::1]",
        "127.1",
        "2130706433",
        "0x7f.1",
        "good.test",
        "good.test.",
        "GOOD.test",
        "under_score.test",
        "first-refuses.test",
        "alias.test",
        "a.b.c.d.e.f.test",
        "two.test",
        "empty.test",
        "failing.test",
        "refused.test",
        "missing.test",
    ];
    let server = |host| {
        let server = plain(
            format!("name {host}"),
            framed("HTTP/1.1 200 OK", "", "length"),
        );
        Server { host, ..server }
    };
    hosts.map(server).into()
}
