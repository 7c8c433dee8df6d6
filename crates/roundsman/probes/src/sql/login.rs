//! Combines a connection URL and the keys next to it into the parameters of a session.

use config_reader::check::PLACEHOLDER_ERROR;
use config_reader::{Message, choice_name, message, one_of, term};
use model::redact::HIDDEN;
use net::{Endpoint, Host, NameRule, Tls, parse_address};
use percent_encoding::percent_decode_str;
use url::Url;

use super::{Dialect, Settings};
use crate::pattern::Expand;

/// The values of `sslmode`, in the order of their stored numbers.
pub(super) const SSL_MODES: [(&str, SslMode); 5] = [
    ("disable", SslMode::Disable),
    ("prefer", SslMode::Prefer),
    ("require", SslMode::Require),
    ("verify-ca", SslMode::VerifyCa),
    ("verify-full", SslMode::VerifyFull),
];

/// libpq's `sslmode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SslMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// Where and how to log in.
pub(super) struct Login<D: Dialect> {
    pub(super) endpoint: Endpoint,
    pub(super) sslmode: SslMode,
    pub(super) tls: Option<Tls>,
    pub(super) password: Option<String>,
    pub(super) session: D::Session,
}

impl<D: Dialect> Login<D> {
    /// Errors never quote a value, because a misplaced password may be part of any of them.
    pub(super) fn of(probe: &Settings, expand: Expand<'_>) -> Result<Self, Message> {
        let server = expand(&probe.server)?;
        let (endpoint, mut given) = if probe.is_url {
            parse_url::<D>(&server)?
        } else {
            (endpoint::<D>(&server)?, Parameters::default())
        };

        for (name, written) in [("user", &probe.user), ("dbname", &probe.database)] {
            if let Some(written) = written {
                given.add::<D>(name, expand(written)?)?;
            }
        }
        if let Some(mode) = probe.sslmode {
            given.add::<D>("sslmode", choice_name(&SSL_MODES, mode).to_owned())?;
        }
        if probe.password.is_some() && given.get("password").is_some() {
            return Err(duplicate("password"));
        }

        let (sslmode, tls) = encryption(probe, given.choice("sslmode", &SSL_MODES)?)?;
        let user = given.get("user").ok_or_else(|| {
            message!(
                "a user is required; use {}://USER@HOST or set {}",
                D::NAME,
                term::key("user")
            )
        })?;
        Ok(Self {
            endpoint,
            sslmode,
            tls,
            password: given.get("password").map(str::to_owned),
            session: D::session(user, &given)?,
        })
    }

    /// Anyone can get a certificate from the system's CAs, so `verify-ca` needs `ca_file` to skip
    /// the name. An explicit `server_name` is always verified.
    pub(super) fn name_rule(&self) -> NameRule {
        let names_only_a_ca = |tls: &Tls| tls.ca_file.is_some() && tls.server_name.is_none();
        match self.sslmode {
            SslMode::VerifyCa if self.tls.as_ref().is_some_and(names_only_a_ca) => NameRule::Any,
            _ => NameRule::Libpq,
        }
    }
}

fn encryption(probe: &Settings, mode: Option<SslMode>) -> Result<(SslMode, Option<Tls>), Message> {
    let needs_tls = probe.tls.is_some() || probe.cert_valid_for.is_some();
    let mode = mode.unwrap_or(if needs_tls {
        SslMode::Require
    } else {
        SslMode::Prefer
    });

    let name = choice_name(&SSL_MODES, mode);
    if needs_tls && mode < SslMode::Require {
        return Err(message!(
            "{} and {} require TLS; remove sslmode '{name}'",
            term::key("tls"),
            term::key("cert_valid_for")
        ));
    }

    let verify = mode > SslMode::Require;
    let tls = probe.tls.clone().unwrap_or(Tls {
        verify,
        ..Tls::default()
    });
    if verify && !tls.verify {
        return Err(message!(
            "{} contradicts sslmode '{name}'; remove one of them",
            term::setting("verify", "false")
        ));
    }
    Ok((mode, (mode != SslMode::Disable).then_some(tls)))
}

fn endpoint<D: Dialect>(address: &str) -> Result<Endpoint, String> {
    let bare = address.parse().ok().map(|ip| Endpoint {
        host: Host::Ip(ip),
        port: D::PORT,
    });
    bare.or_else(|| parse_address(address))
        .or_else(|| parse_address(&format!("{address}:{}", D::PORT)))
        .filter(|_| !address.contains(','))
        .ok_or_else(|| {
            "expected one host with an optional port; host lists and Unix sockets are not supported"
                .to_owned()
        })
}

/// Parses a connection URL. Unlike a form, it does not use `+` for a space.
pub(super) fn parse_url<D: Dialect>(text: &str) -> Result<(Endpoint, Parameters), Message> {
    let is_known = |scheme: &str| D::SCHEMES.iter().any(|it| it.name == scheme);
    let Some((_, rest)) = text
        .split_once("://")
        .filter(|(scheme, _)| is_known(scheme))
    else {
        let starts = Vec::from_iter(D::SCHEMES.iter().map(|it| format!("{}://", it.name)));
        return Err(message!("the URL must start with {}", starts.join(" or ")));
    };

    let tail = rest.find(['/', '?']).map_or("", |at| &rest[at..]);
    if tail.contains('@') || rest.contains(|c: char| c == '#' || c.is_control()) {
        let remedy = "percent-encode '/', '?', '#' and '@' in the URL's password and parameters";
        return Err(remedy.into());
    }

    let url = Url::parse(text).map_err(|error| format!("invalid URL: {error}"))?;
    let host = url.host_str().ok_or("the URL has no host")?;
    let endpoint = endpoint::<D>(&format!("{host}:{}", url.port().unwrap_or(D::PORT)))?;

    let parts = [
        ("user", url.username()),
        ("password", url.password().unwrap_or_default()),
        ("dbname", url.path().trim_start_matches('/')),
    ];
    let query = url.query().into_iter().flat_map(|query| query.split('&'));
    let query = query.map(|pair| pair.split_once('=').unwrap_or((HIDDEN, pair)));

    let mut given = Parameters::default();
    for (name, value) in parts.into_iter().chain(query) {
        if value == HIDDEN {
            return Err(PLACEHOLDER_ERROR.into());
        }
        let value = percent_decode_str(value).decode_utf8();
        let value = value.map_err(|_| "the URL is not percent-encoded UTF-8")?;
        given.add::<D>(name, value.into_owned())?;
    }
    Ok((endpoint, given))
}

fn duplicate(name: &str) -> Message {
    let name = if name == "dbname" { "database" } else { name };
    message!(
        "{} is specified twice; remove it from the URL",
        term::key(name)
    )
}

/// Connection parameters under libpq's names.
#[derive(Default)]
pub(crate) struct Parameters(Vec<(&'static str, String)>);

impl Parameters {
    fn add<D: Dialect>(&mut self, name: &str, value: String) -> Result<(), Message> {
        if value.is_empty() {
            return Ok(());
        }
        let Some(name) = D::PARAMETERS.iter().copied().find(|known| *known == name) else {
            let is_name = name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
            let name = if is_name { name } else { HIDDEN };
            return Err(message!(
                "unsupported URL parameter '{name}'; use {}, or the keys {} and {}",
                one_of(D::PARAMETERS),
                term::key("tls"),
                term::key("timeout")
            ));
        };
        if value.contains('\0') {
            return Err(message!(
                "{} must not contain a NUL character",
                term::key(name)
            ));
        }
        if self.get(name).is_some() {
            return Err(duplicate(name));
        }
        self.0.push((name, value));
        Ok(())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(key, _)| *key == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn choice<T: Copy>(
        &self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, Message> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        let found = choices.iter().find(|(known, _)| *known == text);
        let names: Vec<&str> = choices.iter().map(|&(known, _)| known).collect();
        let error = || message!("{} must be {}", term::key(name), one_of(&names));
        Ok(Some(found.ok_or_else(error)?.1))
    }
}
