//! The `auth` option of HTTP requests.

use base::wire::{DecodeError, Reader, Writer};
use config_reader::Diagnostic;
use config_reader::{Check, Decoder, Node, message, term, values};
use model::redact::hide;
use model::{SecretSource, get_source, put_source};
use serde_json::{Value, json};

use super::oauth2::OAuth2;

#[derive(Clone, PartialEq, Eq)]
pub enum Auth {
    /// A user name and password for basic authentication.
    Basic(Box<str>, SecretSource),
    Bearer(SecretSource),
}

pub fn auth(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Auth> {
    let mut fields = decoder.fields(term::key("auth"), node)?;
    let basic_node = fields.take("basic");
    let bearer_node = fields.take("bearer");
    let at = fields.at;
    fields.finish(decoder, &[]);
    match (basic_node, bearer_node) {
        (Some(node), None) => basic(decoder, node),
        (None, Some(node)) => bearer(decoder, node),
        (Some(_), Some(_)) | (None, None) => {
            let message = message!(
                "{} requires exactly one of {} and {}",
                term::key("auth"),
                term::key("basic"),
                term::key("bearer")
            );
            decoder.fail(at, Diagnostic::conflict("auth", message))
        }
    }
}

/// Reads the value of `auth` for a request that also supports OAuth2.
pub(super) fn auth_or_oauth2(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
) -> Option<(Option<Auth>, Option<Box<OAuth2>>)> {
    let mut fields = decoder.fields(term::key("auth"), node)?;
    let nodes = ["basic", "bearer", "oauth2"].map(|key| fields.take(key));
    let at = fields.at;
    fields.finish(decoder, &[]);
    match nodes {
        [Some(node), None, None] => Some((basic(decoder, node), None)),
        [None, Some(node), None] => Some((bearer(decoder, node), None)),
        [None, None, Some(node)] => Some((None, OAuth2::parse(decoder, node).map(Box::new))),
        _ => {
            let message = message!(
                "{} requires exactly one of {}, {} and {}",
                term::key("auth"),
                term::key("basic"),
                term::key("bearer"),
                term::key("oauth2")
            );
            decoder.fail(at, Diagnostic::conflict("auth", message))
        }
    }
}

/// Reads `username` and either `password` or `password_file`.
pub fn basic(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Auth> {
    let mut fields = decoder.fields(term::key("basic"), node)?;
    let at = fields.at;
    let missing = if fields.has("username") {
        (!fields.has("password") && !fields.has("password_file")).then_some("basic.password")
    } else {
        Some("basic.username")
    };
    let username = fields.text(decoder, "username", Check::USERNAME);
    let password = values::secret_source(decoder, &mut fields, "password", "password_file");
    fields.finish(decoder, &[]);
    if let Some(key) = missing {
        let message = message!(
            "{} requires {} and either {} or {}",
            term::key("basic"),
            term::key("username"),
            term::key("password"),
            term::key("password_file")
        );
        decoder.error(at, Diagnostic::missing(key, message));
    }
    Some(Auth::Basic(username?, password?.0))
}

fn bearer(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Auth> {
    let mut fields = decoder.fields(term::key("bearer"), node)?;
    let at = fields.at;
    let complete = fields.has("token") || fields.has("token_file");
    let token = values::secret_source(decoder, &mut fields, "token", "token_file");
    fields.finish(decoder, &[]);
    if !complete {
        let message = message!(
            "{} requires {} or {}",
            term::key("bearer"),
            term::key("token"),
            term::key("token_file")
        );
        decoder.error(at, Diagnostic::missing("bearer.token", message));
    }
    Some(Auth::Bearer(token?.0))
}

pub(crate) fn auth_json(auth: &Auth) -> Value {
    match auth {
        Auth::Basic(username, SecretSource::Text(text)) => {
            json!({ "basic": { "username": hide(username), "password": hide(text) } })
        }
        Auth::Basic(username, SecretSource::File(path)) => {
            json!({ "basic": { "username": hide(username), "password_file": path } })
        }
        Auth::Bearer(SecretSource::Text(text)) => json!({ "bearer": { "token": hide(text) } }),
        Auth::Bearer(SecretSource::File(path)) => json!({ "bearer": { "token_file": path } }),
    }
}

/// Writes the hidden values into the result of [`auth_json`].
pub(crate) fn reveal(auth: &Auth, json: &mut Value) {
    let (scheme, key, secret) = match auth {
        Auth::Basic(username, password) => {
            json["basic"]["username"] = json!(username);
            ("basic", "password", password)
        }
        Auth::Bearer(token) => ("bearer", "token", token),
    };
    if let SecretSource::Text(text) = secret {
        json[scheme][key] = json!(text);
    }
}

pub(crate) fn put_auth(w: &mut Writer, auth: &Auth) {
    let (kind, user, source) = match auth {
        Auth::Basic(user, source) => (0, &**user, source),
        Auth::Bearer(source) => (1, "", source),
    };
    w.number(kind);
    w.bytes(user.as_bytes());
    put_source(w, source);
}

pub(crate) fn get_auth(mut r: Reader<'_>) -> Result<Auth, DecodeError> {
    let kind = r.number()?;
    let user = r.text()?;
    let source = get_source(&mut r)?;
    match kind {
        0 => Ok(Auth::Basic(user.into(), source)),
        1 => Ok(Auth::Bearer(source)),
        value => Err(DecodeError::Unknown {
            what: "kind of auth",
            value,
        }),
    }
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Basic(user, password) => write!(f, "Basic({}, {password:?})", hide(user)),
            Self::Bearer(token) => write!(f, "Bearer({token:?})"),
        }
    }
}
