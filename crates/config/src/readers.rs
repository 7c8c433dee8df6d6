//! `api.read` and `api.tls`: what a reader must show, and how the way to the port is protected.

use config_reader::decode::{Decoder, Fields};
use config_reader::secret::Secret;
use config_reader::values::secret;
use config_reader::yaml::Node;
use health::SecretSource;

use crate::secured::Secured;

/// What a reader must show, one of both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readers {
    /// As `Authorization: Bearer …`.
    pub token: Option<Secret>,
    /// A name and its password, which browsers ask for.
    pub basic: Option<(String, Secret)>,
}

/// A mapping of `read`; with nothing in it, it would promise what it does not hold.
pub(crate) fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Readers> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("'read'", node)?;
    let token = secret(decoder, &mut fields, ("token", "token_file"));
    let basic = fields.take("basic").and_then(|node| login(decoder, node));
    fields.finish(decoder, &[]);
    if token.is_none() && basic.is_none() {
        if decoder.errors.count() == before {
            let message = "'read' needs a 'token', a 'token_file' or 'basic' with 'username' and 'password' or 'password_file'";
            decoder.error(at, message);
        }
        return None;
    }
    Some(Readers { token, basic })
}

fn login(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<(String, Secret)> {
    let at = node.at;
    let mut fields = decoder.fields("'basic'", node)?;
    let is_whole =
        fields.has("username") && (fields.has("password") || fields.has("password_file"));
    let user = fields.read(decoder, "username", Decoder::expanded);
    let password = secret(decoder, &mut fields, ("password", "password_file"));
    fields.finish(decoder, &[]);
    if !is_whole {
        let message = "'basic' needs a 'username' and a 'password' or 'password_file'";
        decoder.error(at, message);
    }
    user.zip(password)
}

/// A mapping of `tls`; both files are read now.
pub(crate) fn secured(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Secured> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("'tls'", node)?;
    let certificate = file(decoder, &mut fields, "cert_file");
    let key = file(decoder, &mut fields, "key_file");
    fields.finish(decoder, &[]);
    let (Some(certificate), Some(key)) = (certificate, key) else {
        if decoder.errors.count() == before {
            decoder.error(at, "'tls' needs a 'cert_file' and a 'key_file'");
        }
        return None;
    };
    let secured = Secured::new(certificate.expose(), key.expose());
    decoder.value(at, secured)
}

fn file(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, key: &'static str) -> Option<Secret> {
    let node = fields.take(key)?;
    let path = decoder.expanded(key, &node)?;
    decoder.resolved(
        node.at,
        &SecretSource::File(config_reader::expand::escape(&path).into()),
    )
}
