//! Finds the settings of a target that contradict its probe or its limits.

use std::cmp::Ordering;
use std::net::{IpAddr, SocketAddr};

use base::{Duration, Wall};
use config_reader::cron::runs_around;
use config_reader::warning::foreign_placeholder;
use model::{Definition, DownIf, Locations, SecretSource};
use net::{Family, Host, endpoint_of};

use super::defaults::has_retries;
use crate::Probe;
use crate::dialogue::Step;
use crate::dns::Dns;
use crate::http::auth::Auth;
use crate::http::keep::is_repeatable;
use crate::http::{BodyRule, Compare, HeaderCondition, Http};
use crate::icmp::Icmp;
use crate::mysql::MySql;
use crate::postgres::Postgres;
use crate::tcp::Tcp;

const CONTRADICTION: &str = "no response can satisfy all conditions; change 'expect' of";
const NO_QUERY: &str = "the default query returns one row with the value 1; set 'query' of";
/// The most conditions that are compared with each other.
const COMPARED_MAX: usize = 64;
/// A fixed time gives the same result on every node.
const SOME_DAY: Wall = Wall(1_767_225_600_000);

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
                let mut headers = step.captures.iter().flat_map(|it| &it.header);
                lint.location(&step.http, headers.any(|it| is_location(it)));
            }
        }
        Probe::Icmp(icmp) => lint.icmp(icmp),
        Probe::Tcp(tcp) => lint.tcp(tcp),
        Probe::Tls(tls) => lint.tcp(&tls.0),
        Probe::Postgres(it) => lint.rule(it.0.contradicts_default_query::<Postgres>(), NO_QUERY),
        Probe::MySql(it) => lint.rule(it.0.contradicts_default_query::<MySql>(), NO_QUERY),
        Probe::Udp(udp) => lint.dialogue(&udp.dialogue),
        Probe::Dns(dns) => lint.dns(dns),
        Probe::Exec(exec) => {
            lint.rule(
                // ssh passes its arguments to a remote shell.
                exec.command.windows(3).any(is_shell_syntax) && !exec.command[0].ends_with("ssh"),
                "a command that is a list runs without a shell; write it as one string in",
            );
            let macros = ["$HOSTADDRESS$", "$HOSTNAME$", "$ARG1$", "$USER1$"];
            lint.rule(
                (exec.command.iter()).any(|word| macros.iter().any(|it| word.contains(it))),
                "macros of Nagios, such as $HOSTADDRESS$, are not expanded; write their values in",
            );
        }
        Probe::Domain(_) => lint.rule(
            definition.retry_interval.is_some(),
            "a retry only reads a domain's cached record again; remove 'retry_interval' from",
        ),
        Probe::Push(push) => {
            lint.rule(
                definition.interval > push.grace.max(Duration::from_mins(15)),
                "a late heartbeat is noticed only once per 'interval'; shorten it in",
            );
            lint.rule(
                (push.schedule.as_ref()).is_some_and(|it| runs_around(it, SOME_DAY).is_none()),
                "the schedule has no runs; change 'cron' of",
            );
            push.token.iter().for_each(|it| lint.secret(it));
        }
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
        definition.retry_interval.is_some() && !has_retries(definition.rule),
        "'retry_interval' has no effect with 'fall: 1' and 'rise: 1'; remove it from",
    );

    let is_setting = |key: &str, value: &str| match key {
        "paused" => value == "true",
        "interval" | "retry_interval" | "timeout" | "fall" | "rise" => {
            value.starts_with(|it: char| it.is_ascii_digit())
        }
        _ => key == "depends_on",
    };
    lint.rule(
        (definition.labels.iter()).any(|(key, value)| is_setting(key, value)),
        "a label has the name of a setting; check the indentation under 'labels' of",
    );
    lint.rule(
        has_address && (definition.labels.iter()).any(|(key, _)| key.starts_with("__")),
        "labels that start with '__' are settings only under 'discover'; use the target's own keys in",
    );
    for (_, value) in &definition.labels {
        lint.variables(value);
    }

    let zones = definition.from.as_ref().and_then(Locations::named);
    lint.rule(
        zones.is_some_and(|zones| zones.iter().any(|it| ["all", "any", "*"].contains(&&**it))),
        "'from' lists names of zones; for all zones, write 'from: { each: all }', or for any of \
         them remove 'from', in",
    );
    lint.rule(
        matches!(&definition.from, Some(Locations::Each(Some(zones), rule))
            if zones.len() == 1 && *rule != DownIf::default()),
        "'down_if' has no effect with one zone in 'each'; remove it from",
    );
}

/// Whether the checks of a target may see a certificate.
pub fn may_use_tls(definition: &Definition) -> bool {
    let lint = Lint {
        definition,
        has_address: true,
        warn: &mut |_| {},
    };
    Probe::decode(&definition.probe).is_ok_and(|probe| lint.certificate(&probe).0)
}

/// The user, host and port of a URL or an address.
fn authority(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split(['/', '?', '#']).next().unwrap_or_default()
}

/// An option may take such a value, but then no further command follows.
fn is_shell_syntax(words: &[Box<str>]) -> bool {
    ["|", "&&", "||"].contains(&&*words[1])
        && !["-d", "-F", "-s", "-t", "-e"].contains(&&*words[0])
        && !words[0].starts_with("--")
}

const fn is_location(header: &str) -> bool {
    header.eq_ignore_ascii_case("location")
}

/// Whether a regex, or one of its alternatives, is obviously found in any text.
fn matches_all(regex: &str) -> bool {
    let is_simple = !regex.contains(['(', '[', '\\']);
    is_simple
        && regex
            .split('|')
            .any(|it| ["", ".*", "^", "$"].contains(&it))
}

/// Whether no body can satisfy both rules.
fn contradict(a: &BodyRule, b: &BodyRule) -> bool {
    let (a, b) = match (a, b) {
        (BodyRule::Matches(a), BodyRule::NotMatches(b)) => return a == b,
        (BodyRule::Json(a), BodyRule::Json(b)) if a.path == b.path && !(a.any && b.any) => (a, b),
        _ => return false,
    };
    let numbers = a.value.parse::<f64>().ok().zip(b.value.parse::<f64>().ok());
    let order = numbers.and_then(|(a, b)| a.partial_cmp(&b));
    match (a.compare, b.compare) {
        (Compare::Absent, other) => other != Compare::Absent,
        (Compare::Equals, Compare::NotEquals) => a.value == b.value,
        (Compare::Equals, Compare::Equals) => order.map_or(a.value != b.value, Ordering::is_ne),
        (Compare::AtLeast | Compare::Equals, Compare::AtMost | Compare::Equals) => {
            order.is_some_and(Ordering::is_gt)
        }
        (Compare::Greater, Compare::Less | Compare::AtMost | Compare::Equals)
        | (Compare::AtLeast | Compare::Equals, Compare::Less) => order.is_some_and(Ordering::is_ge),
        _ => false,
    }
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

    fn icmp(&mut self, icmp: &Icmp) {
        self.rule(
            icmp.max_loss > 0 && u32::from(icmp.packets) * u32::from(icmp.max_loss) < 100,
            "'max_loss' is less than one packet; raise 'packets' of",
        );
        let Some(source) = &icmp.source else {
            return;
        };
        self.rule(
            icmp.family != Family::Any,
            "'ip' has no effect, because 'source' determines the address family; remove it from",
        );
        let is_ipv4 = |text: &str| text.parse().ok().map(|ip: IpAddr| ip.is_ipv4());
        let families = is_ipv4(source).zip(is_ipv4(icmp.address.trim_matches(['[', ']'])));
        self.rule(
            families.is_some_and(|(source, address)| source != address),
            "'source' and 'address' are of different address families; change one of them in",
        );
    }

    fn dns(&mut self, dns: &Dns) {
        self.rule(
            dns.records.iter().any(|it| !may_be_record(&dns.kind, it)),
            "'expect.records' lists a record of another type than is queried; set 'type' of",
        );
        let fields = match &*dns.kind {
            "MX" => 2,
            "CAA" => 3,
            "SRV" => 4,
            _ => 0,
        };
        self.rule(
            (dns.records.iter()).any(|it| !it.contains('$') && it.split(' ').count() < fields),
            "'expect.records' must list all fields of a record, such as '10 mail.example', in",
        );
        self.rule(
            dns.code != 0 && dns.records.len() + dns.matches.len() + dns.not_matches.len() > 0,
            "a response with the expected 'code' has no records to match; change 'expect' of",
        );
        self.rule(
            dns.matches.iter().any(|it| dns.not_matches.contains(it)),
            CONTRADICTION,
        );
    }

    fn tcp(&mut self, tcp: &Tcp) {
        self.dialogue(&tcp.dialogue);
        let port = tcp.address.rsplit_once(':').map_or("", |(_, port)| port);
        self.rule(
            tcp.starttls.is_some() && ["465", "990", "993", "995"].contains(&port),
            "this port starts with TLS; remove 'starttls' from",
        );
        self.rule(
            tcp.tls.is_some()
                && tcp.starttls.is_none()
                && ["21", "25", "110", "143", "587"].contains(&port),
            "this port starts without TLS; set 'starttls' of",
        );
    }

    fn regex(&mut self, regex: &str) {
        let inner = regex.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        self.rule(
            inner.is_some_and(|it| it.len() > 1 && it.bytes().all(|it| it.is_ascii_alphabetic())),
            r"brackets match any one of their letters; to match them as text, write \[ and \] in",
        );
        self.rule(
            regex.contains('\u{8}'),
            r"in double quotes, \b is a backspace; put the regex in single quotes in",
        );
        self.rule(
            regex.starts_with('/') && ["/i", "/g", "/gi"].iter().any(|it| regex.ends_with(it)),
            "a regex has no slashes around it; to ignore case, begin it with (?i) in",
        );
    }

    fn variables(&mut self, text: &str) {
        foreign_placeholder(text)
            .into_iter()
            .for_each(&mut *self.warn);
    }

    fn secret(&mut self, secret: &SecretSource) {
        if let SecretSource::Text(text) = secret {
            self.variables(text);
            self.rule(
                (["/run/", "/etc/", "/var/"].iter()).any(|it| text.starts_with(it)),
                "a path is used as the secret itself; use 'password_file' or 'token_file' in",
            );
        }
    }

    /// Only a redirect or a 201 or 202 has a `Location`.
    fn location(&mut self, http: &Http, needs_location: bool) {
        let status = &http.expect.status;
        let is_read = matches!(&*http.method, "GET" | "HEAD");
        let is_only_ok = !status.is_empty() && status.iter().all(|it| *it == (200, 200));
        self.rule(
            needs_location && (is_only_ok || status.is_empty() && is_read),
            "the expected status has no 'Location' header; set 'expect.status' to 3xx in",
        );
    }

    fn credentials(&mut self, http: &Http) {
        self.variables(&http.url);
        http.headers.iter().for_each(|it| self.variables(&it.1));
        if let Some(Auth::Basic(_, secret) | Auth::Bearer(secret)) = &http.auth {
            self.secret(secret);
        }
        self.rule(
            matches!(&http.auth, Some(Auth::Bearer(SecretSource::Text(it))) if it.starts_with("Bearer ")),
            "'Bearer' is sent twice; remove it from the token of",
        );
    }

    fn dialogue(&mut self, steps: &[Step]) {
        for step in steps {
            if let Step::Expect(regex) = step {
                self.rule(
                    regex.contains('|') && matches_all(regex),
                    "an empty alternative matches any response; correct the regex in 'dialogue' of",
                );
            }
        }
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

        self.credentials(http);
        let needs_location = expect.headers.iter().any(|it| {
            is_location(&it.name)
                && matches!(
                    it.condition,
                    HeaderCondition::Present | HeaderCondition::Matches(_)
                )
        });
        self.location(http, needs_location);

        let rules = &expect.body[..expect.body.len().min(COMPARED_MAX)];
        self.rule(
            rules.iter().any(|a| rules.iter().any(|b| contradict(a, b))),
            CONTRADICTION,
        );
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
            (expect.body.iter()).any(|it| matches!(it, BodyRule::Matches(it) if matches_all(it))),
            "every body matches this regex; change 'expect.body.matches' of",
        );
        self.rule(
            (expect.body.iter()).any(|it| {
                matches!(it, BodyRule::Json(it) if it.any
                    && !it.path.contains(['*', '?', ':', ',']) && !it.path.contains(".."))
            }),
            "'any' has no effect on a path that selects one value; end it in [*] for a list, in",
        );
        for rule in &expect.body {
            if let BodyRule::Matches(regex) | BodyRule::NotMatches(regex) = rule {
                self.regex(regex);
            }
        }

        self.rule(
            self.is_plain(&http.url)
                && http.tls != net::Tls::default()
                && http.redirects == Http::REDIRECTS,
            "'tls' applies to an http:// URL only after a redirect; use https://, or set \
             'max_redirects' below its default if the redirect is intended, in",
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

        self.rule(
            http.resolver.is_some()
                && (http.proxy.as_ref()).is_some_and(|it| it.starts_with("http")),
            "the proxy resolves the target's name; remove 'resolver' or 'proxy' from",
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

        let is_domain = matches!(probe, Probe::Domain(_));
        self.rule(
            // Another probe of a source may use the setting.
            is_domain && warn.latency.is_some() && self.has_address,
            "'warn.latency' has no effect on a 'domain' probe; remove it from",
        );
        if let Some(valid_for) = warn.domain_valid_for {
            self.rule(
                !is_domain && self.has_address,
                "'warn.domain_valid_for' applies only to a 'domain' probe; remove it from",
            );
            self.rule(
                !valid_for.is_zero() && valid_for < Duration::from_hours(1),
                "'warn.domain_valid_for' is less than an hour ('m' means minutes); use days, as in \
                 60d, in",
            );
        }

        if let Some(latency) = warn.latency {
            let limit = match probe {
                Probe::Http(http) => http.expect.latency,
                _ => None,
            };
            self.rule(
                // A job reports the duration of its run.
                !matches!(probe, Probe::Push(_))
                    && latency >= self.definition.timeout.min(limit.unwrap_or(Duration::MAX)),
                "the check fails before 'warn.latency' is reached; lower it below 'timeout' \
                 (2s by default) and any 'expect.latency' in",
            );
        }

        if let Some(valid_for) = warn.cert_valid_for.filter(|it| !it.is_zero()) {
            let (uses_tls, required) = self.certificate(probe);
            self.rule(
                // One of a source's probes may use TLS.
                !uses_tls && self.has_address,
                "'warn.cert_valid_for' has no effect on a probe that uses no TLS; remove it from",
            );
            self.rule(
                matches!(probe, Probe::Http(it)
                    if self.is_plain(&it.url) && it.redirects == Http::REDIRECTS),
                "'warn.cert_valid_for' applies to an http:// URL only after a redirect; use \
                 https://, or set 'max_redirects' below its default if the redirect is intended, in",
            );
            self.rule(
                valid_for < Duration::from_hours(1),
                "'warn.cert_valid_for' is less than an hour ('m' means minutes); use days, as in \
                 30d, in",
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
            Probe::Postgres(it) => it.0.certificate(),
            Probe::MySql(it) => it.0.certificate(),
            Probe::Docker(_)
            | Probe::Udp(_)
            | Probe::Icmp(_)
            | Probe::Push(_)
            | Probe::Exec(_)
            | Probe::Domain(_) => (false, None),
        }
    }
}
