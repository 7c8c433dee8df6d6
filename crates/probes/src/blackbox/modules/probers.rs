//! The `tcp`, `icmp` and `grpc` sections of a module.

use config_reader::{Decoder, Fields, Node};

use super::http::{ip_protocol, tls};
use super::values::{boolean, integer, list, regex, text, text_of};
use super::{GrpcModule, IcmpModule, QueryResponse, TcpModule, Warning, is_bare};

/// The largest payload of an IPv4 echo request.
const PAYLOAD_MAX: u32 = 65_507;

pub(crate) fn tcp(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> TcpModule {
    let Some(mut fields) = decoder.fields("'tcp'", node) else {
        return TcpModule::default();
    };
    let mut dialogue = Vec::new();
    for node in list(decoder, &mut fields, "query_response") {
        dialogue.extend(query_response(decoder, node, warnings));
    }
    ignored(&mut fields, &["source_ip_address"], warnings);
    let module = TcpModule {
        ip: ip_protocol(decoder, &mut fields, warnings),
        dialogue,
        uses_tls: boolean(decoder, &mut fields, "tls").unwrap_or(false),
        tls: tls(decoder, &mut fields),
    };
    fields.finish(decoder, &[]);
    module
}

fn query_response(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> Option<QueryResponse> {
    if is_bare(&node) {
        return None;
    }
    let mut fields = decoder.fields("an entry of 'query_response'", node)?;
    let expected = fields.take("expect");
    let written = expected
        .as_ref()
        .and_then(|n| text_of(decoder, "expect", n));
    if let (Some(node), Some(text)) = (&expected, &written)
        && text.starts_with("^+")
    {
        let message = "'^+' repeats the start of the line instead of matching '+'; use '^\\+'";
        warnings.push((node.at, message.to_owned()));
    }
    let is_given = written.is_some_and(|text| !text.is_empty());
    let expect = expected.filter(|_| is_given);
    let query_response = QueryResponse {
        expect: expect.and_then(|node| regex(decoder, "expect", &node)),
        send: text(decoder, &mut fields, "send"),
        starts_tls: boolean(decoder, &mut fields, "starttls").unwrap_or(false),
    };
    fields.finish(decoder, &[]);
    Some(query_response)
}

/// Warns about keys that are accepted but have no effect.
pub(crate) fn ignored(fields: &mut Fields<'_>, keys: &[&'static str], warnings: &mut Vec<Warning>) {
    for key in keys {
        if let Some(node) = fields.take(key).filter(|node| !is_bare(node)) {
            let message = format!("'{key}' is not supported in this version and has no effect");
            warnings.push((node.at, message));
        }
    }
}

pub(crate) fn icmp(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> IcmpModule {
    let at = node.at;
    let Some(mut fields) = decoder.fields("'icmp'", node) else {
        return IcmpModule::default();
    };
    ignored(
        &mut fields,
        &["source_ip_address", "dont_fragment"],
        warnings,
    );
    let mut number = |key, most: u32| {
        let value = fields.take(key).and_then(|n| integer(decoder, key, &n));
        let value = value.unwrap_or_default();
        u32::try_from(value)
            .ok()
            .filter(|&v| v <= most)
            .unwrap_or_else(|| {
                decoder.error(at, format!("'{key}' must be from 0 to {most}, not {value}"));
                0
            })
    };
    let (payload, ttl) = (number("payload_size", PAYLOAD_MAX), number("ttl", 255));
    let module = IcmpModule {
        ip: ip_protocol(decoder, &mut fields, warnings),
        payload: usize::try_from(payload).unwrap_or_default(),
        ttl,
    };
    fields.finish(decoder, &[]);
    module
}

pub(crate) fn grpc(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> GrpcModule {
    let Some(mut fields) = decoder.fields("'grpc'", node) else {
        return GrpcModule::default();
    };
    let module = GrpcModule {
        ip: ip_protocol(decoder, &mut fields, warnings),
        service: text(decoder, &mut fields, "service"),
        uses_tls: boolean(decoder, &mut fields, "tls").unwrap_or(false),
        tls: tls(decoder, &mut fields),
    };
    fields.finish(decoder, &[]);
    module
}
