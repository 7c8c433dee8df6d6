//! The `api.read` and `api.tls` sections.

use config_reader::values::secret;
use config_reader::{Decoder, Fields, Kind, Node, Secret};
use model::SecretSource;

use crate::Api;
use crate::sections::tls::ServerTls;

/// The end of each warning that applies only while reads are open.
pub(crate) const CLOSE_READS: &str = "remove 'api.read: open'";

/// The credentials for reading the API, besides the API tokens. Any one is sufficient.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadCredentials {
    pub token: Option<Secret>,
    /// A user name and password for basic authentication.
    pub basic: Option<(String, Secret)>,
}

/// Reads `api.read`.
pub(crate) fn read(decoder: &mut Decoder<'_>, node: Node<'_>, api: &mut Api) {
    match &node.kind {
        Kind::Scalar { text, .. } if text == "open" => api.is_read_open = true,
        Kind::Scalar { text, .. } if text == "tokens" => {
            api.readers = Some(ReadCredentials::default());
        }
        _ => api.readers = credentials(decoder, node),
    }
}

/// An empty mapping is an error, because it would protect nothing.
fn credentials(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<ReadCredentials> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("'read'", node)?;
    let token = secret(decoder, &mut fields, ("token", "token_file"));
    let basic = fields.take("basic").and_then(|node| login(decoder, node));
    fields.finish(decoder, &[]);
    if token.is_none() && basic.is_none() {
        if decoder.errors.count() == before {
            let message = "'read' requires 'token', 'token_file' or 'basic'";
            decoder.error(at, message);
        }
        return None;
    }
    Some(ReadCredentials { token, basic })
}

fn login(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<(String, Secret)> {
    let at = node.at;
    let mut fields = decoder.fields("'basic'", node)?;
    let is_complete =
        fields.has("username") && (fields.has("password") || fields.has("password_file"));
    let user = fields.read(decoder, "username", Decoder::expanded);
    let password = secret(decoder, &mut fields, ("password", "password_file"));
    fields.finish(decoder, &[]);
    if !is_complete {
        let message = "'basic' requires 'username' and either 'password' or 'password_file'";
        decoder.error(at, message);
    }
    user.zip(password)
}

/// Reads `api.tls` and loads both files.
pub(crate) fn tls(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<ServerTls> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("'tls'", node)?;
    let certificate = file(decoder, &mut fields, "cert_file");
    let key = file(decoder, &mut fields, "key_file");
    fields.finish(decoder, &[]);
    let (Some(certificate), Some(key)) = (certificate, key) else {
        if decoder.errors.count() == before {
            decoder.error(at, "'tls' requires 'cert_file' and 'key_file'");
        }
        return None;
    };
    if decoder.stand_ins().is_some() {
        return None;
    }
    let tls = ServerTls::new(certificate.expose(), key.expose());
    decoder.value(at, tls)
}

fn file(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, key: &'static str) -> Option<Secret> {
    let node = fields.take(key)?;
    let path = decoder.written(key, &node)?;
    decoder.resolved(node.at, &SecretSource::File(path.into()))
}
