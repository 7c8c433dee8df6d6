//! The `auth.oauth2` settings: their config keys, JSON form and stored form.

pub(crate) mod cache;
pub(crate) mod grant;
pub(crate) mod rejections;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::Diagnostic;
use config_reader::export::pair;
use config_reader::{
    Check, Decoder, Message, Node, Object, escape, message, put, put_object, quote, sent_text,
    term, values,
};
use model::codec::put_pair;
use model::redact::{self, hide};
use model::{SecretSource, get_source, put_source};
use net::{Tls, get_tls, parse_tls, put_tls, tls_json};
use serde_json::{Value, json};

use super::config::Pairs;

/// The maximum number of scopes, and of parameters.
const ITEMS_MAX: usize = 100;

/// The settings of the OAuth 2.0 client credentials grant (RFC 6749, section 4.4).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct OAuth2 {
    pub token_url: Box<str>,
    pub client_id: Box<str>,
    /// A client with a TLS certificate may have none.
    pub client_secret: Option<SecretSource>,
    pub scopes: Box<[Box<str>]>,
    /// Further form parameters of the token request, sorted by name.
    pub endpoint_params: Pairs,
    /// The options for an `https://` token endpoint.
    pub tls: Tls,
}

impl std::fmt::Debug for OAuth2 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OAuth2")
            .field("token_url", &redact::url(&self.token_url))
            .finish_non_exhaustive()
    }
}

/// Whether a form parameter is known never to contain a secret.
fn is_public_parameter(name: &str) -> bool {
    matches!(name, "audience" | "resource" | "grant_type" | "scope")
}

impl OAuth2 {
    pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        let mut fields = decoder.fields(term::key("oauth2"), node)?;
        let at = fields.at;
        let token_url = fields.required_text(decoder, "token_url", Check::Text(check_url));
        let client_id = fields.required_text(decoder, "client_id", Check::Text(check_id));
        let has_secret = fields.has("client_secret") || fields.has("client_secret_file");
        let secret =
            values::secret_source(decoder, &mut fields, "client_secret", "client_secret_file");
        let scopes = fields.take("scopes").and_then(|n| scopes(decoder, n));
        let scopes = scopes.unwrap_or_default();
        let params = fields.take("endpoint_params");
        let params = params.and_then(|n| parameters(decoder, n, !scopes.is_empty()));
        let tls = fields.take("tls").map(|n| (n.at, parse_tls(decoder, n)));
        fields.finish(decoder, &[]);

        let token_url = token_url?;
        if let Some((at, _)) = tls
            && !decoder.may_start_with(&token_url, "https://")
        {
            let message = message!(
                "{} has no effect on an http:// {}; remove it or use https://",
                term::key("tls"),
                term::key("token_url")
            );
            decoder.error(at, message);
        }
        let tls = tls.and_then(|(_, tls)| tls).unwrap_or_default();
        if !has_secret && tls.client.is_none() {
            let message = message!(
                "{} requires {}, {} or a client certificate in {}",
                term::key("oauth2"),
                term::key("client_secret"),
                term::key("client_secret_file"),
                term::key("tls")
            );
            decoder.error(at, Diagnostic::missing("oauth2.client_secret", message));
        }
        Some(Self {
            token_url,
            client_id: client_id?,
            client_secret: secret.map(|(source, _)| source),
            scopes,
            endpoint_params: params.unwrap_or_default(),
            tls,
        })
    }

    pub(super) fn to_json(&self) -> Object {
        let mut out = Object::new();
        put(&mut out, "token_url", &*redact::url(&self.token_url));
        put(&mut out, "client_id", &*self.client_id);
        match &self.client_secret {
            Some(SecretSource::Text(text)) => put(&mut out, "client_secret", hide(text)),
            Some(SecretSource::File(path)) => put(&mut out, "client_secret_file", &**path),
            None => {}
        }
        if !self.scopes.is_empty() {
            put(&mut out, "scopes", json!(self.scopes));
        }
        let shown = |(name, value): &(Box<str>, Box<str>)| {
            if is_public_parameter(name) {
                pair(name, value)
            } else {
                pair(name, hide(value))
            }
        };
        let params = self.endpoint_params.iter().map(shown).collect();
        put_object(&mut out, "endpoint_params", params);
        put_object(&mut out, "tls", tls_json(&self.tls));
        out
    }

    pub(super) fn reveal(&self, json: &mut Value) {
        json["token_url"] = json!(self.token_url);
        if let Some(SecretSource::Text(secret)) = &self.client_secret {
            json["client_secret"] = json!(secret);
        }
        for (name, value) in &self.endpoint_params {
            json["endpoint_params"][&**name] = json!(value);
        }
    }

    pub(super) fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.token_url.as_bytes());
        w.field_bytes(2, self.client_id.as_bytes());
        if let Some(secret) = &self.client_secret {
            w.field(3, |w| put_source(w, secret));
        }
        for scope in &self.scopes {
            w.field_bytes(4, scope.as_bytes());
        }
        for (name, value) in &self.endpoint_params {
            put_pair(w, 5, name, value);
        }
        w.field(6, |w| put_tls(w, &self.tls));
    }

    pub(super) fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut this = Self::default();
        let mut scopes = Vec::new();
        let mut params = Vec::new();
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => this.token_url = field.rest_text()?.into(),
                2 => this.client_id = field.rest_text()?.into(),
                3 => this.client_secret = Some(get_source(&mut field)?),
                4 => scopes.push(field.rest_text()?.into()),
                5 => params.push((field.text()?.into(), field.text()?.into())),
                6 => this.tls = get_tls(field)?,
                _ => {}
            }
        }
        (this.scopes, this.endpoint_params) = (scopes.into(), params.into());
        Ok(this)
    }

    pub(super) const fn reads_files(&self) -> bool {
        matches!(self.client_secret, Some(SecretSource::File(_))) || self.tls.reads_files()
    }
}

fn check_url(url: &str) -> Result<(), Message> {
    Check::URL.run(&escape(url), &|_| None)?;
    match redact::split_userinfo(url) {
        Some(_) => Err(message!(
            "{} must not contain credentials; use {} and {}",
            term::key("token_url"),
            term::key("client_id"),
            term::key("client_secret")
        )),
        None => Ok(()),
    }
}

fn check_id(id: &str) -> Result<(), Message> {
    if id.is_empty() || id.contains(char::is_control) {
        Err(message!(
            "{} must not be empty or contain control characters",
            term::key("client_id")
        ))
    } else {
        Ok(())
    }
}

fn scopes(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<[Box<str>]>> {
    let at = node.at;
    let items = decoder.one_or_more("scopes", node)?;
    decoder.at_most(at, "scopes", items.len(), "items", ITEMS_MAX)?;
    let scope = |node| decoder.text("scopes", node, Check::ANY);
    Some(items.iter().filter_map(scope).collect())
}

fn parameters(decoder: &mut Decoder<'_>, node: Node<'_>, has_scopes: bool) -> Option<Pairs> {
    let at = node.at;
    let pairs = decoder.pairs(term::key("endpoint_params"), node)?;
    decoder.at_most(at, "endpoint_params", pairs.len(), "entries", ITEMS_MAX)?;
    let mut parameters: Vec<(Box<str>, Box<str>)> = Vec::new();
    for (key, value) in pairs {
        if matches!(&*key.text, "client_id" | "client_secret") || has_scopes && key.text == "scope"
        {
            let name = quote(&key.text);
            let message = message!(
                "the parameter {name} is already set by {}; remove it",
                term::key("oauth2")
            );
            decoder.error(key.at, message);
        }
        let value = sent_text(decoder, &key.text, &value);
        parameters.extend(value.map(|value| (key.text.into(), value)));
    }
    parameters.sort();
    Some(parameters.into())
}
