//! The proxy and OAuth 2.0 settings of the `http` section.

use config_reader::{Decoder, Fields, Kind};

use super::http::{secret, tls};
use super::values::{boolean, list, pairs, text, text_of};
use super::{OAuth2, ProxyModule, Warning, is_bare};

pub(crate) fn proxy(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> Option<ProxyModule> {
    let node = fields.take("proxy_url").filter(|node| !is_bare(node));
    let headers = fields.take("proxy_connect_header");
    let headers = headers.filter(|node| !is_bare(node));
    let resolves = boolean(decoder, fields, "skip_resolve_phase_with_proxy");
    let Some(node) = node else {
        if let Some(headers) = headers {
            decoder.error(headers.at, "'proxy_connect_header' needs a 'proxy_url'");
        }
        return None;
    };
    let url = text_of(decoder, "proxy_url", &node)?;
    if url.is_empty() {
        return None;
    }
    if !matches!(
        url.split_once("://"),
        Some(("http" | "socks5" | "socks5h", _))
    ) {
        let message = "a 'proxy_url' other than http:// or socks5:// is not supported in this version; \
                 probes with this module fail";
        warnings.push((node.at, message.to_owned()));
    }
    let mut connect_headers = Vec::new();
    for (name, value) in headers
        .and_then(|node| decoder.pairs("proxy_connect_header", node))
        .unwrap_or_default()
    {
        let values = match value.kind {
            Kind::List(values) => values,
            _ => vec![value],
        };
        for value in values {
            let value = text_of(decoder, &name.text, &value).unwrap_or_default();
            connect_headers.push((name.text.to_string(), value));
        }
    }
    Some(ProxyModule {
        url,
        connect_headers,
        resolves: resolves.unwrap_or(false),
    })
}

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
    let proxy = inner.take("proxy_url").filter(|node| !is_bare(node));
    if let Some(proxy) = proxy {
        let message = "'proxy_url' in 'oauth2' is not supported in this version; the token is requested \
                 without a proxy";
        warnings.push((proxy.at, message.to_owned()));
    }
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
    })
}
