//! The OAuth 2.0 settings of the `http` section.

use config_reader::secret::Secret;

use super::http::{secret, tls};
use super::proxy::proxy;
use super::section::Section;
use super::{OAuth2, SecretText};

pub(super) fn oauth(section: &mut Section<'_>) -> Option<OAuth2> {
    let mut inner = section.nested("oauth2")?;
    let at = inner.at;
    let client = inner.text("client_id");
    let url = inner.text("token_url");
    let keys = ("client_secret", "client_secret_file");
    // A public client, or one with a certificate, has no secret.
    let secret = secret(&mut inner, keys).unwrap_or_else(|| SecretText::Written(Secret::new("")));
    let scopes = inner.texts("scopes");
    let parameters = inner.pairs("endpoint_params");
    let tls = tls(&mut inner);
    let proxy = proxy(&mut inner);
    let decoder = inner.finish();

    if client.is_empty() || url.is_empty() {
        return decoder.fail(at, "'oauth2' requires 'client_id' and 'token_url'");
    }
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
