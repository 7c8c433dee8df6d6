//! Converts blackbox_exporter modules to probes.

mod http;
mod tcp;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use config_reader::{pattern, source};
use probes::blackbox::modules::PROBERS;
use regex::Regex;
use serde_json::json;

use super::{DIALOGUE_NOTE, EXPORTER_NOTE, HTTP_NOTE, Importer, client, millis};
use crate::builder::{Builder, Entry, Keys, Message, Node};
use crate::input::{Document, Input};

/// The module of a request that names none.
pub(super) const DEFAULT_MODULE: &str = "http_2xx";

/// The modules of all input files.
#[derive(Default)]
pub(super) struct Modules<'a> {
    defined: BTreeMap<&'a str, Input<'a>>,
    used: BTreeSet<String>,
    /// The values that have the tag `!!binary`, which the parser drops.
    binary: BTreeSet<String>,
}

impl<'a> Modules<'a> {
    /// Collects the modules, and reports the files that are not for blackbox_exporter.
    pub(super) fn read(documents: &[&'a Document], builder: &mut Builder) -> Self {
        let mut modules = Self::default();
        for &document in documents {
            let file = document.file().display();
            let entries = document.root().get("modules").entries();
            let probers = entries
                .iter()
                .filter_map(|it| it.1.peek()["prober"].as_str());
            let probers: Vec<&str> = probers.collect();
            // ssl_exporter's file has the same shape, and even a prober named `tcp`.
            let is_foreign = |it: &&str| ["https", "file", "http_file", "kubernetes"].contains(it);

            if probers.is_empty() || probers.iter().any(is_foreign) {
                document.root().skip_all();
                builder.skip(Message::new(
                    "{} (it has no jobs or blackbox_exporter modules)",
                    [Message::value(file)],
                ));
                continue;
            }

            for (name, module) in entries {
                let first = modules.defined.entry(name).or_insert(module);
                if !std::ptr::eq(first.peek(), module.peek()) {
                    module.skip_all();
                }
                if first.peek() != module.peek() {
                    builder.skip(Message::new(
                        "module {} of {} (an earlier file defines it)",
                        [Message::quoted(name), Message::value(&file)],
                    ));
                }
            }

            let text = source::read(document.file()).unwrap_or_default();
            let tagged = text.split("!!binary").skip(1).filter_map(|rest| {
                let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
                rest.split(|c| !is_base64(c)).find(|word| !word.is_empty())
            });
            modules.binary.extend(tagged.map(str::to_owned));
        }
        modules
    }

    pub(super) fn is_empty(&self) -> bool {
        self.defined.is_empty()
    }

    pub(super) fn is_defined(&self, name: &str) -> bool {
        self.defined.contains_key(name)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.defined.keys().map(|&name| name.to_owned()).collect()
    }

    pub(super) fn report_unused(&self, builder: &mut Builder) {
        let mut names = Vec::new();
        for (name, module) in &self.defined {
            if !self.used.contains(*name) {
                module.skip_all();
                names.push(format!("'{name}'"));
            }
        }
        if !names.is_empty() {
            builder.skip(Message::new(
                "modules that no imported job uses {}",
                [Message::parenthesized(names.join(", "))],
            ));
        }
    }
}

/// A converted module.
pub(super) struct Probe {
    pub(super) kind: &'static str,
    /// The key of the short form.
    pub(super) address_key: &'static str,
    pub(super) keys: Keys,
    pub(super) timeout_ms: Option<u64>,
    /// Set if the module allows only one IP version.
    only_ipv6: Option<bool>,
}

impl Probe {
    pub(super) fn without_address(&self) -> Node {
        if self.keys.is_empty() {
            Node::text(self.kind)
        } else {
            Node::single(self.kind, self.keys.clone().map())
        }
    }

    /// The reason why the exporter always fails for a target that a probe may accept.
    pub(super) fn rejects(&self, target: &str) -> Option<&'static str> {
        let has_port = target.contains(':') && target.parse::<IpAddr>().is_err();
        let is_ipv6 = target.contains('[') || target.parse::<Ipv6Addr>().is_ok();
        let is_other_family = is_ip_address(target) && self.only_ipv6 == Some(!is_ipv6);
        match self.kind {
            "tcp" | "dns" | "icmp" if target.contains('/') => {
                Some("blackbox_exporter always fails for a target that is a URL")
            }
            _ if is_other_family => {
                Some("blackbox_exporter always fails for an address of the other IP version")
            }
            "icmp" if has_port => Some("blackbox_exporter always fails for a target with a port"),
            _ => None,
        }
    }
}

/// The settings of a prober, and the parameters of the request.
#[derive(Clone, Copy)]
struct Request<'a> {
    settings: Input<'a>,
    /// `None` if discovery supplies the target and the host name.
    target: Option<&'a str>,
    hostname: Option<&'a str>,
}

impl Importer<'_> {
    /// Converts the module `name`. Without a `target`, the probe is for a discovery source.
    pub(super) fn probe(
        &mut self,
        name: &str,
        target: Option<&str>,
        hostname: Option<&str>,
        report: &mut Entry,
    ) -> Result<Probe, Message> {
        let guessed;
        let mut own = Entry::default();
        let module = match self.modules.defined.get(name) {
            Some(module) => *module,
            None => {
                let prober = guess(name).filter(|_| self.modules.is_empty());
                let prober = prober.ok_or_else(|| {
                    Message::new(
                        "module {} is not in the input files; add its file to the command",
                        [Message::quoted(name)],
                    )
                })?;
                own.warn("it is not in the input files, so it is inferred from its name; add its file to the command");
                guessed = Document::new("", json!({ "prober": prober }));
                guessed.root()
            }
        };

        self.modules.used.insert(name.to_owned());
        let prober = module.get("prober").text().unwrap_or_default();
        // The exporter reads only the section of the module's prober.
        let others: Vec<&str> = PROBERS.into_iter().filter(|it| *it != prober).collect();
        module.irrelevant(&others);

        let request = Request {
            settings: module.get(&prober),
            target,
            hostname,
        };
        let converted = match &*prober {
            "http" => http::http(request, &mut own).map(|keys| ("http", "url", keys)),
            "websocket" => Ok(("websocket", "url", http::websocket(request, &mut own))),
            "tcp" => {
                tcp::tcp(request, &self.modules.binary, &mut own).map(|it| ("tcp", "address", it))
            }
            "icmp" => Ok(("icmp", "address", icmp(request))),
            "grpc" => Ok(("grpc", "address", grpc(request, &mut own))),
            "dns" => Ok(("dns", "name", dns(request, &mut own))),
            other => Err(Message::new(
                "the prober {} has no equivalent",
                [Message::quoted(other)],
            )),
        };

        let timeout_ms = millis(module.get("timeout"));
        for path in module.unread() {
            // Besides the rules, the size or fragmentation of a packet can be why a probe fails.
            own.warn_weaker(Message::new("{} is not imported", [Message::quoted(path)]));
        }
        let part = || Message::new("module {}", [Message::quoted(name)]);
        let (kind, address_key, keys) =
            converted.map_err(|reason| Message::new("{}: {}", [part(), reason]))?;

        let (is_ipv6, has_fallback) = request.family();
        let probe = Probe {
            kind,
            address_key,
            keys,
            timeout_ms,
            only_ipv6: (!has_fallback).then_some(is_ipv6),
        };

        if let Some(reason) = target.and_then(|target| probe.rejects(target)) {
            own.warn_weaker(reason);
        }
        for warning in own.warnings {
            report.warn(warning.within(part()));
        }

        self.notes.insert(EXPORTER_NOTE);
        self.notes.extend((kind == "http").then_some(HTTP_NOTE));
        self.notes
            .extend(probe.keys.has("dialogue").then_some(DIALOGUE_NOTE));
        Ok(probe)
    }
}

/// The prober of an undefined module.
fn guess(name: &str) -> Option<&'static str> {
    let known = ["http", "tcp", "icmp"]
        .into_iter()
        .find(|it| name.starts_with(it));
    known.or_else(|| (name.contains("icmp") || name.contains("ping")).then_some("icmp"))
}

impl Request<'_> {
    /// The module's `tls_config`. Its paths are relative to the exporter's working directory.
    fn tls(self) -> Keys {
        client::tls(self.settings.get("tls_config"), Path::new(""))
    }

    /// Adds `tls`, or accounts for a `tls_config` that has no effect.
    fn put_tls(self, keys: &mut Keys, is_enabled: bool, server_name: Option<&str>) {
        if !is_enabled {
            return self.settings.irrelevant(&["tls_config"]);
        }
        let mut tls = self.tls();
        if !tls.has("server_name") {
            tls.put_text("server_name", server_name.map(str::to_owned));
        }
        keys.put_tls(tls);
    }

    /// Whether the exporter prefers IPv6, as it does by default, and whether it falls back.
    fn family(self) -> (bool, bool) {
        let preferred = self.settings.get("preferred_ip_protocol").text();
        let has_fallback = self.settings.get("ip_protocol_fallback").flag() != Some(false);
        (preferred.is_none_or(|it| it == "ip6"), has_fallback)
    }

    /// Adds `ip`.
    fn put_family(self, keys: &mut Keys) {
        let family = match self.family() {
            (true, false) => Some("ipv6"),
            (false, false) => Some("ipv4"),
            (true, true) if !self.target.is_some_and(is_ip_address) => Some("prefer_ipv6"),
            (_, true) => None,
        };
        keys.put_plain("ip", family);
    }
}

/// Whether the host of a URL, of `HOST:PORT` or of `HOST` needs no name resolution.
fn is_ip_address(target: &str) -> bool {
    let rest = target.split_once("://").map_or(target, |(_, rest)| rest);
    let host = rest.split([':', '/', '?']).next().unwrap_or_default();
    rest.starts_with('[') || [host, rest].iter().any(|it| it.parse::<IpAddr>().is_ok())
}

fn icmp(request: Request<'_>) -> Keys {
    let mut keys = Keys::default();
    keys.put_text("address", request.target.map(str::to_owned));
    let source = request.settings.get("source_ip_address");
    source.accept(&[""]);
    match source.parse(|text| text.parse::<IpAddr>().ok()) {
        Some(source) => {
            // The source address determines the family.
            request.family();
            keys.put("source", Node::text(source.to_string()));
        }
        None => request.put_family(&mut keys),
    }
    let ttl = request.settings.get("ttl");
    let ttl = ttl.parse(|text| text.parse::<u8>().ok());
    keys.put_plain("ttl", ttl.filter(|it| ![0, 64].contains(it)));
    request.settings.get("payload_size").accept(&["0"]);
    request.settings.get("dont_fragment").accept(&["false"]);
    keys
}

fn grpc(request: Request<'_>, report: &mut Entry) -> Keys {
    let settings = request.settings;
    let mut keys = Keys::default();
    let has_tls = settings.get("tls").is_true();
    let address = request.target.map(|target| {
        let rest = target.split_once("://").map_or(target, |(_, rest)| rest);
        let host = rest.split('/').next().unwrap_or_default();
        if host.contains(':') && !host.ends_with(']') {
            host.to_owned()
        } else {
            format!("{host}:{}", if has_tls { 443 } else { 80 })
        }
    });
    keys.put_text("address", address);
    keys.put_text("service", settings.get("service").text());
    request.put_tls(&mut keys, has_tls, None);
    request.put_family(&mut keys);
    if !settings.exists() {
        report.warn("without a 'grpc' section, the exporter requires an IPv6 address");
    }
    keys
}

fn dns(request: Request<'_>, report: &mut Entry) -> Keys {
    let settings = request.settings;
    let mut keys = Keys::default();
    let name = settings.get("query_name").text().unwrap_or_default();
    keys.put("name", Node::text(name));
    let kind = settings.get("query_type").text();
    keys.put("type", Node::text(kind.unwrap_or_else(|| "ANY".to_owned())));

    let server = request
        .target
        .map(|server| match server.parse::<Ipv6Addr>() {
            Ok(_) => format!("[{server}]"),
            Err(_) => server.to_owned(),
        });
    keys.put_text("server", server);

    settings.get("query_class").accept(&["IN"]);
    settings.get("recursion_desired").accept(&["true"]);

    let transport = settings.get("transport_protocol").text();
    if settings.get("dns_over_tls").is_true() {
        if transport.as_deref() != Some("tcp") {
            report.warn_weaker("the exporter always fails with 'dns_over_tls' but without TCP");
        }
        keys.put("transport", Node::text("tls"));
        keys.put("tls", request.tls().map());
    } else {
        keys.put_text("transport", transport.filter(|it| it != "udp"));
        settings.irrelevant(&["tls_config"]);
    }
    request.put_family(&mut keys);

    let codes = settings.get("valid_rcodes").strings();
    let code = codes
        .first()
        .filter(|_| !codes.iter().any(|it| it == "NOERROR"));
    if codes.len() > 1 {
        let code = code.map_or("NOERROR", String::as_str);
        report.warn(Message::new(
            "of 'valid_rcodes', only {} passes",
            [Message::words(code)],
        ));
    }
    match code {
        Some(code) => keys.put("expect", Node::single("code", Node::text(code))),
        None => report.warn("a response without a record fails, whereas the exporter accepts it"),
    }

    // These patterns see a record's name, TTL and type as well, so they cannot be reused.
    for section in ["answer", "authority", "additional"] {
        for (_, patterns) in settings.get(&format!("validate_{section}_rrs")).entries() {
            patterns.take(|list| list.as_array()?.is_empty().then_some(()));
        }
    }
    keys
}

/// Takes a Go regex, and translates it. An invalid one is left for the validation to report.
fn regex(input: Input<'_>) -> Option<String> {
    let written = input.string()?;
    let Ok(translated) = pattern::from_go(&written) else {
        return Some(written);
    };
    // The translation puts every anchor in a group, which only a repeated one needs.
    let plain = translated.replace("(?:^)", "^").replace("(?:$)", "$");
    let is_same = !written.contains("(?:") && Regex::new(&plain).is_ok();
    Some(if is_same { plain } else { translated })
}
