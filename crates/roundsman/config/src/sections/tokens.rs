//! The API tokens and their roles: `api.token` and `api.tokens`.

use std::sync::Arc;

use config_reader::values::secret_source;
use config_reader::{Decoder, Fields, Node, Secret, choice_name};

use crate::Api;

const NAME_MAX: usize = 64;

/// The permissions of a token. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The web UI, the API's reads and the metrics.
    Read,
    /// Silences, acknowledgements, pauses, notices and test notifications.
    Operate,
    /// Targets, backups, reloads and membership.
    Admin,
}

impl Role {
    const NAMES: [(&'static str, Self); 3] = [
        ("read", Self::Read),
        ("operate", Self::Operate),
        ("admin", Self::Admin),
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        choice_name(&Self::NAMES, self)
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|it| it.0 == name).map(|it| it.1)
    }
}

/// An item of `api.tokens`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Shown as the author of writes. It contains no whitespace.
    pub name: Arc<str>,
    pub role: Role,
    /// The value that clients send.
    pub secret: Secret,
}

impl Token {
    /// The name under which `api.token` appears.
    pub const DEFAULT_NAME: &'static str = "admin";
    /// The most named tokens in a config file, and the most from the API.
    pub const COUNT_MAX: usize = 256;

    /// Validates the name of a token.
    ///
    /// # Errors
    /// With the rule for names.
    pub fn check_name(name: &str) -> Result<(), String> {
        let is_allowed = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
        if (1..=NAME_MAX).contains(&name.chars().count()) && name.chars().all(is_allowed) {
            return Ok(());
        }
        Err(format!(
            "a token's name must have 1 to {NAME_MAX} characters: letters, digits, '-', '_', '.' or '@'"
        ))
    }
}

/// Resolves `token` or `token_file` immediately, because tokens are never replicated.
pub(crate) fn secret(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Secret> {
    let (source, at) = secret_source(decoder, fields, "token", "token_file")?;
    let secret = decoder.resolved(at, &source)?;
    let printable = secret.expose().bytes().all(|b| b.is_ascii_graphic());
    let message =
        "the token must be printable ASCII without spaces, because it is sent in a header";
    decoder.value(at, printable.then_some(secret).ok_or(message.to_owned()))
}

/// `api.token` and `api.read` must be read first.
pub(crate) fn read(decoder: &mut Decoder<'_>, node: Node<'_>, api: &mut Api) -> Option<()> {
    let at = node.at;
    let items = decoder.list("tokens", node)?;
    decoder.at_most(at, "tokens", items.len(), "items", Token::COUNT_MAX)?;
    for node in items {
        let at = node.at;
        let Some(token) = item(decoder, node) else {
            continue;
        };
        match duplicate(api, &token) {
            Some(message) => decoder.error(at, message),
            None => api.tokens.push(token),
        }
    }
    Some(())
}

fn item(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Token> {
    let mut fields = decoder.fields("an item of 'tokens'", node)?;
    let name = fields.require(decoder, "name").read(decoder, "name", name);
    let role = fields
        .require(decoder, "role")
        .read(decoder, "role", |r, k, n| r.choice(k, n, &Role::NAMES));
    if !fields.has("token") && !fields.has("token_file") {
        let message = "an item of 'tokens' requires 'token' or 'token_file'";
        decoder.error(fields.at, message);
    }
    let secret = secret(decoder, &mut fields);
    fields.finish(decoder, &[]);
    Some(Token {
        name: name?,
        role: role?,
        secret: secret?,
    })
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = decoder.expanded(key, node)?;
    decoder.value(node.at, Token::check_name(&name).map(|()| name.into()))
}

/// A repeated name or value would make the author or the role of a request ambiguous.
fn duplicate(api: &Api, token: &Token) -> Option<String> {
    let Token { name, secret, .. } = token;
    if api.tokens.iter().any(|other| other.name == *name) {
        return Some(format!("duplicate token name '{name}'; rename one"));
    }
    if api.token.is_some() && **name == *Token::DEFAULT_NAME {
        return Some(format!(
            "the name '{name}' belongs to 'api.token'; choose another name"
        ));
    }
    let reader = api.readers.as_ref().and_then(|it| it.token.as_ref());
    let unnamed = [("api.token", api.token.as_ref()), ("api.read", reader)];
    let named = api.tokens.iter().map(|it| (&*it.name, Some(&it.secret)));
    let (other, _) = named.chain(unnamed).find(|it| it.1 == Some(secret))?;
    Some(format!(
        "the token '{name}' has the same value as '{other}'; generate another with `roundsman keygen`"
    ))
}

/// Warns about a token that grants nothing, because its owner probably expects private reads.
pub(crate) fn warning(api: &Api) -> Option<String> {
    let reader = api.tokens.iter().find(|token| token.role == Role::Read);
    let name = &reader.filter(|_| api.is_read_open)?.name;
    Some(format!(
        "the token '{name}' has the role read, but reads need no credentials; {}",
        crate::sections::api_access::CLOSE_READS
    ))
}
