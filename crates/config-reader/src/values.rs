//! Values that several sections share: secrets, networks and time zones.

use std::net::IpAddr;

use health::SecretSource;
use health::redact::HIDDEN;
use ipnet::IpNet;
use jiff::tz::TimeZone;

use crate::check::Check;
use crate::decode::{Decoder, Fields};
use crate::error::{Position, shown};
use crate::secret::Secret;
use crate::yaml::{Kind, Node};

pub fn secret(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    keys: (&'static str, &'static str),
) -> Option<Secret> {
    let (source, at): (SecretSource, Position) = secret_source(decoder, fields, keys.0, keys.1)?;
    decoder.resolved(at, &source)
}

/// A time zone by its name.
pub fn zone(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<TimeZone> {
    let text = decoder.expanded(key, node)?;
    let zone = TimeZone::get(&text).map_err(|_| {
        format!(
            "there is no time zone {}; write one such as Europe/Berlin",
            shown(&text)
        )
    });
    decoder.value(node.at, zone)
}

/// A secret given as text or as a file, and where it stands.
///
/// Text is checked once expanded; the file must be readable.
pub fn secret_source(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    text_key: &'static str,
    file_key: &'static str,
) -> Option<(SecretSource, Position)> {
    let (text, file) = (fields.take(text_key), fields.take(file_key));
    if let (Some(text), Some(file)) = (&text, &file) {
        let message = format!("'{text_key}' and '{file_key}' are both given; keep one");
        decoder.error(text.at.max(file.at), message);
    }
    if let Some(node) = text {
        // Written empty it is meant so; a variable that is empty was forgotten.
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

/// A text that is sent to the target; `***` is none.
pub fn sent_text(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    let text = decoder.text(key, node, Check::ANY)?;
    if *text == *HIDDEN {
        let message =
            "'***' is shown in place of a secret and is not one; write the secret or ${NAME}";
        decoder.error(node.at, message);
    }
    Some(text)
}

pub fn network(decoder: &mut Decoder<'_>, node: &Node<'_>) -> Option<IpNet> {
    let text = decoder.expanded("allow_targets", node)?;
    let network = match text.parse::<IpAddr>() {
        Ok(address) => Ok(IpNet::from(address)),
        Err(_) => text.parse::<IpNet>().map_err(|_| {
            let text = shown(&text);
            format!("{text} is not a network; write one such as 10.0.0.0/8 or fd00::/8")
        }),
    };
    let network = decoder.value(node.at, network)?;
    if network.addr() != network.network() {
        let message = format!(
            "{network} has bits beyond its prefix; write {}",
            network.trunc()
        );
        decoder.error(node.at, message);
        return None;
    }
    Some(network)
}
