//! The config keys of a database probe.

use config_reader::expand::expand;
use config_reader::values::secret_source;
use config_reader::{
    Check, Decoder, Kind, Node, Object, choice_name, message, put, put_if, put_object, put_some,
    term,
};
use model::SecretSource;
use model::redact::{self, hide};
use net::{FAMILIES, Tls, options, parse_tls};

use super::expect::Expect;
use super::login::{Login, SSL_MODES, parse_url};
use super::{DEFAULT_QUERY, Dialect, Settings};
use crate::tcp::put_optional_tls;

const fn url_check<D: Dialect>() -> Check {
    Check::Text(|url| parse_url::<D>(url).map(drop))
}

const QUERY: Check = Check::Text(|query| {
    if query.trim().is_empty() || query.contains('\0') {
        return Err(message!(
            "{} must not be empty or contain a NUL character",
            term::key("query")
        ));
    }
    Ok(())
});

/// A URL, or a mapping.
pub(crate) fn parse<D: Dialect>(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Settings> {
    let at = node.at;
    let probe = match node.kind {
        Kind::Scalar { .. } => {
            Settings::with_url(&decoder.text(D::NAME, &node, url_check::<D>())?)
        }
        _ => mapping::<D>(decoder, node)?,
    };
    let env = decoder.env();
    // Each key has reported its own missing variables. Only a URL can supply several settings.
    let expanded = |text: &str| Ok(expand(text, env).unwrap_or_else(|_| "unknown".to_owned()));
    if !probe.is_url || expand(&probe.server, env).is_ok() {
        decoder.value(at, Login::<D>::of(&probe, &expanded))?;
    }
    Some(probe)
}

fn mapping<D: Dialect>(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Settings> {
    let mut fields = decoder.fields(term::key(D::NAME), node)?;
    let is_url = fields.has("url");
    if is_url == fields.has("address") {
        let message = message!(
            "{} requires exactly one of {} and {}",
            term::key(D::NAME),
            term::key("url"),
            term::key("address")
        );
        decoder.error(fields.at, message);
    }

    let url = fields.text(decoder, "url", url_check::<D>());
    let address = fields.text(decoder, "address", Check::ANY_PORT);
    let user = fields.text(decoder, "user", Check::ANY);
    let password = secret_source(decoder, &mut fields, "password", "password_file");
    let database = fields.text(decoder, "database", Check::ANY);
    let sslmode = fields.read(decoder, "sslmode", |d, k, n| d.choice(k, n, &SSL_MODES));
    let tls = fields.take("tls").and_then(|node| tls(decoder, node));
    let cert_valid_for = fields.read(decoder, "cert_valid_for", Decoder::duration);
    let query = fields.text(decoder, "query", QUERY);
    let expect = fields
        .take("expect")
        .and_then(|n| Expect::parse(decoder, n));
    let family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);

    Some(Settings {
        server: url.or(address)?,
        is_url,
        user,
        password: password.map(|(source, _)| source),
        database,
        sslmode,
        tls,
        cert_valid_for,
        query: query.unwrap_or_else(|| DEFAULT_QUERY.into()),
        expect: expect.unwrap_or_default(),
        family,
    })
}

fn tls(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Tls> {
    match node.kind {
        Kind::Scalar { .. } => {
            if decoder.boolean("tls", &node)? {
                Some(Tls::default())
            } else {
                let message = message!(
                    "to connect without TLS, use {}",
                    term::setting("sslmode", "disable")
                );
                decoder.fail(node.at, message)
            }
        }
        _ => parse_tls(decoder, node),
    }
}

pub(crate) fn to_json(probe: &Settings) -> Object {
    let mut out = Object::new();
    let key = if probe.is_url { "url" } else { "address" };
    put(&mut out, key, &*redact::url(&probe.server));
    put_some(&mut out, "user", probe.user.as_deref());
    match &probe.password {
        Some(SecretSource::Text(text)) => put(&mut out, "password", hide(text)),
        Some(SecretSource::File(path)) => put(&mut out, "password_file", &**path),
        None => {}
    }
    put_some(&mut out, "database", probe.database.as_deref());
    let sslmode = probe.sslmode.map(|mode| choice_name(&SSL_MODES, mode));
    put_some(&mut out, "sslmode", sslmode);
    put_optional_tls(&mut out, probe.tls.as_ref(), probe.cert_valid_for);
    put_if(&mut out, "query", &*probe.query, DEFAULT_QUERY);
    put_object(&mut out, "expect", probe.expect.to_json());
    put_if(&mut out, "ip", choice_name(&FAMILIES, probe.family), "any");
    out
}
