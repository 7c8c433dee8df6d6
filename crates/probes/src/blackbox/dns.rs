//! The `dns` prober: one query to one server, and the module's rules for the response.

use std::time::Duration;

use health::Phase;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use net::resolver::exchange::request;
use net::{Alpn, Trace};
use regex::bytes::Regex;

use super::gauges::Gauges;
use super::modules::{DnsModule, RecordRules};
use super::{Failure, Probing, host_name};
use crate::dns::run::query;

/// Response codes by the names that modules use.
#[rustfmt::skip]
const CODES: &[(&str, u16)] = &[
    ("NOERROR", 0), ("FORMERR", 1), ("SERVFAIL", 2), ("NXDOMAIN", 3), ("NOTIMP", 4), ("REFUSED", 5),
    ("YXDOMAIN", 6), ("YXRRSET", 7), ("NXRRSET", 8), ("NOTAUTH", 9), ("NOTZONE", 10),
    ("BADSIG", 16), ("BADVERS", 16), ("BADKEY", 17), ("BADTIME", 18), ("BADMODE", 19),
    ("BADNAME", 20), ("BADALG", 21), ("BADTRUNC", 22),
];

const DURATION: &str = "probe_dns_duration_seconds";

pub(super) async fn run(probing: &Probing<'_>, module: &DnsModule) -> Result<bool, Failure> {
    let gauges = &probing.gauges;
    for name in [
        "probe_dns_additional_rrs",
        "probe_dns_answer_rrs",
        "probe_dns_authority_rrs",
        "probe_dns_query_succeeded",
    ] {
        gauges.set(name, 0.0);
    }
    for phase in ["connect", "request", "resolve"] {
        gauges.add_phase(DURATION, phase, Duration::ZERO);
    }
    let name = Name::from_str_relaxed(&module.name);
    let mut name = name.map_err(|error| format!("invalid 'query_name': {error}"))?;
    name.set_fqdn(true);
    let mut question = Query::query(name, RecordType::from(module.kind));
    question.set_query_class(DNSClass::from(module.class));
    let use_stream = match (&*module.transport, module.over_tls) {
        ("" | "udp", false) => false,
        ("tcp", _) => true,
        _ => {
            return Err(
                "'transport_protocol' must be udp or tcp; 'dns_over_tls' requires tcp".into(),
            );
        }
    };
    let target = probing.endpoint(if module.over_tls { 853 } else { 53 })?;
    let endpoint = probing
        .resolve(&target, module.ip.0, Some(DURATION))
        .await?;
    let secure = || probing.secure(&module.tls, &host_name(&target), Alpn::None);
    let options = probing.options(endpoint, module.over_tls.then(secure).transpose()?);
    let timings = Timings(gauges, Trace::start());
    let request = request(question, module.is_recursive);
    let response = query(&probing.run(&options, &timings.1), &request, use_stream, 1).await?;
    Ok(evaluate(probing, module, &response))
}

/// Reports the phases of a query when dropped, so that a timeout also reports them.
struct Timings<'a>(&'a Gauges, Trace);

impl Drop for Timings<'_> {
    fn drop(&mut self) {
        let Self(gauges, trace) = self;
        if trace.phase() == Some(Phase::Processing) {
            let phases = trace.outcome(Ok(())).phases;
            let connect = phases.get(Phase::Connect) + phases.get(Phase::Tls);
            gauges.add_phase(DURATION, "connect", connect);
            gauges.add_phase(DURATION, "request", phases.get(Phase::Processing));
        }
    }
}

/// Sets the metrics of the response and applies the module's rules.
fn evaluate(probing: &Probing<'_>, module: &DnsModule, response: &Message) -> bool {
    let gauges = &probing.gauges;
    let code = u16::from(response.metadata.response_code);
    gauges.log(format!(
        "response code: {}",
        response.metadata.response_code
    ));
    gauges.set("probe_dns_query_succeeded", 1.0);
    let sections = [
        (
            "answer",
            "probe_dns_answer_rrs",
            &response.answers,
            &module.answer,
        ),
        (
            "authority",
            "probe_dns_authority_rrs",
            &response.authorities,
            &module.authority,
        ),
        (
            "additional",
            "probe_dns_additional_rrs",
            &response.additionals,
            &module.additional,
        ),
    ];
    for (_, name, records, _) in sections {
        gauges.set(
            name,
            f64::from(u32::try_from(records.len()).unwrap_or(u32::MAX)),
        );
    }
    if RecordType::from(module.kind) == RecordType::SOA {
        let mut serials = response
            .answers
            .iter()
            .filter_map(|record| match &record.data {
                RData::SOA(soa) => Some(f64::from(soa.serial)),
                _ => None,
            });
        gauges.set("probe_dns_serial", serials.next_back().unwrap_or_default());
    }
    let is_valid = |name: &String| CODES.contains(&(&**name, code));
    let is_expected = match &module.codes {
        None => code == 0,
        Some(codes) => codes.iter().any(is_valid),
    };
    if !is_expected {
        gauges.log("the response code is not in 'valid_rcodes'");
        return false;
    }
    sections.iter().all(|(section, _, records, rules)| {
        let verdict = check_records(rules, records);
        if let Err(reason) = verdict {
            gauges.log(format!("{section} records: {reason}"));
        }
        verdict.is_ok()
    })
}

fn check_records(rules: &RecordRules, records: &[Record]) -> Result<(), &'static str> {
    let texts: Vec<String> = records.iter().map(zone_line).collect();
    let any = |regex: &Regex| texts.iter().any(|text| regex.is_match(text.as_bytes()));
    let all = |regex: &Regex| texts.iter().all(|text| regex.is_match(text.as_bytes()));
    if rules.matches.iter().any(any) {
        return Err("a record matches 'fail_if_matches_regexp'");
    }
    // Despite the key's name, the exporter fails unless all records match.
    if !rules.all_match.iter().all(all) {
        return Err("a record does not match 'fail_if_all_match_regexp'");
    }
    if !rules.not_matches.is_empty() && (texts.is_empty() || !rules.not_matches.iter().all(all)) {
        return Err("a record is missing or does not match 'fail_if_not_matches_regexp'");
    }
    if !rules.none_matches.is_empty() && !rules.none_matches.iter().any(any) {
        return Err("no record matches 'fail_if_none_matches_regexp'");
    }
    Ok(())
}

/// A record in zone file syntax. Users' patterns depend on the tabs.
fn zone_line(record: &Record) -> String {
    let data = match &record.data {
        RData::TXT(text) => {
            let parts = text.txt_data.iter().map(|part| {
                let part = String::from_utf8_lossy(part);
                format!("\"{}\"", part.replace('\\', r"\\").replace('"', "\\\""))
            });
            parts.collect::<Vec<_>>().join(" ")
        }
        data => data.to_string(),
    };
    let (name, ttl, class) = (&record.name, record.ttl, record.dns_class);
    format!("{name}\t{ttl}\t{class}\t{}\t{data}", record.record_type())
}
