//! The OAuth 2.0 client credentials grant. As in the exporter, every probe requests a new token.

use net::{Alpn, Trace, endpoint_of};
use url::Url;

use super::http::{proxy, read_secret};
use super::modules::OAuth2;
use super::{Failure, Probing, host_name};
use crate::http::oauth2::grant::{ACTIVITY, Grant, Style};

/// Returns the value of the `Authorization` header.
pub(super) async fn fetch(probing: &Probing<'_>, oauth: &OAuth2) -> Result<String, Failure> {
    let grant = Grant {
        url: Url::parse(&oauth.url).map_err(|error| format!("'token_url': {error}"))?,
        client_id: oauth.client.clone(),
        scopes: oauth.scopes.clone(),
        parameters: oauth.parameters.clone(),
    };
    let secret = read_secret(&oauth.secret)?;
    let endpoint = endpoint_of(&grant.url).ok_or("'token_url' has no host")?;
    let secure = || probing.secure(&oauth.tls, &host_name(&endpoint), Alpn::Http);
    let secure = (grant.url.scheme() == "https").then(secure).transpose()?;
    let proxy = proxy(oauth.proxy.as_ref(), secure.is_some(), &endpoint)?;
    if let Some(proxy) = &oauth.proxy {
        proxy.secrets(&mut probing.gauges.secrets.borrow_mut());
    }
    let mut options = probing.options(endpoint, secure);
    let trace = Trace::start();
    options.proxy = proxy;
    let run = probing.run(&options, &trace);
    let issued = grant.fetch(&run, &secret, Style::default()).await;
    let issued = issued.map_err(|it| format!("{ACTIVITY}: {}", it.error.description()))?;
    Ok(format!("{} {}", issued.scheme, issued.token))
}
