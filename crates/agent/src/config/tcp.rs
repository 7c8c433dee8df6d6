//! The `tcp` probe of a target, and `tls`, which is one for the sake of the certificate.

use health::{Probe, StartTls, Step, Tcp, Tls};
use serde_json::{Value, json};

use super::connection::{self, tls_or_not};
use super::export::{self, Object, hide_sent, put, put_some, word};
use super::http::sent_text;
use super::quantity::duration_text;
use super::take::{Fields, Reading, is_empty};
use super::verify::Check;
use super::yaml::{Kind, Node};

/// The most steps of a dialogue.
const STEPS_MAX: usize = 100;

/// The words for protocols that ask for TLS.
const STARTS: [(&str, StartTls); 5] = [
    ("smtp", StartTls::Smtp),
    ("imap", StartTls::Imap),
    ("pop3", StartTls::Pop3),
    ("ftp", StartTls::Ftp),
    ("postgres", StartTls::Postgres),
];

/// `host:port`, or a mapping.
pub(super) fn tcp(reading: &mut Reading<'_>, node: Node<'_>) -> Option<Probe> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = reading.text("tcp", &node, Check::Address)?;
        return Some(Probe::Tcp(Box::new(Tcp::connect(&address))));
    }
    let mut fields = reading.fields("'tcp'", node)?;
    if !fields.has("address") {
        reading.fault(fields.at, "'tcp' needs an 'address'");
    }
    let address = fields.read(reading, "address", |r, k, n| r.text(k, n, Check::Address));
    let is_denied =
        |node: &Node<'_>| matches!(&node.kind, Kind::Scalar { text, .. } if text == "false");
    let tls = fields
        .take("tls")
        .map(|node| (node.at, is_denied(&node), tls_or_not(reading, node)));
    let starttls = fields.read(reading, "starttls", |r, k, n| r.choice(k, n, &STARTS));
    let valid_for = fields.read_at(reading, "cert_valid_for", Reading::duration);
    let dialogue = fields.take("dialogue").and_then(|n| dialogue(reading, n));
    let family = connection::family(reading, &mut fields);
    let close = connection::close(reading, &mut fields);
    fields.finish(reading, &[]);
    let tls = match tls {
        Some((at, true, _)) if starttls.is_some() => {
            reading.fault(
                at,
                "'starttls' asks for TLS, and 'tls: false' forbids it; remove one",
            );
            None
        }
        Some((_, _, tls)) => tls,
        None => None,
    };
    let tls = tls.or_else(|| starttls.map(|_| Tls::default()));
    if let (Some((_, at)), None) = (valid_for, &tls) {
        let message = "'cert_valid_for' needs 'tls: true': without TLS there is no certificate";
        reading.fault(at, message);
    }
    Some(Probe::Tcp(Box::new(Tcp {
        address: address?,
        tls,
        cert_valid_for: valid_for.map(|(span, _)| span),
        starttls,
        dialogue: dialogue.unwrap_or_default(),
        family,
        close,
    })))
}

/// `host`, `host:port` or a mapping that says at once what elsewhere stands under `tls`.
pub(super) fn tls(reading: &mut Reading<'_>, node: Node<'_>) -> Option<Probe> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = reading.text("tls", &node, Check::AnyPort)?;
        let mut tcp = Tcp::connect(&address);
        tcp.tls = Some(Tls::default());
        return Some(Probe::Tls(Box::new(tcp)));
    }
    let mut fields = reading.fields("'tls'", node)?;
    if !fields.has("address") {
        reading.fault(fields.at, "'tls' needs an 'address'");
    }
    let address = fields.read(reading, "address", |r, k, n| r.text(k, n, Check::AnyPort));
    let tls = connection::tls_fields(reading, &mut fields);
    let tcp = Tcp {
        tls: Some(tls),
        starttls: fields.read(reading, "starttls", |r, k, n| r.choice(k, n, &STARTS)),
        cert_valid_for: fields.read(reading, "cert_valid_for", Reading::duration),
        family: connection::family(reading, &mut fields),
        close: connection::close(reading, &mut fields),
        ..Tcp::connect(address.as_deref().unwrap_or_default())
    };
    fields.finish(reading, &[]);
    address?;
    Some(Probe::Tls(Box::new(tcp)))
}

/// The steps of a dialogue, at least one.
pub(super) fn dialogue(reading: &mut Reading<'_>, node: Node<'_>) -> Option<Box<[Step]>> {
    let at = node.at;
    let items = reading.list("dialogue", node)?;
    if items.len() > STEPS_MAX {
        let message = format!("{} steps, at most {STEPS_MAX}", items.len());
        reading.fault(at, message);
        return None;
    }
    Some(items.into_iter().filter_map(|n| step(reading, n)).collect())
}

fn step(reading: &mut Reading<'_>, node: Node<'_>) -> Option<Step> {
    let at = node.at;
    if is_empty(&node) {
        reading.fault(at, ONE_OF_THREE);
        return None;
    }
    let mut fields = reading.fields("a step", node)?;
    let keys = ["send", "send_hex", "expect"];
    let count = keys.into_iter().filter(|key| fields.has(key)).count();
    let step = read_step(reading, &mut fields);
    fields.finish(reading, &[]);
    if count != 1 {
        reading.fault(at, ONE_OF_THREE);
    }
    step
}

fn read_step(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> Option<Step> {
    let send = fields.read(reading, "send", sent_text);
    let bytes = fields.read(reading, "send_hex", |r, k, n| {
        let text = r.expanded(k, n)?;
        r.value(n.at, from_hex(&text))
    });
    let expect = fields.read(reading, "expect", |r, k, n| r.text(k, n, Check::Pattern));
    let send = send.map(Step::Send).or(bytes.map(Step::Bytes));
    send.or(expect.map(Step::Expect))
}

const ONE_OF_THREE: &str = "a step is either 'send: text', 'send_hex: \"0a ff\"' or 'expect: regex'; write two steps for both";

fn from_hex(text: &str) -> Result<Box<[u8]>, String> {
    let digits: Vec<u8> = text.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| {
        let pair = std::str::from_utf8(pair).ok()?;
        let is_hex = pair.len() == 2 && pair.bytes().all(|b| b.is_ascii_hexdigit());
        is_hex.then(|| u8::from_str_radix(pair, 16).ok())?
    };
    let bytes: Option<Box<[u8]>> = digits.chunks(2).map(byte).collect();
    bytes.ok_or_else(|| "'send_hex' is pairs of hexadecimal digits, such as \"0a ff\"".to_owned())
}

/// A `tcp` probe as a PUT takes it.
pub(super) fn shown_tcp(tcp: &Tcp) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*tcp.address);
    if let Some(given) = &tcp.tls {
        let given = export::tls(given);
        let value = match given.is_empty() {
            true => Value::Bool(true),
            false => given.into(),
        };
        put(&mut out, "tls", value);
    }
    put_some(
        &mut out,
        "starttls",
        tcp.starttls.map(|start| word(&STARTS, start)),
    );
    if let Some(span) = tcp.cert_valid_for {
        put(&mut out, "cert_valid_for", duration_text(span));
    }
    if !tcp.dialogue.is_empty() {
        put(&mut out, "dialogue", shown_dialogue(&tcp.dialogue));
    }
    export::connection(&mut out, tcp.family, tcp.close);
    out
}

/// A `tls` probe as a PUT takes it.
pub(super) fn shown_tls(tcp: &Tcp) -> Object {
    let mut out = tcp.tls.as_ref().map(export::tls).unwrap_or_default();
    put(&mut out, "address", &*tcp.address);
    put_some(
        &mut out,
        "starttls",
        tcp.starttls.map(|start| word(&STARTS, start)),
    );
    if let Some(span) = tcp.cert_valid_for {
        put(&mut out, "cert_valid_for", duration_text(span));
    }
    export::connection(&mut out, tcp.family, tcp.close);
    out
}

pub(super) fn shown_dialogue(dialogue: &[Step]) -> Vec<Value> {
    let step = |step: &Step| match step {
        Step::Send(text) => json!({ "send": hide_sent(text) }),
        Step::Bytes(bytes) if bytes.len() > 4 => json!({ "send_hex": export::HIDDEN }),
        Step::Bytes(bytes) => {
            let pairs: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            json!({ "send_hex": pairs.join(" ") })
        }
        Step::Expect(pattern) => json!({ "expect": pattern }),
    };
    dialogue.iter().map(step).collect()
}
