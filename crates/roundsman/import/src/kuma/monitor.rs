//! Converts the columns that monitors of all types have.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{column, dns, docker, http, ignore, is_listed, mysql, probes, seconds, skip};
use crate::builder::{Entry, Message, Node, Warning};
use crate::input::Input;

const INTERVAL_MAX: u64 = 24 * 3600;
/// Kuma's default for the first certificate warning, in days. It is imported as our default.
const CERTIFICATE_DAYS: u64 = 21;

/// Display settings, stored results, and values that a backup derives from other columns.
const IRRELEVANT: &str = "user_id weight created_date description dns_last_result save_response \
    save_error_response response_max_length path pathName childrenIDs forceInactive maintenance \
    screenshot includeSensitiveData";

const WEB: &str = "http keyword json-query websocket-upgrade";

/// Columns, and the supported types that use them. Kuma's form fills them for other types too.
const TYPE_COLUMNS: [(&str, &str); 20] = [
    (
        "url headers auth_method basic_auth_user basic_auth_pass bearer_token tls_ca tls_cert \
         tls_key auth_domain auth_workstation oauth_client_id oauth_client_secret oauth_token_url \
         oauth_scopes oauth_audience oauth_auth_method accepted_statuscodes_json \
         accepted_statuscodes",
        WEB,
    ),
    (
        "method body http_body_encoding maxredirects proxy_id cache_bust ip_family",
        "http keyword json-query",
    ),
    ("timeout", "http keyword json-query websocket-upgrade ping"),
    ("ignore_tls", "http keyword json-query redis"),
    ("expiry_notification", "http keyword json-query port"),
    ("keyword invert_keyword", "keyword"),
    (
        "json_path json_path_operator expected_value retry_only_on_status_code_failure",
        "json-query",
    ),
    (
        "ws_subprotocol ws_ignore_sec_websocket_accept_header",
        "websocket-upgrade",
    ),
    ("hostname", "port ping dns smtp"),
    ("port", "port dns smtp"),
    ("smtp_security", "port smtp"),
    ("expected_tls_alert", "port"),
    (
        "packet_size ping_count ping_numeric ping_per_request_timeout",
        "ping",
    ),
    ("dns_resolve_type dns_resolve_server", "dns"),
    ("conditions", "dns mysql"),
    ("push_token", "push"),
    ("docker_host docker_container", "docker"),
    ("database_connection_string", "postgres mysql redis"),
    ("database_query", "postgres mysql"),
    ("radius_password", "mysql"),
];

/// The columns that only unsupported types use.
const OTHER_COLUMNS: &str = "mqtt_topic mqtt_success_message \
    mqtt_username mqtt_password mqtt_check_type mqtt_websocket_path grpc_url grpc_protobuf \
    grpc_body grpc_metadata grpc_method grpc_service_name grpc_enable_tls radius_username \
    radius_calling_station_id radius_called_station_id radius_secret game \
    gamedig_given_port_only gamedig_token kafka_producer_topic kafka_producer_brokers \
    kafka_producer_sasl_options kafka_producer_message kafka_producer_ssl \
    kafka_producer_allow_auto_topic_creation remote_browser screenshot_delay snmp_oid \
    snmp_version snmp_v3_username rabbitmq_nodes rabbitmq_username rabbitmq_password \
    manual_status system_service_name subtype location protocol ntp_stratum_threshold \
    ntp_time_offset_threshold ntp_root_dispersion_threshold gamedig_guild_id sftp_path \
    ssh_username ssh_password ssh_private_key ssh_passphrase ssh_auth_method";

/// The same for the settings in the column `config`, which is JSON.
const OTHER_CONFIG: &str = "systemServiceName";

/// A row of the table `monitor`, and the target that it becomes.
pub(super) struct Monitor<'a> {
    pub(super) row: Input<'a>,
    pub(super) kind: String,
    /// In seconds.
    pub(super) interval: u64,
    pub(super) entry: Entry,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) is_paused: bool,
    /// Notes on notifications that many monitors share, which are reported once for all of them.
    pub(super) notes: Vec<&'static str>,
}

impl<'a> Monitor<'a> {
    pub(super) fn new(row: Input<'a>) -> Self {
        Self {
            row,
            kind: row.get("type").text().unwrap_or_else(|| "http".to_owned()),
            interval: row.get("interval").integer().unwrap_or(60).max(1),
            entry: Entry::named(row.get("name").text().unwrap_or_default()),
            labels: BTreeMap::new(),
            is_paused: false,
            notes: Vec::new(),
        }
    }

    pub(super) fn get(&self, name: &str) -> Input<'a> {
        column(self.row, name)
    }

    pub(super) fn is_group(&self) -> bool {
        self.kind == "group"
    }

    pub(super) fn is_imported(&self) -> bool {
        !self.entry.keys.is_empty()
    }

    /// Keeps the target for the user to complete, because its result would be wrong.
    pub(super) fn pause(&mut self, reason: impl Into<Message>) {
        (self.is_paused, self.entry.is_unusable) = (true, true);
        self.entry.warn(Warning::paused(reason));
    }

    /// `server` is the address for a port check, if the type is not supported.
    pub(super) fn convert(&mut self, tables: Input<'_>, server: Option<String>) {
        ignore(self.row, IRRELEVANT);
        ignore(self.row, OTHER_COLUMNS);
        self.ignore_other_config();
        for (columns, kinds) in TYPE_COLUMNS {
            if !is_listed(kinds, &self.kind) {
                ignore(self.row, columns);
            }
        }

        for tag in self.get("tags").items() {
            ignore(tag, "id monitor_id tag_id color");
            if let Some(name) = tag.get("name").text() {
                self.tag(&name, tag.get("value").text());
            }
        }

        // Each arm yields the time limit that Kuma applies to its type.
        let timeout = match &*self.kind.clone() {
            "http" | "keyword" | "json-query" => http::http(self, tables),
            "websocket-upgrade" => http::websocket(self),
            "port" => probes::port(self),
            "ping" => probes::ping(self),
            "smtp" => probes::smtp(self),
            "postgres" => probes::postgres(self),
            "mysql" => mysql::mysql(self),
            "docker" => docker::docker(self, tables),
            "redis" => probes::redis(self),
            "dns" => dns::dns(self),
            "push" => probes::push(self),
            "group" => return self.group(),
            other => {
                let reason = Message::new(
                    "its type {} is not supported",
                    [Message::parenthesized(other)],
                );
                let Some(server) = server else {
                    return skip(&mut self.entry, self.row, reason);
                };
                self.entry.keys.put("tcp", Node::Text(server));
                self.entry.warn_weaker(Message::new(
                    "only its port is checked, because {}",
                    [reason],
                ));
                None
            }
        };

        if self.kind != "push" {
            self.schedule(timeout);
        }
        self.certificate_warning(tables.get("setting"));
        if self.get("upside_down").is_true() {
            self.pause("upside-down mode is not supported");
        }
    }

    /// Leaves `config` to be reported only if it has a setting that may apply to this type.
    fn ignore_other_config(&self) {
        let config = self.get("config");
        let parsed = config.peek().as_str().map(serde_json::from_str::<Value>);
        let parsed = parsed.and_then(Result::ok);
        let settings = parsed.as_ref().unwrap_or(config.peek()).as_object();
        if settings.is_some_and(|it| it.keys().all(|key| is_listed(OTHER_CONFIG, key))) {
            config.skip_all();
        }
    }

    /// A group has no target. Its notifications, maintenance and pause apply to its members.
    fn group(&mut self) {
        ignore(self.row, "retry_interval domain_expiry_notification");
        self.get("upside_down").accept(&["0", "false"]);
        self.get("maxretries").accept(&["0"]);
    }

    /// The number of retries, and the seconds between them. Kuma reads 0 seconds as the interval.
    pub(super) fn retries(&self) -> (u64, u64) {
        let pause = self.get("retry_interval").integer().filter(|&it| it > 0);
        let retries = self.get("maxretries").integer().unwrap_or(0);
        (retries, pause.unwrap_or(self.interval))
    }

    /// The column `timeout`, which is 0 if it was never set.
    pub(super) fn timeout(&self) -> Option<f64> {
        self.get("timeout")
            .number()
            .filter(|&seconds| seconds > 0.0)
    }

    fn schedule(&mut self, timeout: Option<f64>) {
        let interval = self.interval.min(INTERVAL_MAX);
        if interval < self.interval {
            self.entry
                .warn("the interval is shortened to the maximum of 24h");
        }
        if interval != 60 {
            self.entry.keys.put("interval", seconds(interval));
        }

        let most = interval as f64;
        let timeout = timeout.unwrap_or((interval * 8) as f64 / 10.0);
        if timeout > most {
            let warning = Message::new(
                "the timeout is shortened from {} to the interval",
                [Message::value(format!("{timeout}s"))],
            );
            self.entry.warn(warning);
        }
        if timeout.min(most) != 48.0 {
            self.entry.keys.put("timeout", seconds(timeout.min(most)));
        }

        self.convert_retries(interval);
    }

    /// Makes a target with this `interval` ignore failures for as long as the monitor did.
    fn convert_retries(&mut self, interval: u64) {
        let (mut retries, pause) = self.retries();
        if retries == 0 {
            return;
        }

        if pause < interval {
            self.entry.keys.put("retry_interval", seconds(pause));
        } else if pause > interval {
            // A retry cannot be later than the next check, so more checks cover the same time.
            retries = retries.saturating_mul(pause).div_ceil(interval);
            self.entry.warn(Message::new(
                "retries are {} apart instead of {}, so 'fall' is raised to cover the same time",
                [interval, pause].map(|span| Message::value(format!("{span}s"))),
            ));
        }

        let fall = retries.saturating_add(1).min(u16::MAX.into());
        self.entry.keys.put("fall", Node::plain(fall));
    }

    fn certificate_warning(&mut self, settings: Input<'_>) {
        let days = settings.get("tlsExpiryNotifyDays").items().into_iter();
        let first = days.filter_map(Input::integer).max();
        if !is_listed("http keyword json-query port", &self.kind) {
            return;
        }

        let is_on = self.get("expiry_notification").flag().unwrap_or(true);
        let url = self.get("url").peek().as_str().unwrap_or_default();
        let has_certificate = match &*self.kind {
            "port" => self.entry.keys.has("tls"),
            _ => url.starts_with("https:"),
        };
        if !has_certificate {
            return;
        }

        // Kuma sends no expiry notification for a monitor that ignores TLS errors, despite its switch.
        let period = if !is_on || self.get("ignore_tls").is_true() {
            // The switch is off in Kuma's form by default, so the user may not have chosen this.
            self.notes.push(
                "certificate expiry warnings are off, as in Uptime Kuma; to turn them on, remove \
                 'warn.cert_valid_for'",
            );
            "off".to_owned()
        } else if let Some(days) = first.filter(|&days| days != CERTIFICATE_DAYS && days > 0) {
            format!("{days}d")
        } else {
            return;
        };

        let warn = Node::single("cert_valid_for", Node::plain(period));
        self.entry.keys.put("warn", warn);
    }

    pub(super) fn tag(&mut self, name: &str, value: Option<String>) {
        // These labels would publish the target, or change which sinks match it.
        let name = match name {
            "status_page" | "target" => format!("tag_{name}"),
            _ => name.to_owned(),
        };
        let value = value.unwrap_or_else(|| "true".to_owned());
        let known = self.labels.entry(name);
        known
            .and_modify(|all| *all = format!("{all},{value}"))
            .or_insert(value);
    }

    pub(super) fn finish(mut self) -> Entry {
        if self.is_imported() {
            let keys = &mut self.entry.keys;
            keys.put_plain("paused", self.is_paused.then_some(true));
            keys.put("labels", Node::pairs(self.labels.into_iter().collect()));
        } else if self.is_group() && !self.labels.is_empty() {
            self.entry.warn("the tags of a group are not imported");
        }
        self.entry.report_unread(self.row);
        self.entry
    }
}
