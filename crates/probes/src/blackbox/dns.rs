//! The `dns` prober: one question to one server, and what the module says of the answer.

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use net::connect::{Socket, connect};
use net::endpoint::{Endpoint, Host};
use net::resolver::exchange::{over_stream, send};
use net::tls::Alpn;
use net::trace::Trace;
use regex::bytes::Regex;

use super::modules::{DnsModule, RecordRules};
use super::{Probing, server};

/// What answers say of themselves, by the names that modules use.
const CODES: &[(&str, u16)] = &[
    ("NOERROR", 0),
    ("FORMERR", 1),
    ("SERVFAIL", 2),
    ("NXDOMAIN", 3),
    ("NOTIMP", 4),
    ("REFUSED", 5),
    ("YXDOMAIN", 6),
    ("YXRRSET", 7),
    ("NXRRSET", 8),
    ("NOTAUTH", 9),
    ("NOTZONE", 10),
    ("BADSIG", 16),
    ("BADVERS", 16),
    ("BADKEY", 17),
    ("BADTIME", 18),
    ("BADMODE", 19),
    ("BADNAME", 20),
    ("BADALG", 21),
    ("BADTRUNC", 22),
];

const DURATION: &str = "probe_dns_duration_seconds";

pub(crate) async fn run(probing: &Probing<'_>, module: &DnsModule) -> Result<bool, String> {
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
        gauges.add_phase(DURATION, phase, 0.0);
    }
    let query = question(module)?;
    let is_tcp = match (&*module.transport, module.over_tls) {
        ("" | "udp", false) => false,
        ("tcp", _) => true,
        _ => return Err("the transport must be udp or tcp, and tcp for TLS".to_owned()),
    };
    let port = if module.over_tls { 853 } else { 53 };
    let server = server(&probing.wish.target, port).ok_or("the target is no server's address")?;
    let resolved = probing.resolve(&server.host, module.addresses).await;
    let took = gauges.get("probe_dns_lookup_time_seconds");
    gauges.add_phase(DURATION, "resolve", took);
    let ip = resolved.ok_or("the server has no address")?;
    let answer = if is_tcp {
        over_tcp(probing, module, &server, ip, &query).await?
    } else {
        if let Some(range) = probing.wish.guard.denies(ip) {
            return Err(format!("{ip} is {range}; api.allow_targets opens ranges"));
        }
        let _request = Request::new(probing);
        let answer = send(SocketAddr::new(ip, server.port), &query, false).await;
        answer.map_err(|error| format!("{ip}: {error}"))?
    };
    Ok(judge(probing, module, &answer))
}

fn question(module: &DnsModule) -> Result<Message, String> {
    let mut name = Name::from_str_relaxed(&module.name).map_err(|error| error.to_string())?;
    name.set_fqdn(true);
    let mut query = Query::query(name, RecordType::from(module.kind));
    query.set_query_class(DNSClass::from(module.class));
    let mut message = Message::query();
    message.metadata.recursion_desired = module.is_recursive;
    message.add_query(query);
    Ok(message)
}

/// Notes how long a request took, also if it is given up.
struct Request<'a> {
    probing: &'a Probing<'a>,
    begin: Instant,
}

impl<'a> Request<'a> {
    fn new(probing: &'a Probing<'a>) -> Self {
        let begin = Instant::now();
        Self { probing, begin }
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        let took = self.begin.elapsed().as_secs_f64();
        self.probing.gauges.add_phase(DURATION, "request", took);
    }
}

async fn over_tcp(
    probing: &Probing<'_>,
    module: &DnsModule,
    server: &Endpoint,
    ip: IpAddr,
    query: &Message,
) -> Result<Message, String> {
    let name = match &server.host {
        Host::Name(name) => name.to_string(),
        Host::Ip(ip) => ip.to_string(),
    };
    let secure = module
        .over_tls
        .then(|| probing.secure(&module.tls, &name, Alpn::Own))
        .transpose()?;
    let endpoint = Endpoint {
        host: Host::Ip(ip),
        port: server.port,
    };
    let prepared = probing.prepared(endpoint.clone());
    let trace = Trace::start();
    let run = probing.run(&prepared, &trace);
    let begin = Instant::now();
    let socket = connect(&run, &endpoint, secure.as_ref(), true).await;
    let mut socket = socket.map_err(|fault| fault.words())?;
    let took = begin.elapsed().as_secs_f64();
    probing.gauges.add_phase(DURATION, "connect", took);
    let _request = Request::new(probing);
    let bytes = query.to_vec().map_err(|error| error.to_string())?;
    let answer = match &mut socket {
        Socket::Plain(stream) => over_stream(stream, query, &bytes).await,
        Socket::Tls(stream) => over_stream(&mut **stream, query, &bytes).await,
        Socket::Legacy(_) => return Err("the server speaks only TLS of old devices".to_owned()),
    };
    answer.map_err(|error| error.to_string())
}

/// Sets what the answer says, and holds the module's conditions against it.
fn judge(probing: &Probing<'_>, module: &DnsModule, answer: &Message) -> bool {
    let gauges = &probing.gauges;
    let code = u16::from(answer.metadata.response_code);
    gauges.log(format!("answered {}", answer.metadata.response_code));
    gauges.set("probe_dns_query_succeeded", 1.0);
    let sections = [
        (
            "answer",
            "probe_dns_answer_rrs",
            &answer.answers,
            &module.answer,
        ),
        (
            "authority",
            "probe_dns_authority_rrs",
            &answer.authorities,
            &module.authority,
        ),
        (
            "additional",
            "probe_dns_additional_rrs",
            &answer.additionals,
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
        let mut serials = answer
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
        gauges.log("that is not among the valid codes");
        return false;
    }
    sections.iter().all(|(section, _, records, rules)| {
        let verdict = hold(rules, records);
        if let Err(reason) = verdict {
            gauges.log(format!("{section} records: {reason}"));
        }
        verdict.is_ok()
    })
}

fn hold(rules: &RecordRules, records: &[Record]) -> Result<(), &'static str> {
    let texts: Vec<String> = records.iter().map(written).collect();
    let any = |regex: &Regex| texts.iter().any(|text| regex.is_match(text.as_bytes()));
    let all = |regex: &Regex| texts.iter().all(|text| regex.is_match(text.as_bytes()));
    if rules.matches.iter().any(any) {
        return Err("one matches that must not");
    }
    // The name says the opposite of what the exporter does.
    if !rules.all_match.iter().all(all) {
        return Err("not all match");
    }
    if !rules.not_matches.is_empty() && (texts.is_empty() || !rules.not_matches.iter().all(all)) {
        return Err("one does not match");
    }
    if !rules.none_matches.is_empty() && !rules.none_matches.iter().any(any) {
        return Err("none matches");
    }
    Ok(())
}

/// A record as zone files write it: patterns count on the tabs.
fn written(record: &Record) -> String {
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
