//! Converts a definition to a [`Prepared`] probe: expands text, reads secrets and compiles
//! patterns.
//!
//! This happens once per definition, not once per check. A node may hold 100,000 prepared probes,
//! so rarely used parts are boxed; a simple probe takes about 300 bytes.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use config_reader::files::read_with_timeout;
use config_reader::secret::{self, Redactor};
use config_reader::{expand, expand_env, process_env};
use model::definition::FOUND_BY;
use model::{Definition, SecretSource};
use net::{
    Alpn, ConnectOptions, Endpoint, Family, Guard, Host, Tls, TlsOptions, TlsTarget, Trust, lock,
    name_of, parse_address,
};
use rustls::pki_types::ServerName;
use thiserror::Error;

use crate::{Pattern, PreparedKind, Probe, Shared};

/// A target's probe, ready to run.
pub struct Prepared {
    pub(crate) options: ConnectOptions,
    pub(crate) secrets: Option<Box<Redactor>>,
    pub(super) kind: PreparedKind,
    /// See [`net::Trace::cert_naming_period`]. Hours keep this struct small.
    pub(crate) cert_naming_hours: Option<u32>,
}

impl fmt::Debug for Prepared {
    /// Shows only the address, because the request contains secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prepared")
            .field("endpoint", &self.options.endpoint)
            .finish_non_exhaustive()
    }
}

/// The reasons why a definition cannot be probed on this node.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{}", .0.join("; "))]
pub struct PrepareError(pub Vec<String>);

/// Compiles `definition` for probing on this node. Changes only the caches in `shared`.
pub fn prepare(
    definition: &Definition,
    trust: Trust,
    shared: &Shared,
) -> Result<Prepared, PrepareError> {
    let probe = Probe::decode(&definition.probe);
    let probe = probe.map_err(|error| PrepareError(vec![error.to_string()]))?;
    let mut preparer = Preparer {
        target: model::split_zone(&definition.name).0,
        is_discovered: definition.labels.iter().any(|(key, _)| **key == *FOUND_BY),
        is_trusted: matches!(trust, Trust::File),
        guard: match (definition.networks.as_deref(), trust) {
            (Some(networks), _) => Some(Arc::new(Guard::only(networks))),
            (None, Trust::Api(guard)) => Some(guard),
            (None, Trust::File) => None,
        },
        shared,
        secrets: Redactor::default(),
        has_variable_host: is_host_variable(probe.address()),
        errors: Vec::new(),
    };
    let prepared = probe.prepare(&mut preparer);
    let Preparer {
        secrets,
        errors,
        guard,
        has_variable_host,
        ..
    } = preparer;
    let Some((mut options, kind)) = prepared.filter(|_| errors.is_empty()) else {
        return Err(PrepareError(errors));
    };
    // The guard is set here so that no kind can forget it.
    options.guard = guard;
    let secrets = (!secrets.is_empty()).then(|| Box::new(secrets));

    let alerting = definition.alerting.as_deref();
    let cert_naming_period = if has_variable_host {
        // A certificate's subject reveals the host too, and so can the destination of a redirect.
        Some(Duration::ZERO)
    } else {
        alerting.and_then(|alerting| alerting.cert_valid_for)
    };
    let hours = |period: Duration| {
        period
            .as_secs()
            .div_ceil(3_600)
            .try_into()
            .unwrap_or(u32::MAX)
    };
    Ok(Prepared {
        options,
        secrets,
        kind,
        cert_naming_hours: cert_naming_period.map(hours),
    })
}

/// Whether a variable may supply a part of the host in a URL or an address, as it is `written`.
fn is_host_variable(written: &str) -> bool {
    let (scheme, rest) = written.split_once("://").unwrap_or(("", written));
    let authority = rest.split(['/', '?']).next().unwrap_or(rest);
    let host = authority.rsplit('@').next().unwrap_or(authority);
    // The default in `${NAME:-DEFAULT}` can contain a separator, which leaves only the end of the variable.
    scheme.contains('$') || host.contains(['$', '}'])
}

/// Whether a probe depends on files or environment variables, which a reload reads again.
#[must_use]
pub fn reads_outside(definition: &Definition) -> bool {
    // The stored form contains every string of the probe as it was written.
    let has_variable = definition.probe.bytes().windows(2).any(|it| it == b"${");
    has_variable || Probe::of(definition).reads_files()
}

pub(crate) const NO_CONNECTION: ConnectOptions = ConnectOptions::new(Endpoint {
    host: Host::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST)),
    port: 0,
});

const UNTRUSTED: &str = "targets created through the API cannot read environment variables or files; define it in \
     the config file";

/// Prepares one probe. It continues after an error, so that all errors are reported.
pub(crate) struct Preparer<'a> {
    pub(crate) target: &'a str,
    /// Whether a discovery source has defined the target.
    pub(crate) is_discovered: bool,
    /// Whether the definition may read this node's environment and files. Definitions from the API
    /// may not, because their probes could send the contents anywhere.
    pub(crate) is_trusted: bool,
    /// The address rules of every connection that the probe opens.
    guard: Option<Arc<Guard>>,
    pub(crate) shared: &'a Shared,
    pub(crate) secrets: Redactor,
    /// Whether the host of any connection comes from a variable.
    has_variable_host: bool,
    pub(crate) errors: Vec<String>,
}

impl Preparer<'_> {
    /// Options for connections to `endpoint`, which use TLS if `tls` is given.
    pub(crate) fn options(
        &mut self,
        endpoint: Endpoint,
        family: Family,
        tls: Option<(&Tls, Option<Duration>, Alpn)>,
    ) -> Option<ConnectOptions> {
        let tls = tls.map(|(tls, valid_for, alpn)| (tls, valid_for, TlsOptions::new(alpn)));
        self.options_with(endpoint, family, tls)
    }

    /// Like [`Self::options`], with the TLS options that the config does not set.
    pub(crate) fn options_with(
        &mut self,
        endpoint: Endpoint,
        family: Family,
        tls: Option<(&Tls, Option<Duration>, TlsOptions)>,
    ) -> Option<ConnectOptions> {
        let secure = match tls {
            Some((tls, valid_for, base)) => Some(Box::new(self.secure(
                tls,
                &endpoint.host,
                valid_for,
                base,
            )?)),
            None => None,
        };
        Some(ConnectOptions {
            family,
            starts_secure: secure.is_some(),
            secure,
            guard: self.guard.clone(),
            ..ConnectOptions::new(endpoint)
        })
    }

    /// Marks the values of the variables in `written` as secrets.
    pub(crate) fn hide_variables(&mut self, written: &str) {
        // For an API user, seeing which text is redacted would confirm a guess of a variable's value.
        if self.is_trusted {
            self.secrets.variables(written);
        }
    }

    /// Expands a URL or a host name, and notes whether warnings must omit its host.
    pub(crate) fn expanded_address(&mut self, written: &str) -> Option<String> {
        self.has_variable_host |= is_host_variable(written);
        self.expanded(written)
    }

    /// Parses `host:port`, or a host alone if there is a default `port`.
    pub(crate) fn endpoint(&mut self, written: &str, port: Option<u16>) -> Option<Endpoint> {
        let text = self.expanded(written)?;
        let with_port = || {
            let port = port?;
            let host = text.parse::<IpAddr>().ok().map(Host::Ip);
            let bare = host.map(|host| Endpoint { host, port });
            bare.or_else(|| parse_address(&format!("{text}:{port}")))
        };
        let endpoint = parse_address(&text).or_else(with_port);
        if endpoint.is_none() {
            let written = model::redact::url(written);
            self.error(format!("invalid address {written:?}; use host:port"));
        }
        endpoint
    }

    fn secure(
        &mut self,
        tls: &Tls,
        host: &Host,
        valid_for: Option<Duration>,
        base: TlsOptions,
    ) -> Option<TlsTarget> {
        let ca = match &tls.ca_file {
            Some(path) => Some(self.file(path)?),
            None => None,
        };

        let name = match &tls.server_name {
            Some(name) => {
                let name = self.expanded_address(name)?;
                ServerName::try_from(name).ok()
            }
            None => name_of(host),
        };
        if name.is_none() {
            self.error("invalid TLS server name; set 'server_name' to a host name or IP address");
        }

        let client = match &tls.client {
            Some(client) => Some((self.file(&client.0)?, self.file(&client.1)?)),
            None => None,
        };

        let setup = self.shared.tls.get(TlsOptions {
            ca,
            client,
            verify: tls.verify,
            ..base
        });
        let setup = setup.map_err(|error| {
            let place = tls
                .ca_file
                .as_deref()
                .unwrap_or("the system's CA certificates");
            self.error(format!("{place}: {error}"));
        });

        Some(TlsTarget {
            setup: setup.ok()?,
            name: name?,
            host: tls.server_name.is_some().then(|| Arc::new(host.clone())),
            valid_for,
            min_version: tls.min_version,
        })
    }

    /// Reads a PEM file.
    fn file(&mut self, path: &str) -> Option<Vec<u8>> {
        if !self.is_trusted {
            return self.fail(format!("file {path}: {UNTRUSTED}"));
        }
        let path = self.expanded(path)?;
        let read = read_with_timeout(&path, |path| std::fs::read(path)).flatten();
        if read
            .as_ref()
            .is_ok_and(|pem| String::from_utf8_lossy(pem).contains("PRIVATE KEY"))
        {
            secret::has_read(&path);
        }
        read.map_err(|error| self.error(format!("cannot read file {path}: {error}")))
            .ok()
    }

    pub(crate) fn expanded(&mut self, text: &str) -> Option<String> {
        self.value(self.expander()(text))
    }

    /// Compiles a pattern for a whole text, as opposed to the lines of a dialogue.
    pub(crate) fn pattern(&mut self, written: &str) -> Option<Pattern> {
        self.hide_variables(written);
        let compiled = lock(&self.shared.patterns).whole(written, &self.expander());
        self.value(compiled)
    }

    /// Returns a function that expands the variables which this definition may read.
    pub(crate) fn expander(&self) -> impl Fn(&str) -> Result<String, String> + 'static {
        let is_trusted = self.is_trusted;
        move |text| {
            if is_trusted {
                return expand_env(text);
            }
            expand::expand(text, &|_| None).map_err(|error| format!("{error}; {UNTRUSTED}"))
        }
    }

    pub(crate) fn secret(&mut self, source: &SecretSource) -> Option<String> {
        match source {
            SecretSource::Text(text) => self.expanded(text),
            SecretSource::File(_) if !self.is_trusted => {
                self.fail(format!("secret file: {UNTRUSTED}"))
            }
            SecretSource::File(_) => {
                let secret =
                    secret::resolve(source, &process_env).map_err(|error| error.to_string());
                Some(self.value(secret)?.expose().to_owned())
            }
        }
    }

    pub(crate) fn error(&mut self, message: impl Into<String>) {
        self.errors.push(message.into());
    }

    /// Returns the value of `result`, or records its error.
    pub(crate) fn value<T>(&mut self, result: Result<T, impl Into<String>>) -> Option<T> {
        result.map_err(|error| self.error(error)).ok()
    }

    /// Records an error and returns `None`.
    pub(crate) fn fail<T>(&mut self, message: impl Into<String>) -> Option<T> {
        self.error(message);
        None
    }
}
