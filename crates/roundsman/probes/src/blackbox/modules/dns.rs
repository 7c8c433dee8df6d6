//! The `dns` section of a module.

use config_reader::quote;

use super::http::{ip_protocol, tls};
use super::probers::source;
use super::section::Section;
use super::{DnsModule, RecordRules};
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
    section: &mut Section<'_>,
    key: &'static str,
    named: fn(&str) -> Option<u16>,
    missing: u16,
) -> u16 {
    let Some(node) = section.fields.take(key) else {
        return missing;
    };
    let given = section.text_of(key, &node).unwrap_or_default();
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
    let found = section.value(node.at, found.ok_or_else(message));
    found.unwrap_or(missing)
}

pub(super) fn dns(mut section: Section<'_>) -> DnsModule {
    let codes = section.texts("valid_rcodes");
    for code in codes.iter().filter(|code| code_named(code).is_none()) {
        let message = format!(
            "unknown response code {}; probes with this module fail",
            quote(code)
        );
        section.parser.warn(section.at, message);
    }

    let module = DnsModule {
        ip: ip_protocol(&mut section),
        source: source(&mut section),
        transport: section.text("transport_protocol"),
        over_tls: section.flag("dns_over_tls"),
        tls: tls(&mut section),
        name: section.text("query_name"),
        kind: number_of(
            &mut section,
            "query_type",
            |name| type_named(name).map(u16::from),
            ANY,
        ),
        class: number_of(&mut section, "query_class", class_named, 1),
        is_recursive: section.boolean("recursion_desired").unwrap_or(true),
        codes: (!codes.is_empty()).then_some(codes),
        answer: rules(&mut section, "validate_answer_rrs"),
        authority: rules(&mut section, "validate_authority_rrs"),
        additional: rules(&mut section, "validate_additional_rrs"),
    };

    let at = section.at;
    let decoder = section.finish();
    if module.name.is_empty() {
        decoder.error(at, "'dns' needs a 'query_name'");
    }
    module
}

fn rules(section: &mut Section<'_>, key: &'static str) -> RecordRules {
    let node = section.take(key);
    let Some(mut inner) = node.and_then(|node| section.parser.open("a rule for records", node))
    else {
        return RecordRules::default();
    };
    let rules = RecordRules {
        matches: inner.regexes("fail_if_matches_regexp"),
        all_match: inner.regexes("fail_if_all_match_regexp"),
        not_matches: inner.regexes("fail_if_not_matches_regexp"),
        none_matches: inner.regexes("fail_if_none_matches_regexp"),
    };
    inner.finish();
    rules
}
