//! A module file of Prometheus' blackbox_exporter, read as that reads it.
//!
//! What it refuses is refused, with every mistake at its place; what it takes and then never does as
//! its writer meant becomes a warning. Nothing is expanded in it: `${1}` is a group of a pattern.
//! Start reading at [`read`].
//! Does not know how anything is asked.

mod away;
mod dns;
mod http;
mod newer;
mod other;
mod values;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use config_reader::decode::Decoder;
use config_reader::error::{ConfigError, Position};
use config_reader::yaml::{Kind, Node, Reader};
use net::options::Family;
use regex::bytes::Regex;

/// All modules of a file.
#[derive(Default)]
pub struct Modules {
    /// As the config names it.
    pub file: Arc<str>,
    pub(crate) by_name: BTreeMap<Box<str>, Arc<Module>>,
    /// What is allowed and yet not what it looks like.
    pub warnings: Vec<ConfigError>,
    text: Box<str>,
}

/// Two readings of the same text are the same.
impl PartialEq for Modules {
    fn eq(&self, other: &Self) -> bool {
        (&self.file, &self.text) == (&other.file, &other.text)
    }
}

impl Eq for Modules {}

/// Modules contain credentials, so only the file name is shown.
impl std::fmt::Debug for Modules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Modules")
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

/// One way to probe.
#[derive(Default)]
pub struct Module {
    pub prober: String,
    /// None, or not longer than zero: the scrape's own.
    pub timeout: Option<Duration>,
    pub http: HttpModule,
    pub(crate) tcp: TcpModule,
    pub(crate) dns: DnsModule,
    pub(crate) icmp: IcmpModule,
    pub(crate) grpc: GrpcModule,
    /// Keys of newer releases that it uses: it can't be probed with.
    pub lacks: Vec<String>,
    /// The module as YAML, for people, without secrets.
    pub shown: String,
}

/// The meaning of `preferred_ip_protocol` and `ip_protocol_fallback`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IpProtocol(pub(crate) Family);

impl Default for IpProtocol {
    fn default() -> Self {
        Self(Family::PreferV6)
    }
}

/// The `http` section of a module.
pub struct HttpModule {
    pub(crate) ip: IpProtocol,
    pub(crate) statuses: Vec<i64>,
    pub(crate) versions: Vec<String>,
    pub(crate) method: String,
    pub headers: Vec<(String, String)>,
    pub(crate) body: String,
    pub(crate) follows: bool,
    pub(crate) fail_if_tls: bool,
    pub(crate) fail_if_not_tls: bool,
    pub(crate) body_matches: Vec<Regex>,
    pub(crate) body_not_matches: Vec<Regex>,
    pub(crate) header_matches: Vec<HeaderMatch>,
    pub(crate) header_not_matches: Vec<HeaderMatch>,
    pub(crate) compression: String,
    /// 0: none.
    pub(crate) body_limit: u64,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: TlsModule,
    pub(crate) allows_http2: bool,
    pub(crate) proxy: Option<ProxyModule>,
    pub(crate) oauth: Option<OAuth2>,
}

impl HttpModule {
    pub(crate) fn has_body_rules(&self) -> bool {
        !self.body_matches.is_empty() || !self.body_not_matches.is_empty()
    }
}

impl Default for HttpModule {
    fn default() -> Self {
        Self {
            ip: IpProtocol::default(),
            statuses: Vec::new(),
            versions: Vec::new(),
            method: String::new(),
            headers: Vec::new(),
            body: String::new(),
            follows: true,
            fail_if_tls: false,
            fail_if_not_tls: false,
            body_matches: Vec::new(),
            body_not_matches: Vec::new(),
            header_matches: Vec::new(),
            header_not_matches: Vec::new(),
            compression: String::new(),
            body_limit: 0,
            credentials: None,
            tls: TlsModule::default(),
            allows_http2: true,
            proxy: None,
            oauth: None,
        }
    }
}

/// A proxy between this node and the target.
#[derive(Default)]
pub(crate) struct ProxyModule {
    /// `http://HOST:PORT`, with who asks if the proxy wants to know.
    pub(crate) url: String,
    /// Said to the proxy when it is asked for a tunnel.
    pub(crate) connect_headers: Vec<(String, String)>,
    /// The proxy looks up the target's name, and this node does not.
    pub(crate) resolves: bool,
}

/// Where the request's token comes from (OAuth 2.0, client credentials).
pub(crate) struct OAuth2 {
    pub(crate) client: String,
    pub(crate) secret: SecretText,
    pub(crate) url: String,
    pub(crate) scopes: Vec<String>,
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) tls: TlsModule,
}

#[derive(Debug)]
pub(crate) struct HeaderMatch {
    pub(crate) name: String,
    pub(crate) regex: Regex,
    pub(crate) allow_missing: bool,
}

/// What goes into `Authorization`; files are read for every probe.
#[derive(Debug)]
pub(crate) enum Credentials {
    Basic(String, SecretText),
    /// A scheme such as `Bearer`, and what follows it.
    Other(String, SecretText),
}

pub(crate) enum SecretText {
    Written(config_reader::secret::Secret),
    File(String),
}

impl std::fmt::Debug for SecretText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

#[derive(Debug, Default)]
pub(crate) struct TlsModule {
    pub(crate) ca_file: String,
    pub(crate) server_name: String,
    pub(crate) skips_verification: bool,
    /// The files of the certificate that is shown, and of its key.
    pub(crate) client: Option<(String, String)>,
}

#[derive(Default)]
pub(crate) struct TcpModule {
    pub(crate) ip: IpProtocol,
    pub(crate) dialogue: Vec<QueryResponse>,
    pub(crate) uses_tls: bool,
    pub(crate) tls: TlsModule,
}

#[derive(Debug, Default)]
pub(crate) struct DnsModule {
    pub(crate) ip: IpProtocol,
    /// `udp`, `tcp` or empty.
    pub(crate) transport: String,
    pub(crate) over_tls: bool,
    pub(crate) tls: TlsModule,
    pub(crate) name: String,
    /// The type and class of the records asked for, as numbers.
    pub(crate) kind: u16,
    pub(crate) class: u16,
    pub(crate) is_recursive: bool,
    /// None: only a good answer.
    pub(crate) codes: Option<Vec<String>>,
    pub(crate) answer: RecordRules,
    pub(crate) authority: RecordRules,
    pub(crate) additional: RecordRules,
}

/// What the records of one section must look like.
#[derive(Debug, Default)]
pub(crate) struct RecordRules {
    pub(crate) matches: Vec<Regex>,
    pub(crate) all_match: Vec<Regex>,
    pub(crate) not_matches: Vec<Regex>,
    pub(crate) none_matches: Vec<Regex>,
}

#[derive(Debug, Default)]
pub(crate) struct IcmpModule {
    pub(crate) ip: IpProtocol,
    /// 0: as this program likes.
    pub(crate) payload: usize,
    /// 0: as the machine likes.
    pub(crate) ttl: u32,
}

#[derive(Debug, Default)]
pub(crate) struct GrpcModule {
    pub(crate) ip: IpProtocol,
    /// Empty for the whole server.
    pub(crate) service: String,
    pub(crate) uses_tls: bool,
    pub(crate) tls: TlsModule,
}

/// One entry of `query_response`.
pub(crate) struct QueryResponse {
    pub(crate) expect: Option<Regex>,
    pub(crate) send: String,
    pub(crate) starts_tls: bool,
}

/// The modules in the file at `path`, or every mistake in it.
pub fn read(path: &str) -> Result<Modules, Vec<ConfigError>> {
    let text = config_reader::source::read(Path::new(path)).map_err(|(at, message)| {
        vec![ConfigError {
            file: path.into(),
            line: at.line,
            column: at.column,
            message,
        }]
    })?;
    parse(path, text)
}

pub fn parse(file: &str, text: String) -> Result<Modules, Vec<ConfigError>> {
    let no_variables = |_: &str| None;
    let mut decoder = Decoder::new(&no_variables);
    let mut warnings = Vec::new();
    let by_name = match tree(&text, &mut decoder) {
        Ok(Some(node)) => all(&mut decoder, node, &mut warnings),
        Ok(None) => {
            decoder.error(
                Position::START,
                "the file is empty; blackbox_exporter refuses that",
            );
            BTreeMap::new()
        }
        Err(broken) => {
            decoder.error(broken.at, broken.message);
            BTreeMap::new()
        }
    };
    if decoder.errors.count() > 0 {
        return Err(decoder.errors.into_sorted(file));
    }
    let file: Arc<str> = file.into();
    let warnings = warnings
        .into_iter()
        .map(|(at, message): Warning| ConfigError {
            file: Arc::clone(&file),
            line: at.line,
            column: at.column,
            message: format!("warning: {message}"),
        });
    Ok(Modules {
        warnings: warnings.collect(),
        by_name,
        text: text.into(),
        file,
    })
}

/// Where something is not what it looks like, and what it is.
type Warning = (Position, String);

/// The first document; others are not looked at.
fn tree<'a>(
    text: &'a str,
    decoder: &mut Decoder<'_>,
) -> Result<Option<Node<'a>>, config_reader::yaml::SyntaxError> {
    let Some(mut reader) = Reader::open(text)? else {
        return Ok(None);
    };
    reader.allow_all();
    reader.node(&mut decoder.errors).map(Some)
}

fn all(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> BTreeMap<Box<str>, Arc<Module>> {
    let mut by_name = BTreeMap::new();
    if config_reader::decode::is_empty(&node) {
        return by_name;
    }
    let Some(mut fields) = decoder.fields("a module file", node) else {
        return by_name;
    };
    let modules = fields
        .take("modules")
        .filter(|node| !config_reader::decode::is_empty(node));
    fields.finish(decoder, &[]);
    let modules = modules.and_then(|node| decoder.pairs("'modules'", node));
    for (key, node) in modules.unwrap_or_default() {
        if let Some(module) = module(decoder, node, warnings) {
            by_name.insert(key.text.as_ref().into(), Arc::new(module));
        }
    }
    by_name
}

fn module(
    decoder: &mut Decoder<'_>,
    mut node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> Option<Module> {
    if config_reader::decode::is_empty(&node) {
        return Some(Module::default());
    }
    let mut shown = String::new();
    values::show(&node, 0, &mut shown);
    let mut lacks = Vec::new();
    for (at, key) in newer::take(&mut node) {
        let message = format!("'{key}' is not in this version: /probe refuses this module");
        warnings.push((at, message));
        lacks.push(key);
    }
    let mut fields = decoder.fields("a module", node)?;
    let prober = values::text(decoder, &mut fields, "prober");
    let timeout = values::duration(decoder, &mut fields, "timeout");
    if let Some((timeout, at)) = timeout
        && timeout > Duration::from_millis(9_500)
    {
        let message = format!(
            "a timeout of {timeout:?} is cut to half a second less than Prometheus' scrape_timeout, which is 10s unless it is set"
        );
        warnings.push((at, message));
    }
    let mut section = |key| {
        fields
            .take(key)
            .filter(|node| !config_reader::decode::is_empty(node))
    };
    let (http, tcp, dns) = (section("http"), section("tcp"), section("dns"));
    let (icmp, grpc) = (section("icmp"), section("grpc"));
    fields.finish(decoder, &[]);
    Some(Module {
        prober,
        timeout: timeout.map(|(timeout, _)| timeout),
        http: http.map_or_else(HttpModule::default, |n| http::http(decoder, n, warnings)),
        tcp: tcp.map_or_else(TcpModule::default, |n| other::tcp(decoder, n, warnings)),
        dns: dns.map_or_else(DnsModule::default, |n| dns::dns(decoder, n, warnings)),
        icmp: icmp.map_or_else(IcmpModule::default, |n| other::icmp(decoder, n, warnings)),
        grpc: grpc.map_or_else(GrpcModule::default, |n| other::grpc(decoder, n, warnings)),
        lacks,
        shown,
    })
}

/// Whether a node is a mapping or list without anything in it.
fn is_bare(node: &Node<'_>) -> bool {
    match &node.kind {
        Kind::List(items) => items.is_empty(),
        Kind::Map(pairs) => pairs.is_empty(),
        Kind::Scalar { .. } => config_reader::decode::is_empty(node),
        Kind::Refused => true,
    }
}
