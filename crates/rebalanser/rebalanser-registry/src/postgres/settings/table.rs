//! Every parameter and variable of libpq up to PostgreSQL 18, and those that other drivers add to URLs.

use Treatment::{Logged, Refused, Used};

/// What a setting does here. The listed values describe what this client does anyway, so they pass silently.
#[derive(Clone, Copy)]
pub(super) enum Treatment {
    Used,
    /// It has no effect, which does no harm.
    Logged(&'static [&'static str]),
    /// Ignoring it would weaken security or select another server.
    Refused(&'static [&'static str]),
}

/// A parameter, its variable and its treatment. A name is empty if it does not exist.
#[rustfmt::skip]
pub(super) const TABLE: &[(&str, &str, Treatment)] = &[
    ("schema", "", Used),
    ("allow_publication", "", Used),

    ("service", "PGSERVICE", Used),
    ("", "PGSERVICEFILE", Used),
    ("", "PGSYSCONFDIR", Used),
    ("host", "PGHOST", Used),
    ("hostaddr", "PGHOSTADDR", Used),
    ("port", "PGPORT", Used),
    ("dbname", "PGDATABASE", Used),
    ("user", "PGUSER", Used),
    ("password", "PGPASSWORD", Used),
    ("passfile", "PGPASSFILE", Used),
    ("options", "PGOPTIONS", Used),
    ("application_name", "PGAPPNAME", Used),
    ("fallback_application_name", "", Used),
    ("sslmode", "PGSSLMODE", Used),
    ("requiressl", "PGREQUIRESSL", Used),
    ("ssl", "", Used),
    ("sslrootcert", "PGSSLROOTCERT", Used),
    ("sslcert", "PGSSLCERT", Used),
    ("sslkey", "PGSSLKEY", Used),
    ("channel_binding", "PGCHANNELBINDING", Used),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Used),
    ("keepalives", "", Used),
    ("keepalives_idle", "", Used),
    ("keepalives_interval", "", Used),
    ("keepalives_count", "", Used),

    ("target_session_attrs", "PGTARGETSESSIONATTRS", Refused(&["any", "primary", "read-write"])),
    ("replication", "", Refused(&["false", "off", "no", "0"])),
    ("require_auth", "PGREQUIREAUTH", Refused(&[])),
    ("requirepeer", "PGREQUIREPEER", Refused(&[])),
    ("gssencmode", "PGGSSENCMODE", Refused(&["disable", "prefer"])),
    ("sslcertmode", "PGSSLCERTMODE", Refused(&["allow"])),
    ("sslcrl", "PGSSLCRL", Refused(&[])),
    ("sslcrldir", "PGSSLCRLDIR", Refused(&[])),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", Refused(&["TLSv1", "TLSv1.1", "TLSv1.2"])),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", Refused(&["3.0"])),
    ("scram_client_key", "", Refused(&[])),
    ("scram_server_key", "", Refused(&[])),
    ("oauth_issuer", "", Refused(&[])),
    ("oauth_client_id", "", Refused(&[])),
    ("oauth_client_secret", "", Refused(&[])),
    ("oauth_scope", "", Refused(&[])),

    ("client_encoding", "PGCLIENTENCODING", Logged(&["UTF8", "UTF-8"])),
    ("tcp_user_timeout", "", Logged(&["0"])),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", Logged(&["disable"])),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION", Logged(&["3.0", "3.2", "latest"])),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Logged(&["TLSv1.3"])),
    ("sslnegotiation", "PGSSLNEGOTIATION", Logged(&["postgres"])),
    ("sslcompression", "PGSSLCOMPRESSION", Logged(&["0"])),
    ("sslsni", "PGSSLSNI", Logged(&["1"])),
    ("sslkeylogfile", "", Logged(&[])),
    // An encrypted key is refused when it is read.
    ("sslpassword", "", Logged(&[])),
    ("krbsrvname", "PGKRBSRVNAME", Logged(&[])),
    ("gsslib", "PGGSSLIB", Logged(&[])),
    ("gssdelegation", "PGGSSDELEGATION", Logged(&["0"])),
    ("", "PGDATESTYLE", Logged(&[])),
    ("", "PGTZ", Logged(&[])),
    ("", "PGGEQO", Logged(&[])),
    ("", "PGLOCALEDIR", Logged(&[])),
    ("", "PGOAUTHDEBUG", Logged(&[])),
];

/// Parameters of ORMs, drivers and providers, which are [`Logged`].
const FOREIGN: &str = "pgbouncer supa connection_limit pool pool_size pool_timeout pool_mode \
    pool_max_conns pool_min_conns pool_max_conn_lifetime pool_max_conn_idle_time \
    pool_health_check_period conn_max_age conn_health_checks socket_timeout statement_timeout \
    timeout statement_cache_size statement_cache_capacity prepared_statement_cache_size \
    prepared_statements prepare_threshold default_query_exec_mode binary_parameters \
    async_fallback uselibpqcompat reconnect encoding charset timezone";

pub(super) fn treatment(parameter: &str) -> Option<Treatment> {
    let row = TABLE.iter().find(|(name, ..)| *name == parameter);
    let is_foreign = FOREIGN.split(' ').any(|name| name == parameter);
    row.map(|row| row.2).or(is_foreign.then_some(Logged(&[])))
}
