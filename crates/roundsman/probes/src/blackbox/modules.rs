//! Reads a module file of Prometheus' blackbox_exporter.
//!
//! Input that the exporter rejects is an error, reported with its position. Input that it accepts
//! but that is probably a mistake is a warning. Variables are not expanded: `${1}` is a regex group.

mod auth;
mod dns;
mod http;
mod probers;
mod proxy;
mod section;
mod unsupported;
mod values;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use config_reader::yaml::Reader;
use config_reader::{ConfigError, Decoder, Kind, Node, Position, is_empty, quote};
use net::Family;
use regex::bytes::Regex;

use super::cel::Condition;
pub(crate) use proxy::ProxyModule;
use section::Parser;

pub const PROBERS: [&str; 7] = ["http", "tcp", "dns", "icmp", "grpc", "unix", "websocket"];

#[derive(Default)]
pub struct Modules {
    /// The path as written in the config.
    pub file: Arc<str>,
    pub(crate) by_name: BTreeMap<Box<str>, Arc<Module>>,
    /// Settings that are valid but probably mistakes.
    pub warnings: Vec<ConfigError>,
    text: Box<str>,
}

/// Modules are equal if they come from the same file and text.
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

/// One module: a prober and its settings.
#[derive(Default)]
pub struct Module {
    /// The name of the prober, such as `http`.
    pub prober: String,
    /// `None` means the scrape timeout.
    pub timeout: Option<Duration>,
    pub http: HttpModule,
    pub(crate) tcp: TcpModule,
    pub(crate) dns: DnsModule,
    pub(crate) icmp: IcmpModule,
    pub(crate) grpc: GrpcModule,
    pub(crate) unix: TcpModule,
    pub(crate) websocket: WebSocketModule,
    /// Unsupported keys and CEL features that the module uses. `/probe` rejects a module that has any.
    pub lacks: Vec<String>,
    /// The module as YAML for debug output, without secrets.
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

#[derive(Default)]
pub struct HttpModule {
    pub(crate) ip: IpProtocol,
    pub(crate) statuses: Vec<i64>,
    pub(crate) versions: Vec<String>,
    pub(crate) method: String,
    pub headers: Vec<(String, String)>,
    /// `http_headers`, which are sent in addition to `headers`.
    pub(crate) more_headers: Vec<(String, SecretText)>,
    pub(crate) body: Vec<u8>,
    pub(crate) body_file: String,
    pub(crate) json_matches: Option<Arc<Condition>>,
    pub(crate) json_not_matches: Option<Arc<Condition>>,
    /// The CEL features that this section needs and this version lacks.
    unsupported: Vec<(Position, String)>,
    pub(crate) no_redirects: bool,
    pub(crate) fail_if_tls: bool,
    pub(crate) fail_if_not_tls: bool,
    pub(crate) body_matches: Vec<Regex>,
    pub(crate) body_not_matches: Vec<Regex>,
    pub(crate) header_matches: Vec<HeaderMatch>,
    pub(crate) header_not_matches: Vec<HeaderMatch>,
    pub(crate) compression: String,
    /// 0 means no limit.
    pub(crate) body_limit: u64,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: TlsModule,
    pub(crate) no_http2: bool,
    pub(crate) proxy: Option<ProxyModule>,
    pub(crate) oauth: Option<OAuth2>,
}

impl HttpModule {
    pub(crate) fn has_body_rules(&self) -> bool {
        !self.body_matches.is_empty() || !self.body_not_matches.is_empty()
    }

    pub(crate) const fn has_json_rules(&self) -> bool {
        self.json_matches.is_some() || self.json_not_matches.is_some()
    }
}

/// The settings of the OAuth 2.0 client credentials grant.
pub(crate) struct OAuth2 {
    pub(crate) client: String,
    pub(crate) secret: SecretText,
    pub(crate) url: String,
    pub(crate) scopes: Vec<String>,
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) tls: TlsModule,
    pub(crate) proxy: Option<ProxyModule>,
}

#[derive(Debug)]
pub(crate) struct HeaderMatch {
    pub(crate) name: String,
    pub(crate) regex: Regex,
    pub(crate) allow_missing: bool,
}

/// The source of the `Authorization` header. Files are read for every probe.
#[derive(Debug)]
pub(crate) enum Credentials {
    Basic(SecretText, SecretText),
    /// A scheme such as `Bearer`, and its credentials.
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
    pub(crate) ca: Option<SecretText>,
    pub(crate) server_name: String,
    pub(crate) skips_verification: bool,
    pub(crate) min_version: Option<net::tls::options::TlsVersion>,
    pub(crate) max_version: Option<net::tls::options::TlsVersion>,
    pub(crate) certificate: Option<SecretText>,
    pub(crate) key: Option<SecretText>,
}

#[derive(Default)]
pub(crate) struct WebSocketModule {
    pub(crate) ip: IpProtocol,
    pub(crate) headers: Vec<(String, SecretText)>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: TlsModule,
    pub(crate) dialogue: Vec<QueryResponse>,
}

/// The `tcp` or `unix` section.
#[derive(Default)]
pub(crate) struct TcpModule {
    pub(crate) ip: IpProtocol,
    pub(crate) source: Option<IpAddr>,
    pub(crate) dialogue: Vec<QueryResponse>,
    pub(crate) uses_tls: bool,
    pub(crate) tls: TlsModule,
}

#[derive(Debug, Default)]
pub(crate) struct DnsModule {
    pub(crate) ip: IpProtocol,
    pub(crate) source: Option<IpAddr>,
    /// `udp`, `tcp` or empty.
    pub(crate) transport: String,
    pub(crate) over_tls: bool,
    pub(crate) tls: TlsModule,
    pub(crate) name: String,
    /// The numeric query type and class.
    pub(crate) kind: u16,
    pub(crate) class: u16,
    pub(crate) is_recursive: bool,
    /// The valid response codes. `None` means `NOERROR`.
    pub(crate) codes: Option<Vec<String>>,
    pub(crate) answer: RecordRules,
    pub(crate) authority: RecordRules,
    pub(crate) additional: RecordRules,
}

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
    pub(crate) source: Option<IpAddr>,
    pub(crate) dont_fragment: bool,
    /// 0 means the default size.
    pub(crate) payload: usize,
    /// 0 means the system's default.
    pub(crate) ttl: u32,
}

#[derive(Default)]
pub(crate) struct GrpcModule {
    pub(crate) ip: IpProtocol,
    pub(crate) metadata: Vec<(String, String)>,
    /// Empty for the whole server.
    pub(crate) service: String,
    pub(crate) uses_tls: bool,
    pub(crate) tls: TlsModule,
}

pub(crate) struct QueryResponse {
    pub(crate) expect: Option<Regex>,
    /// Empty if it is not set.
    pub(crate) expect_bytes: Vec<u8>,
    /// The labels of `probe_expect_info`, sorted by name. Values may refer to groups of `expect`.
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) send: Vec<u8>,
    pub(crate) starts_tls: bool,
}

/// Returns all errors if the file is invalid.
pub fn read(path: &str) -> Result<Modules, Vec<ConfigError>> {
    let (_, text) = config_reader::source::read_named(Path::new(path))?;
    parse(path, text)
}

pub fn parse(file: &str, text: String) -> Result<Modules, Vec<ConfigError>> {
    let mut parser = Parser {
        decoder: Decoder::new(&|_| None),
        warnings: Vec::new(),
    };
    let by_name = match tree(&text, &mut parser.decoder) {
        Ok(Some(node)) => all(&mut parser, node),
        Ok(None) => parser.decoder.fail(Position::START, "the file is empty"),
        Err(broken) => parser.decoder.fail(broken.at, broken.message),
    };
    let Parser { decoder, warnings } = parser;
    if decoder.errors.count() > 0 {
        return Err(decoder.errors.into_sorted(file));
    }
    let warning =
        |(at, text): (Position, String)| ConfigError::new(file, at, format!("warning: {text}"));
    Ok(Modules {
        warnings: warnings.into_iter().map(warning).collect(),
        by_name: by_name.unwrap_or_default(),
        text: text.into(),
        file: file.into(),
    })
}

/// The first YAML document. Later ones are ignored, as by the exporter.
fn tree<'a>(
    text: &'a str,
    decoder: &mut Decoder<'_>,
) -> Result<Option<Node<'a>>, config_reader::yaml::SyntaxError> {
    let Some(mut reader) = Reader::open(text)? else {
        return Ok(None);
    };
    reader.allow_all();
    reader.mark_binary();
    reader.node(&mut decoder.errors).map(Some)
}

fn all(parser: &mut Parser, node: Node<'_>) -> Option<BTreeMap<Box<str>, Arc<Module>>> {
    if is_empty(&node) {
        return None;
    }
    let mut fields = parser.decoder.fields("a module file", node)?;
    let modules = fields.take("modules").filter(|node| !is_empty(node));
    fields.finish(&mut parser.decoder, &[]);
    let mut by_name = BTreeMap::new();
    for (key, node) in parser.decoder.pairs("'modules'", modules?)? {
        if let Some(module) = module(parser, node) {
            by_name.insert(key.text.as_ref().into(), Arc::new(module));
        }
    }
    Some(by_name)
}

fn module(parser: &mut Parser, mut node: Node<'_>) -> Option<Module> {
    if is_empty(&node) {
        return Some(Module::default());
    }

    let mut shown = String::new();
    values::show(&node, 0, &mut shown);
    let mut unsupported = unsupported::take(&mut node);

    let mut module = parser.open("a module", node)?;
    let prober = module.text("prober");
    if !PROBERS.contains(&&*prober) {
        let message = format!(
            "unknown prober {}; /probe rejects this module",
            quote(&prober)
        );
        module.parser.warn(module.at, message);
    }

    let timeout = module.duration("timeout");
    if let Some((timeout, at)) = timeout
        && timeout > Duration::from_millis(9_500)
    {
        let message = format!(
            "the timeout of {timeout:?} is capped at Prometheus' scrape_timeout (default: 10s) minus 0.5s"
        );
        module.parser.warn(at, message);
    }

    let mut section = |key| {
        let node = module.fields.take(key).filter(|node| !is_empty(node))?;
        if key != prober && PROBERS.contains(&&*prober) && !is_bare(&node) {
            let message = format!("'{key}' has no effect with the prober {}", quote(&prober));
            module.parser.warn(node.at, message);
        }
        Some(node.into_owned())
    };
    let http = section("http");
    let tcp = section("tcp");
    let dns = section("dns");
    let icmp = section("icmp");
    let grpc = section("grpc");
    let unix = section("unix");
    let websocket = section("websocket");
    module.finish();

    let mut http = parser.read("http", http, http::http);
    unsupported.append(&mut http.unsupported);
    let mut lacks = Vec::new();
    for (at, key) in unsupported {
        let message =
            format!("'{key}' is not supported in this version; /probe rejects this module");
        parser.warn(at, message);
        lacks.push(key);
    }

    Some(Module {
        prober,
        timeout: timeout.map(|(timeout, _)| timeout),
        http,
        tcp: parser.read("tcp", tcp, probers::tcp),
        dns: parser.read("dns", dns, dns::dns),
        icmp: parser.read("icmp", icmp, probers::icmp),
        grpc: parser.read("grpc", grpc, probers::grpc),
        unix: parser.read("unix", unix, probers::stream),
        websocket: parser.read("websocket", websocket, probers::websocket),
        lacks,
        shown,
    })
}

/// Whether a node is null, or an empty mapping or list.
fn is_bare(node: &Node<'_>) -> bool {
    match &node.kind {
        Kind::List(items) => items.is_empty(),
        Kind::Map(pairs) => pairs.is_empty(),
        Kind::Scalar { .. } => is_empty(node),
        Kind::Refused => true,
    }
}
