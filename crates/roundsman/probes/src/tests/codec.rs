//! Tests of the stored form of definitions and probes.

use base::Duration;
use base::Rng;
use base::wire::{DecodeError, Writer};
use model::definition::{Push, Schedule, SecretSource};
use model::{
    Alerting, Definition, ProbeSpec, Rule, decode_definition as decode, encode_definition as encode,
};
use net::options::Close;
use net::options::FAMILIES;
use net::tls::options::{Tls, TlsVersion};

use crate::dialogue::Step;
use crate::dns::{Dns, Transport};
use crate::exec::Exec;
use crate::grpc::Grpc;
use crate::http::auth::Auth;
use crate::http::oauth2::OAuth2;
use crate::http::{BodyRule, Compare, Expect, HeaderCondition, HeaderRule, Http, JsonRule};
use crate::icmp::Icmp;
use crate::tcp::StartTls;
use crate::tcp::Tcp;
use crate::udp::Udp;
use crate::{KINDS, PROBE_KINDS, Probe};

fn text(rng: &mut Rng) -> Box<str> {
    let letters: Vec<char> = "aä/:$ {}.^".chars().collect();
    (0..rng.below(12))
        .map(|_| letters[usize::try_from(rng.below(10)).unwrap()])
        .collect::<String>()
        .into()
}

fn some<T>(rng: &mut Rng, make: impl Fn(&mut Rng) -> T) -> Option<T> {
    rng.chance(50).then(|| make(rng))
}

fn list<T>(rng: &mut Rng, make: impl Fn(&mut Rng) -> T) -> Box<[T]> {
    (0..rng.below(4)).map(|_| make(rng)).collect()
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[usize::try_from(rng.below(all.len() as u64)).unwrap()]
}

fn number<T: TryFrom<u64>>(rng: &mut Rng, bound: u64) -> T {
    T::try_from(rng.below(bound)).ok().expect("the bound fits")
}

fn tls(rng: &mut Rng) -> Tls {
    Tls {
        ca_file: some(rng, text),
        server_name: some(rng, text),
        verify: rng.chance(50),
        client: some(rng, |rng| Box::new((text(rng), text(rng)))),
        min_version: some(rng, |rng| {
            pick(
                rng,
                &[
                    TlsVersion::V1_0,
                    TlsVersion::V1_1,
                    TlsVersion::V1_2,
                    TlsVersion::V1_3,
                ],
            )
        }),
    }
}

fn source(rng: &mut Rng) -> SecretSource {
    if rng.chance(50) {
        SecretSource::Text(text(rng))
    } else {
        SecretSource::File(text(rng))
    }
}

fn body_rule(rng: &mut Rng) -> BodyRule {
    match rng.below(3) {
        0 => BodyRule::Matches(text(rng)),
        1 => BodyRule::NotMatches(text(rng)),
        _ => BodyRule::Json(JsonRule {
            path: text(rng),
            compare: pick(rng, &[Compare::Exists, Compare::AtMost, Compare::Matches]),
            value: text(rng),
            any: rng.chance(50),
        }),
    }
}

fn header_rule(rng: &mut Rng) -> HeaderRule {
    let condition = match rng.below(4) {
        0 => HeaderCondition::Present,
        1 => HeaderCondition::Absent,
        2 => HeaderCondition::Matches(text(rng)),
        _ => HeaderCondition::NotMatches(text(rng)),
    };
    HeaderRule {
        name: text(rng),
        condition,
    }
}

fn http(rng: &mut Rng) -> Http {
    Http {
        url: text(rng),
        method: text(rng),
        headers: list(rng, |rng| (text(rng), text(rng))),
        body: some(rng, text),
        redirects: number(rng, 256),
        expect: Expect {
            status: list(rng, |rng| (number(rng, 600), number(rng, 600))),
            body: list(rng, body_rule),
            headers: list(rng, header_rule),
            cert_valid_for: some(rng, |rng| Duration::from_secs(rng.below(9))),
            latency: some(rng, |rng| Duration::from_secs(rng.below(9))),
        },
        max_body: number(rng, 1 << 32),
        tls: tls(rng),
        auth: some(rng, |rng| match rng.below(2) {
            0 => Auth::Basic(text(rng), source(rng)),
            _ => Auth::Bearer(source(rng)),
        }),
        keep_alive: rng.chance(50),
        family: pick(rng, &FAMILIES).1,
        close: pick(rng, &[Close::Reset, Close::Fin]),
        header_files: list(rng, |rng| (text(rng), text(rng))),
        proxy: some(rng, text),
        http2: rng.chance(50),
        stream: rng.chance(50),
        resolver: rng.chance(20).then(|| "10.0.0.53".into()),
        oauth2: some(rng, |rng| {
            Box::new(OAuth2 {
                token_url: text(rng),
                client_id: text(rng),
                client_secret: some(rng, source),
                scopes: list(rng, text),
                endpoint_params: list(rng, |rng| (text(rng), text(rng))),
                tls: tls(rng),
            })
        }),
        traceparent: rng.chance(50),
    }
}

fn tcp(rng: &mut Rng) -> Tcp {
    Tcp {
        address: text(rng),
        tls: some(rng, tls),
        cert_valid_for: some(rng, |rng| Duration::from_secs(rng.below(9))),
        starttls: some(rng, |rng| pick(rng, &[StartTls::Smtp, StartTls::Postgres])),
        dialogue: list(rng, step),
        family: pick(rng, &FAMILIES).1,
        close: pick(rng, &[Close::Reset, Close::Fin]),
    }
}

fn step(rng: &mut Rng) -> Step {
    match rng.below(3) {
        0 => Step::Send(text(rng)),
        1 => Step::Expect(text(rng)),
        _ => Step::Bytes(list(rng, |rng| number(rng, 256))),
    }
}

fn dns(rng: &mut Rng) -> Dns {
    Dns {
        name: text(rng),
        kind: text(rng),
        server: some(rng, text),
        transport: pick(rng, &[Transport::Udp, Transport::Tcp, Transport::Tls]),
        tls: tls(rng),
        code: number(rng, 256),
        absent: rng.chance(50),
        records: list(rng, text),
        matches: list(rng, text),
        not_matches: list(rng, text),
        family: pick(rng, &FAMILIES).1,
    }
}

fn probe(rng: &mut Rng) -> Probe {
    match rng.below(9) {
        0 => Probe::Http(Box::new(http(rng))),
        1 => Probe::Tcp(Box::new(tcp(rng))),
        2 => Probe::Dns(Box::new(dns(rng))),
        3 => Probe::Tls(Box::new(crate::tls::TlsProbe(tcp(rng)))),
        4 => Probe::Udp(Box::new(Udp {
            address: text(rng),
            dialogue: list(rng, step),
            family: pick(rng, &FAMILIES).1,
        })),
        5 => Probe::Grpc(Box::new(Grpc {
            address: text(rng),
            service: text(rng),
            tls: some(rng, tls),
            cert_valid_for: some(rng, |rng| Duration::from_secs(rng.below(9))),
            family: pick(rng, &FAMILIES).1,
        })),
        6 => Probe::Exec(Box::new(Exec {
            command: list(rng, text),
            fail_on_warning: rng.chance(50),
        })),
        7 => Probe::Push(Box::new(Push {
            every: Duration::from_secs(rng.below(9)),
            grace: Duration::from_secs(rng.below(9)),
            schedule: some(rng, |rng| {
                Box::new(Schedule {
                    cron: text(rng),
                    zone: text(rng),
                })
            }),
            token: some(rng, source),
        })),
        _ => Probe::Icmp(Box::new(Icmp {
            address: text(rng),
            packets: number(rng, 256),
            max_loss: number(rng, 101),
            source: some(rng, text),
            ttl: number(rng, 256),
            family: pick(rng, &FAMILIES).1,
        })),
    }
}

fn definition(rng: &mut Rng) -> Definition {
    Definition {
        title: Some("Shop".into()),
        networks: Some("10.0.0.0/8 fd00::/8".into()),
        interval: Duration::from_micros(rng.word() >> 20),
        timeout: Duration::from_micros(rng.word() >> 20),
        rule: Rule {
            fall: number(rng, 99),
            of: number(rng, 99),
            rise: number(rng, 99),
        },
        confirm: number(rng, 256),
        paused: rng.chance(20),
        labels: list(rng, |rng| (text(rng).into(), text(rng).into())),
        group: some(rng, |rng| text(rng).into()),
        alerting: some(rng, |rng| {
            Box::new(Alerting {
                latency: some(rng, |rng| Duration::from_micros(rng.word() >> 20)),
                cert_valid_for: some(rng, |rng| Duration::from_micros(rng.word() >> 20)),
                domain_valid_for: some(rng, |rng| Duration::from_micros(rng.word() >> 20)),
                depends_on: list(rng, |rng| text(rng).into()),
                notify: list(rng, |rng| text(rng).into()),
            })
        }),
        ..Definition::new(&text(rng), probe(rng).spec())
    }
}

#[test]
fn definitions_round_trip() {
    for seed in 0..2_000 {
        let probe = probe(&mut Rng::new(seed));
        assert_eq!(Probe::decode(&probe.spec()), Ok(probe), "seed {seed}");
        let definition = definition(&mut Rng::new(seed));
        assert_eq!(decode(&encode(&definition)), Ok(definition), "seed {seed}");
    }
}

#[test]
fn a_field_of_a_newer_version_is_skipped() {
    let definition = definition(&mut Rng::new(1));
    let mut w = Writer::new();
    w.field_bytes(77, b"new");
    let bytes = [w.finish(), encode(&definition)].concat();
    assert_eq!(decode(&bytes), Ok(definition));
}

#[test]
fn unknown_or_malformed_probes_are_rejected() {
    let unknown = ProbeSpec::new(499, |w| w.field_bytes(1, b"a:1"));
    assert_eq!((PROBE_KINDS.canonical)(&unknown), None);
    let malformed = ProbeSpec::new(3, |w| w.field_number(6, 99));
    assert_eq!((PROBE_KINDS.canonical)(&malformed), None);

    let mut w = Writer::new();
    w.field_bytes(1, b"web");
    w.field_bytes(50, b"a future probe kind");
    assert_eq!(decode(&w.finish()), Err(DecodeError::Missing("probe")));
}

#[test]
fn damaged_bytes_never_panic() {
    for seed in 0..5_000 {
        let mut rng = Rng::new(seed);
        let mut bytes = encode(&definition(&mut rng));
        for _ in 0..3 {
            let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap();
            bytes[at] = u8::try_from(rng.below(256)).unwrap();
        }
        bytes.truncate(usize::try_from(rng.below(bytes.len() as u64 + 1)).unwrap());
        let _ = decode(&bytes).map(|it| Probe::decode(&it.probe));
    }
}

#[test]
fn newer_settings_use_a_tag_that_older_nodes_reject() {
    let mut http = Http::get("https://a/");
    assert_eq!(
        Probe::Http(http.clone().into()).spec(),
        ProbeSpec::http_get("https://a/")
    );
    http.tls.min_version = Some(TlsVersion::V1_3);
    assert_eq!(Probe::Http(http.into()).spec().tag(), 30);
    let mut tcp = Tcp::connect("a:25");
    assert_eq!(Probe::Tcp(tcp.clone().into()).spec().tag(), 3);
    tcp.starttls = Some(StartTls::Smtp);
    assert_eq!(Probe::Tcp(tcp.into()).spec().tag(), 31);
    assert_eq!(crate::kind_of(31), "tcp");
}

#[test]
fn registered_tags_are_unique_and_reserved_for_probes() {
    let mut seen = std::collections::BTreeSet::new();
    for tag in KINDS.iter().flat_map(|kind| kind.tags) {
        assert!(seen.insert(tag), "{tag} is registered twice");
        // This panics for a tag that is not reserved.
        let _ = ProbeSpec::new(*tag, |_| {});
    }
}
