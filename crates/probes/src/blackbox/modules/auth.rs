//! The OAuth 2.0 settings of the `http` section.

use config_reader::{Decoder, Fields};

use super::http::{secret, tls};
use super::proxy::proxy;
use super::values::{list, pairs, text, text_of};
use super::{OAuth2, Warning, is_bare};

pub(crate) fn oauth(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> Option<OAuth2> {
    let node = fields.take("oauth2").filter(|node| !is_bare(node))?;
    let at = node.at;
    let mut inner = decoder.fields("'oauth2'", node)?;
    let client = text(decoder, &mut inner, "client_id");
    let url = text(decoder, &mut inner, "token_url");
    let keys = ("client_secret", "client_secret_file");
    let secret = secret(decoder, &mut inner, keys, at);
    let scopes = list(decoder, &mut inner, "scopes");
    let scopes = scopes
        .iter()
        .filter_map(|scope| text_of(decoder, "scopes", scope))
        .collect();
    let parameters = pairs(decoder, &mut inner, "endpoint_params");
    let tls = tls(decoder, &mut inner);
    let proxy = proxy(decoder, &mut inner, warnings);
    inner.finish(decoder, &[]);
    let Some(secret) = secret.filter(|_| !client.is_empty() && !url.is_empty()) else {
        return decoder.fail(
            at,
            "'oauth2' requires 'client_id', 'token_url' and a client secret",
        );
    };
    Some(OAuth2 {
        client,
        secret,
        url,
        scopes,
        parameters,
        tls,
        proxy,
    })
}
