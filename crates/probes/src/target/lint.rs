//! Finds the settings of a target that contradict its probe or its limits.

use std::net::{IpAddr, SocketAddr};

use base::Duration;
use health::{Definition, DownIf, Locations};
use net::{Family, Host, endpoint_of};

use crate::Probe;
use crate::dialogue::Step;
use crate::http::keep::is_repeatable;
use crate::http::{BodyRule, Http};

/// Calls `warn` with each message. The address of a discovery source's sample is not a real one, so
/// `has_address` is false for it.
pub(super) fn check(
    (definition, probe): (&Definition, &Probe),
    has_address: bool,
    warn: &mut dyn FnMut(&'static str),
) {
    let mut lint = Lint {
        definition,
        has_address,
        warn,
    };
    match probe {
        Probe::Http(http) => lint.http(http, false),
        Probe::HttpSteps(steps) => {
            for step in &steps.steps {
                lint.http(
                    &step.http,
                    step.captures.iter().any(|it| it.header.is_none()),
                );
            }
        }
        Probe::Icmp(icmp) => lint.rule(
            icmp.max_loss > 0 && u32::from(icmp.packets) * u32::from(icmp.max_loss) < 100,
            "'max_loss' is less than one packet; raise 'packets' of",
        ),
        Probe::Tcp(tcp) => lint.dialogue(&tcp.dialogue),
        Probe::Udp(udp) => lint.dialogue(&udp.dialogue),
        Probe::Dns(dns) => lint.rule(
            dns.records.iter().any(|it| !may_be_record(&dns.kind, it)),
            "'expect.records' lists a record of another type than is queried; set 'type' of",
        ),
        Probe::Exec(exec) => lint.rule(
            // An option may take such a value, and ssh passes it to a remote shell.
            (exec.command.windows(2))
                .any(|it| ["|", "&&", "||"].contains(&&*it[1]) && !it[0].starts_with('-'))
                && !exec.command[0].ends_with("ssh"),
            "a command that is a list runs without a shell; write it as one string in",
        ),
        Probe::Push(push) => lint.rule(
            definition.interval > push.grace.max(Duration::from_mins(15)),
            "a late heartbeat is noticed only once per 'interval'; shorten it in",
        ),
        _ => {}
    }
    match probe {
        Probe::Tcp(it) => lint.family(it.family, &it.address),
        Probe::Tls(it) => lint.family(it.0.family, &it.0.address),
        Probe::Udp(it) => lint.family(it.family, &it.address),
        Probe::Icmp(it) => lint.family(it.family, &it.address),
        Probe::Grpc(it) => lint.family(it.family, &it.address),
        Probe::Dns(it) => lint.family(it.family, it.server.as_deref().unwrap_or_default()),
        Probe::WebSocket(it) => lint.family(it.handshake.family, &it.handshake.url),
        _ => {}
    }
    lint.thresholds(probe);
    lint.rule(
        matches!(&definition.from, Some(Locations::Each(Some(zones), rule))
            if zones.len() == 1 && *rule != DownIf::default()),
        "'down_if' has no effect with one zone in 'each'; remove it from",
    );
}

/// The user, host and port of a URL or an address.
fn authority(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split(['/', '?', '#']).next().unwrap_or_default()
}

fn may_be_record(kind: &str, record: &str) -> bool {
    let address = record.parse::<IpAddr>();
    match kind {
        _ if record.contains('$') => true,
        "A" => address.is_ok_and(|it| it.is_ipv4()),
        "AAAA" => address.is_ok_and(|it| it.is_ipv6()),
        "CNAME" | "MX" | "NS" | "PTR" | "SRV" => address.is_err(),
        _ => true,
    }
}

struct Lint<'a> {
    definition: &'a Definition,
    has_address: bool,
    warn: &'a mut dyn FnMut(&'static str),
}

impl Lint<'_> {
    fn rule(&mut self, is_violated: bool, message: &'static str) {
        if is_violated {
            (self.warn)(message);
        }
    }

    fn family(&mut self, family: Family, address: &str) {
        let host = authority(address).rsplit('@').next().unwrap_or_default();
        let ip = host.parse().map(|it: SocketAddr| it.ip());
        let is_other = match ip.or_else(|_| host.trim_matches(['[', ']']).parse()) {
            Ok(IpAddr::V4(_)) => matches!(family, Family::PreferV6 | Family::OnlyV6),
            Ok(IpAddr::V6(_)) => matches!(family, Family::PreferV4 | Family::OnlyV4),
            Err(_) => false,
        };
        self.rule(
            is_other && self.has_address,
            "'ip' has no effect on an address of the other family; remove it from",
        );
    }

    fn dialogue(&mut self, steps: &[Step]) {
        self.rule(
            steps
                .iter()
                .any(|it| matches!(it, Step::Send(text) if text.ends_with(r"\n"))),
            r"'send' ends in the two characters \n; for a line break, use double quotes in",
        );
    }

    fn is_plain(&self, url: &str) -> bool {
        let scheme = url.split_once("://").map_or("", |(scheme, _)| scheme);
        self.has_address
            && ["http", "ws"]
                .iter()
                .any(|it| it.eq_ignore_ascii_case(scheme))
    }

    fn http(&mut self, http: &Http, captures_body: bool) {
        let expect = &http.expect;
        let reads_body = captures_body || !expect.body.is_empty();
        let has_no_content = |range: &(u16, u16)| matches!(range, (204, 204) | (304, 304));
        let expects_no_content =
            !expect.status.is_empty() && expect.status.iter().all(has_no_content);
        self.rule(
            expect.latency >= Some(self.definition.timeout),
            "the timeout ends the check before 'expect.latency' is reached; raise 'timeout' of",
        );
        self.rule(
            reads_body && &*http.method == "HEAD",
            "the response to HEAD has no body to match or capture; use GET in",
        );
        self.rule(
            reads_body && expects_no_content,
            "the expected status has no body to match or capture; change 'expect' of",
        );
        self.rule(
            (expect.body.iter())
                .any(|it| matches!(it, BodyRule::Matches(it) if ["", ".*"].contains(&&**it))),
            "every body matches an empty regex or '.*'; change 'expect.body.matches' of",
        );
        self.rule(
            (expect.body.iter()).any(|it| {
                matches!(it, BodyRule::Matches(it) | BodyRule::NotMatches(it)
                    if it.starts_with("[BODY]") || it.starts_with("$."))
            }),
            "a body regex is not a condition or a JSON path; use 'expect.body.json' in",
        );
        let is_redirect = |range: &(u16, u16)| range.0 >= 300 && range.1 <= 399;
        self.rule(
            ![0, Http::REDIRECTS].contains(&http.redirects)
                && !expect.status.is_empty()
                && expect.status.iter().all(is_redirect),
            "an expected redirect is not followed; remove 'max_redirects' or 'expect.status' from",
        );
        self.rule(
            (http.stream || &*http.method == "HEAD") && http.max_body != Http::MAX_BODY,
            "'max_body' has no effect with 'stream' or HEAD; remove it from",
        );
        let sets_header = (http.headers.iter().chain(&http.header_files))
            .any(|(name, _)| name.eq_ignore_ascii_case("authorization"));
        self.rule(
            (http.auth.is_some() || http.oauth2.is_some() || sets_header)
                && authority(&http.url).contains('@'),
            "the credentials in the URL are not sent beside others; remove one of them from",
        );
        if http.proxy.is_none() && http.oauth2.is_none() {
            self.family(http.family, &http.url);
        }
        self.rule(
            captures_body && http.stream,
            "'stream' has no effect in a step that captures from the body; remove it from",
        );
        self.rule(
            http.ignores_keep_alive(),
            "'keep_alive' has no effect with 'http2' or 'proxy'; remove it from",
        );
        self.rule(
            http.keep_alive && !is_repeatable(&http.method) && !http.method.contains('$'),
            "'keep_alive' has no effect with a method that cannot be retried; remove it from",
        );
        self.rule(
            // Only a target with TLS options offers HTTP/2 after a redirect.
            http.http2
                && self.is_plain(&http.url)
                && http.tls == net::Tls::default()
                && expect.cert_valid_for.is_none(),
            "'http2' has no effect without TLS; use https:// or remove it from",
        );
        if http.resolver.is_some() && http.oauth2.is_none() && http.proxy.is_none() {
            let endpoint = http.url.parse().ok().and_then(|url| endpoint_of(&url));
            self.rule(
                endpoint.is_some_and(|it| matches!(it.host, Host::Ip(_))),
                "'resolver' has no effect on an IP address; remove it from",
            );
        }
    }

    fn thresholds(&mut self, probe: &Probe) {
        let Some(warn) = &self.definition.alerting else {
            return;
        };
        if let Some(latency) = warn.latency {
            let limit = match probe {
                Probe::Http(http) => http.expect.latency,
                _ => None,
            };
            match probe {
                Probe::Push(_) => self.rule(true, "a heartbeat has no latency; remove 'warn.latency' from"),
                _ => self.rule(
                    latency >= self.definition.timeout.min(limit.unwrap_or(Duration::MAX)),
                    "the check fails before 'warn.latency' is reached; lower it below 'timeout' and \
                     'expect.latency' in",
                ),
            }
        }
        if let Some(valid_for) = warn.cert_valid_for {
            let (uses_tls, required) = self.certificate(probe);
            self.rule(
                // One of a source's probes may use TLS.
                !uses_tls && self.has_address,
                "'warn.cert_valid_for' has no effect without TLS; enable TLS or remove it from",
            );
            self.rule(
                required >= Some(valid_for),
                "the check fails before 'warn.cert_valid_for' is reached; raise it above the \
                 probe's 'cert_valid_for' in",
            );
        }
    }

    /// Whether a probe may see a certificate, and the validity that it requires.
    fn certificate(&self, probe: &Probe) -> (bool, Option<Duration>) {
        let may_use_tls = |http: &Http| http.redirects > 0 || !self.is_plain(&http.url);
        match probe {
            Probe::Http(http) => (may_use_tls(http), http.expect.cert_valid_for),
            Probe::HttpSteps(it) => (it.steps.iter().any(|step| may_use_tls(&step.http)), None),
            Probe::WebSocket(it) => (
                !self.is_plain(&it.handshake.url),
                it.handshake.expect.cert_valid_for,
            ),
            Probe::Tcp(tcp) => (tcp.tls.is_some(), tcp.cert_valid_for),
            Probe::Tls(tls) => (true, tls.0.cert_valid_for),
            Probe::Grpc(grpc) => (grpc.tls.is_some(), grpc.cert_valid_for),
            Probe::Dns(dns) => (dns.transport == crate::dns::Transport::Tls, None),
            Probe::Postgres(postgres) => postgres.certificate(),
            Probe::Udp(_) | Probe::Icmp(_) | Probe::Push(_) | Probe::Exec(_) => (false, None),
        }
    }
}
