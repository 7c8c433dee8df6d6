//! The `dns` section of a module.

use config_reader::{Decoder, Fields, Node, quote};

use super::http::{ip_protocol, tls};
use super::probers::ignored;
use super::values::{boolean, list, regexes, text, text_of};
use super::{DnsModule, RecordRules, Warning, is_bare};

/// The record types that the exporter accepts, with their numbers.
#[rustfmt::skip]
const TYPES: &[(&str, u16)] = &[
    ("A", 1), ("NS", 2), ("MD", 3), ("MF", 4), ("CNAME", 5), ("SOA", 6), ("MB", 7), ("MG", 8),
    ("MR", 9), ("NULL", 10), ("PTR", 12), ("HINFO", 13), ("MINFO", 14), ("MX", 15), ("TXT", 16),
    ("RP", 17), ("AFSDB", 18), ("X25", 19), ("ISDN", 20), ("RT", 21), ("NSAP-PTR", 23), ("SIG", 24),
    ("KEY", 25), ("PX", 26), ("GPOS", 27), ("AAAA", 28), ("LOC", 29), ("NXT", 30), ("EID", 31),
    ("NIMLOC", 32), ("SRV", 33), ("ATMA", 34), ("NAPTR", 35), ("KX", 36), ("CERT", 37),
    ("DNAME", 39), ("APL", 42), ("DS", 43), ("SSHFP", 44), ("RRSIG", 46), ("NSEC", 47),
    ("DNSKEY", 48), ("DHCID", 49), ("NSEC3", 50), ("NSEC3PARAM", 51), ("TLSA", 52), ("SMIMEA", 53),
    ("HIP", 55), ("RKEY", 57), ("TALINK", 58), ("CDS", 59), ("CDNSKEY", 60), ("OPENPGPKEY", 61),
    ("CSYNC", 62), ("ZONEMD", 63), ("SVCB", 64), ("HTTPS", 65), ("SPF", 99), ("NID", 104),
    ("L32", 105), ("L64", 106), ("LP", 107), ("EUI48", 108), ("EUI64", 109), ("IXFR", 251),
    ("AXFR", 252), ("ANY", ANY), ("URI", 256), ("CAA", 257), ("AVC", 258), ("DLV", 32_769),
];
const ANY: u16 = 255;
#[rustfmt::skip]
const CLASSES: &[(&str, u16)] = &[
    ("IN", 1), ("CS", 2), ("CH", 3), ("HS", 4), ("NONE", 254), ("ANY", 255),
];

/// The number of an upper-case name, or `missing` if the key is not set.
fn number_of(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
    names: &[(&str, u16)],
    missing: u16,
) -> u16 {
    let Some(node) = fields.take(key) else {
        return missing;
    };
    let given = text_of(decoder, key, &node).unwrap_or_default();
    if given.is_empty() {
        return missing;
    }
    let found = names.iter().find(|(name, _)| *name == given);
    let message = || {
        format!(
            "unknown '{key}' {}; names must be upper case",
            quote(&given)
        )
    };
    let found = decoder.value(node.at, found.ok_or_else(message));
    found.map_or(missing, |(_, number)| *number)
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
    ignored(fields, &["source_ip_address"], warnings);
    let codes = list(decoder, fields, "valid_rcodes");
    let codes: Vec<String> = codes
        .iter()
        .filter_map(|node| text_of(decoder, "valid_rcodes", node))
        .collect();
    let module = DnsModule {
        ip: ip_protocol(decoder, fields, warnings),
        transport: text(decoder, fields, "transport_protocol"),
        over_tls: boolean(decoder, fields, "dns_over_tls").unwrap_or(false),
        tls: tls(decoder, fields),
        name: text(decoder, fields, "query_name"),
        kind: number_of(decoder, fields, "query_type", TYPES, ANY),
        class: number_of(decoder, fields, "query_class", CLASSES, 1),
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
