//! Values that several sections share: node names, secrets, networks and time zones.

use std::net::IpAddr;

use ipnet::IpNet;
use jiff::tz::TimeZone;
use model::SecretSource;
use model::redact::HIDDEN;

use crate::check::PLACEHOLDER_ERROR;
use crate::{Check, Decoder, Fields, Kind, Node, Position, Secret, message, quote, term};

/// Validates a node or zone name: 1 to 200 characters, without whitespace, control characters or
/// `,=@`, which separate names on the command line.
pub fn check_node_name(name: &str) -> Result<(), String> {
    let characters = name.chars().count();
    if !(1..=200).contains(&characters) {
        return Err(format!(
            "a node name or zone must have 1 to 200 characters, not {characters}"
        ));
    }
    if name.contains(|c: char| c.is_whitespace() || c.is_control() || ",=@".contains(c)) {
        return Err(
            "a node name or zone must not contain whitespace, control characters, ',', '=' or '@'"
                .to_owned(),
        );
    }
    Ok(())
}

/// Reads a secret from one of `keys`, as text or as a file name, and resolves it now.
pub fn secret(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    keys: (&'static str, &'static str),
) -> Option<Secret> {
    let (source, at) = secret_source(decoder, fields, keys.0, keys.1)?;
    decoder.resolved(at, &source)
}

/// Reads and validates a reference to a secret, given as text or as a file name.
pub fn secret_source(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    text_key: &'static str,
    file_key: &'static str,
) -> Option<(SecretSource, Position)> {
    let text = fields.take(text_key);
    let file = fields.take(file_key);
    if let (Some(text), Some(file)) = (&text, &file) {
        let message = message!(
            "{} and {} are mutually exclusive; remove one",
            term::key(text_key),
            term::key(file_key)
        );
        decoder.error(text.at.max(file.at), message);
    }

    if let Some(node) = text {
        // A literal empty password is intentional, but an empty variable is probably an error.
        let is_empty = matches!(&node.kind, Kind::Scalar { text, plain: false } if text.is_empty());
        let check = match text_key {
            "password" if is_empty => Check::PASSWORD,
            _ => Check::TOKEN,
        };
        let text = decoder.text(text_key, &node, check)?;
        return Some((SecretSource::Text(text), node.at));
    }

    let node = file?;
    let path = decoder.text(file_key, &node, Check::SECRET_FILE)?;
    Some((SecretSource::File(path), node.at))
}

/// Text to send to a target. The placeholder `***` is rejected.
pub fn sent_text(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    let text = decoder.text(key, node, Check::ANY)?;
    if *text == *HIDDEN {
        decoder.error(node.at, PLACEHOLDER_ERROR);
    }
    Some(text)
}

pub fn zone(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<TimeZone> {
    let text = decoder.expanded(key, node)?;
    let message = |_| {
        format!(
            "unknown time zone {}; use a name such as Europe/Berlin",
            quote(&text)
        )
    };
    decoder.value(node.at, TimeZone::get(&text).map_err(message))
}

/// An item of `allow_targets`: an IP address or a CIDR network.
pub fn network(decoder: &mut Decoder<'_>, node: &Node<'_>) -> Option<IpNet> {
    let text = decoder.expanded("allow_targets", node)?;
    let network = match text.parse::<IpAddr>() {
        Ok(address) => Ok(IpNet::from(address)),
        Err(_) => text.parse::<IpNet>().map_err(|_| {
            let text = quote(&text);
            format!("invalid network {text}; use CIDR notation, such as 10.0.0.0/8 or fd00::/8")
        }),
    };
    let network = decoder.value(node.at, network)?;
    if network.addr() != network.network() {
        let message = format!(
            "{network} has host bits set; did you mean {}?",
            network.trunc()
        );
        return decoder.fail(node.at, message);
    }
    Some(network)
}
