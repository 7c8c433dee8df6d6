//! The `dns` prober: one query to one server, and the module's rules for the response.

use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use model::Phase;
use net::resolver::exchange::{over_udp, request};
use net::{Alpn, ProbeError, Trace};
use regex::bytes::Regex;

use super::gauges::Gauges;
use super::modules::{DnsModule, RecordRules};
use super::{Failure, Probing, datagram_address, host_name, parse_target};
use crate::dns::records::zone_line;
use crate::dns::run::over_stream;

/// Response codes by the names that modules use.
#[rustfmt::skip]
const CODES: &[(&str, u16)] = &[
    ("NOERROR", 0), ("FORMERR", 1), ("SERVFAIL", 2), ("NXDOMAIN", 3), ("NOTIMP", 4), ("REFUSED", 5),
    ("YXDOMAIN", 6), ("YXRRSET", 7), ("NXRRSET", 8), ("NOTAUTH", 9), ("NOTZONE", 10),
    ("BADSIG", 16), ("BADVERS", 16), ("BADKEY", 17), ("BADTIME", 18), ("BADMODE", 19),
    ("BADNAME", 20), ("BADALG", 21), ("BADTRUNC", 22), ("BADCOOKIE", 23), ("DSOTYPENI", 11),
    ("NOTIMPL", 4),
];

pub(super) fn code_named(name: &str) -> Option<u16> {
    CODES.iter().find(|it| it.0 == name).map(|it| it.1)
}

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

    let target = parse_target(
        &probing.request.target,
        if module.over_tls { 853 } else { 53 },
    )?;
    let endpoint = probing
        .resolve(&target, module.ip.0, Some(DURATION))
        .await?;
    let secure = || probing.secure(&module.tls, &host_name(&target), Alpn::None);
    let options = probing.options_from(
        module.source,
        endpoint,
        module.over_tls.then(secure).transpose()?,
    );

    let timings = Timings(gauges, Trace::start());
    let request = request(question, module.is_recursive);
    let run = probing.run(&options, &timings.1);
    let response = if use_stream {
        over_stream(&run, &request).await?
    } else {
        // Unlike a native check, the exporter does not repeat a truncated query over TCP.
        let server = datagram_address(&run)?;
        run.enter(Phase::Processing);
        let response = over_udp(server, module.source, &request).await;
        response.map_err(|error| ProbeError::io(&error, Phase::Processing, Some(server)))?
    };

    if response.metadata.truncation {
        gauges.log("the response is truncated; set 'transport_protocol' to tcp");
    }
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

    let is_expected = match &module.codes {
        None => code == 0,
        Some(names) => {
            let codes: Option<Vec<u16>> = names.iter().map(|name| code_named(name)).collect();
            codes.is_some_and(|codes| codes.contains(&code))
        }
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
