//! The OAuth 2.0 settings of the `http` section.

use super::OAuth2;
use super::http::{secret, tls};
use super::proxy::proxy;
use super::section::Section;

pub(super) fn oauth(section: &mut Section<'_>) -> Option<OAuth2> {
    let mut inner = section.nested("oauth2")?;
    let at = inner.at;
    let client = inner.text("client_id");
    let url = inner.text("token_url");
    let keys = ("client_secret", "client_secret_file");
    let secret = secret(&mut inner, keys);
    let scopes = inner.texts("scopes");
    let parameters = inner.pairs("endpoint_params");
    let tls = tls(&mut inner);
    let proxy = proxy(&mut inner);
    let decoder = inner.finish();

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
