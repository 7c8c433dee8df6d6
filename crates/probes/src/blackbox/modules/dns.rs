//! The `dns` section of a module.

use config_reader::{Decoder, Fields, Node, quote};

use super::http::{ip_protocol, tls};
use super::probers::source;
use super::values::{boolean, regexes, text, text_of, texts};
use super::{DnsModule, RecordRules, Warning, is_bare};
use crate::blackbox::dns::code_named;
use crate::dns::records::type_named;

const ANY: u16 = 255;
#[rustfmt::skip]
const CLASSES: &[(&str, u16)] = &[
    ("IN", 1), ("CS", 2), ("CH", 3), ("HS", 4), ("NONE", 254), ("ANY", 255),
];

fn class_named(name: &str) -> Option<u16> {
    CLASSES.iter().find(|it| it.0 == name).map(|it| it.1)
}

/// The number of an upper-case name, or `missing` if the key is not set.
fn number_of(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
    named: fn(&str) -> Option<u16>,
    missing: u16,
) -> u16 {
    let Some(node) = fields.take(key) else {
        return missing;
    };
    let given = text_of(decoder, key, &node).unwrap_or_default();
    if given.is_empty() {
        return missing;
    }
    let found = named(&given);
    let message = || {
        format!(
            "unknown '{key}' {}; names must be upper case",
            quote(&given)
        )
    };
    let found = decoder.value(node.at, found.ok_or_else(message));
    found.unwrap_or(missing)
}

pub(crate) fn dns(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> DnsModule {
    let at = node.at;
    let Some(mut all) = decoder.fields("'dns'", node) else {
        return DnsModule::default();
    };
    let fields = &mut all;
    let codes = texts(decoder, fields, "valid_rcodes");
    for code in codes.iter().filter(|code| code_named(code).is_none()) {
        let message = format!(
            "unknown response code {}; probes with this module fail",
            quote(code)
        );
        warnings.push((at, message));
    }
    let module = DnsModule {
        ip: ip_protocol(decoder, fields, warnings),
        source: source(decoder, fields),
        transport: text(decoder, fields, "transport_protocol"),
        over_tls: boolean(decoder, fields, "dns_over_tls").unwrap_or(false),
        tls: tls(decoder, fields),
        name: text(decoder, fields, "query_name"),
        kind: number_of(
            decoder,
            fields,
            "query_type",
            |name| type_named(name).map(u16::from),
            ANY,
        ),
        class: number_of(decoder, fields, "query_class", class_named, 1),
        is_recursive: boolean(decoder, fields, "recursion_desired").unwrap_or(true),
        codes: (!codes.is_empty()).then_some(codes),
        answer: rules(decoder, fields, "validate_answer_rrs"),
        authority: rules(decoder, fields, "validate_authority_rrs"),
        additional: rules(decoder, fields, "validate_additional_rrs"),
    };
    all.finish(decoder, &[]);
    if module.name.is_empty() {
        decoder.error(at, "'dns' needs a 'query_name'");
    }
    module
}

fn rules(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, key: &'static str) -> RecordRules {
    let node = fields.take(key).filter(|node| !is_bare(node));
    let Some(mut inner) = node.and_then(|node| decoder.fields("a rule for records", node)) else {
        return RecordRules::default();
    };
    let rules = RecordRules {
        matches: regexes(decoder, &mut inner, "fail_if_matches_regexp"),
        all_match: regexes(decoder, &mut inner, "fail_if_all_match_regexp"),
        not_matches: regexes(decoder, &mut inner, "fail_if_not_matches_regexp"),
        none_matches: regexes(decoder, &mut inner, "fail_if_none_matches_regexp"),
    };
    inner.finish(decoder, &[]);
    rules
}
