//! Helpers that define a probe, run it and assert its outcome. `testkit` has the mock servers.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config_reader::Decoder;
use config_reader::yaml::Reader;
use model::{CheckResult, Definition, Outcome, Reason};
use net::Tls;
use net::guard::Trust;
use net::resolver::fake::FakeDns;
use openssl::pkey::PKey;
use openssl::ssl::{SslContext, SslContextBuilder, SslMethod};
use openssl::x509::X509;
use serde_json::Value;
use testkit::fixtures::{Authority, Identity, block_on, hex};

use crate::http::Http;
use crate::target::{self, defaults::Defaults};
use crate::tcp::Tcp;
use crate::{PrepareError, Prepared, Probe, Shared, prepare, probe_once};

pub(crate) fn define(probe: Probe) -> Definition {
    Definition {
        timeout: Duration::from_secs(5),
        ..Definition::new("shop", probe.spec())
    }
}

/// Parses a target with the keys in `yaml`, as in a config file.
pub(crate) fn parse(yaml: &str) -> Result<Definition, String> {
    let text = format!("name: shop\n{yaml}");
    let mut decoder = Decoder::new(&config_reader::process_env);
    let mut reader = Reader::open(&text).ok().flatten().expect("it is YAML");
    let node = reader.node(&mut decoder.errors).expect("it is YAML");
    let definition = target::item(&mut decoder, node, &Defaults::built_in()).1;
    definition.ok_or_else(|| format!("{:?}", decoder.errors.into_sorted("test")))
}

/// The probe of a valid target with the keys in `yaml`.
pub(crate) fn parsed(yaml: &str) -> Probe {
    Probe::of(&parse(yaml).expect("the target is valid"))
}

/// Parses a target as the API does, and returns the first error.
pub(crate) fn parse_request(yaml: &str) -> Result<Definition, String> {
    let parsed = target::parse_target("t", yaml, &|_| Some("p".to_owned()));
    parsed.map_err(|errors| errors[0].message.to_string())
}

/// Asserts that a probe exports the `settings` that it was parsed from, and has this stored form.
#[track_caller]
pub(crate) fn assert_stored(kind: &str, settings: &Value, tag: u64, stored: &str) {
    let target = parse_request(&format!("{kind}: {settings}")).unwrap();
    assert_eq!(target::target_to_json(&target)[kind], *settings);
    assert_eq!(target.probe.tag(), tag);
    assert_eq!(hex(target.probe.bytes()), stored);
}

pub(crate) fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packer.write_all(bytes.as_ref()).unwrap();
    packer.finish().unwrap()
}

pub(crate) fn trusting(authority: &Authority) -> Tls {
    Tls {
        ca_file: Some(authority.file.path().into()),
        ..Tls::default()
    }
}

pub(crate) fn openssl_server(identity: &Identity) -> SslContextBuilder {
    let certificate = X509::from_der(&identity.chain[0]).unwrap();
    let key = PKey::private_key_from_der(&identity.key.serialize_der()).unwrap();
    let mut server = SslContext::builder(SslMethod::tls_server()).unwrap();
    server.set_security_level(0);
    server.set_certificate(&certificate).unwrap();
    server.set_private_key(&key).unwrap();
    server
}

/// A target from a config file that can be checked repeatedly.
pub(crate) struct Target {
    pub(crate) prepared: Arc<Prepared>,
    pub(crate) shared: Arc<Shared>,
}

impl Target {
    pub(crate) fn new(yaml: &str) -> Self {
        Self::on(&Arc::default(), Trust::File, yaml)
    }

    pub(crate) fn on(shared: &Arc<Shared>, trust: Trust, yaml: &str) -> Self {
        let definition = parse(yaml).expect("the target is valid");
        let prepared = prepare(&definition, trust, shared).expect("the target can be prepared");
        Self {
            prepared: Arc::new(prepared),
            shared: Arc::clone(shared),
        }
    }

    pub(crate) fn of(probe: Probe, shared: Shared) -> Self {
        let prepared = prepared(probe, &shared).expect("the target can be prepared");
        Self {
            prepared: Arc::new(prepared),
            shared: Arc::new(shared),
        }
    }

    pub(crate) fn check(&self) -> Outcome {
        self.check_within(Duration::from_secs(20))
    }

    pub(crate) fn check_within(&self, timeout: Duration) -> Outcome {
        run_prepared(&self.prepared, &self.shared, timeout)
    }
}

pub(crate) fn prepared(probe: Probe, shared: &Shared) -> Result<Prepared, PrepareError> {
    prepare(&define(probe), Trust::File, shared)
}

pub(crate) fn get(address: SocketAddr) -> Http {
    Http::get(&format!("http://{address}/"))
}

pub(crate) fn run_http(http: Http) -> Outcome {
    run_probe(Probe::Http(Box::new(http)), Duration::from_secs(10))
}

pub(crate) fn run_tcp(tcp: Tcp) -> Outcome {
    run_probe(Probe::Tcp(Box::new(tcp)), Duration::from_secs(10))
}

pub(crate) fn run_probe(probe: Probe, timeout: Duration) -> Outcome {
    Target::of(probe, Shared::new()).check_within(timeout)
}

/// Like [`run_probe`], with a name server for which `name` has `addresses`.
pub(crate) fn run_resolving(
    probe: Probe,
    name: &'static str,
    addresses: &[&str],
    timeout: Duration,
) -> Outcome {
    let dns = FakeDns::with_records(&[(name, addresses)]);
    let shared = Shared {
        names: dns.names(),
        ..Shared::new()
    };
    Target::of(probe, shared).check_within(timeout)
}

pub(crate) fn run_prepared(prepared: &Prepared, shared: &Shared, timeout: Duration) -> Outcome {
    block_on(probe_once(prepared, shared, timeout))
}

pub(crate) fn reason(outcome: &Outcome) -> Reason {
    match outcome.result {
        CheckResult::Failed(reason) => reason,
        CheckResult::Passed | CheckResult::Inconclusive(_) => Reason::None,
    }
}

#[track_caller]
pub(crate) fn assert_passed(outcome: &Outcome) {
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    assert_eq!(outcome.detail, None);
}

#[track_caller]
pub(crate) fn assert_failed(outcome: &Outcome, expected: Reason, detail: &str) {
    assert_eq!(outcome.result, CheckResult::Failed(expected), "{outcome:?}");
    let found = outcome.detail.as_deref().unwrap_or_default();
    assert!(
        found.contains(detail),
        "{found:?} does not contain {detail:?}"
    );
}

#[track_caller]
pub(crate) fn assert_denied(outcome: &Outcome, detail: &str) {
    let denied = CheckResult::Inconclusive(model::InconclusiveReason::Denied);
    let found = outcome.detail.as_deref().unwrap_or_default();
    assert!(
        outcome.result == denied && found.contains(detail),
        "{outcome:?}"
    );
}
