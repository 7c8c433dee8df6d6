//! Reads the parts of the provider's discovery document and key set that a sign-in needs.

use config::Oidc;
use openidconnect::core::{CoreJsonWebKey, CoreJwsSigningAlgorithm};
use openidconnect::{AuthUrl, IssuerUrl};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Failure;
use super::http::Request;

#[derive(Debug)]
pub(super) struct Metadata {
    /// As the provider spells it, which its tokens must match exactly.
    pub(super) issuer: IssuerUrl,
    pub(super) authorization_endpoint: AuthUrl,
    pub(super) token_endpoint: String,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) scopes: Vec<String>,
    pub(super) auth_methods: Vec<String>,
    pub(super) algorithms: Vec<CoreJwsSigningAlgorithm>,
    pub(super) keys: Vec<CoreJsonWebKey>,
}

pub(super) async fn discover(oidc: &Oidc) -> Result<Metadata, Failure> {
    let base = oidc.issuer.trim_end_matches('/');
    let url = format!("{base}/.well-known/openid-configuration");
    let document = Request::new("discovery", &url).send(oidc).await?.json()?;
    let issuer: IssuerUrl = required(&document, "issuer")?;
    if !oidc.is_issuer(&issuer) {
        return Err(Failure::provider(format!(
            "discovery: the provider's 'issuer' is {}, not {}; correct 'api.oidc.issuer'",
            *issuer, oidc.issuer
        )));
    }

    let url: String = required(&document, "jwks_uri")?;
    let key_set = Request::new("key set", &url).send(oidc).await?.json()?;

    let mut algorithms = usable(&document["id_token_signing_alg_values_supported"]);
    if algorithms.is_empty() {
        // The default of OpenID Connect.
        algorithms.push(CoreJwsSigningAlgorithm::RsaSsaPkcs1V15Sha256);
    }
    let userinfo_endpoint = document["userinfo_endpoint"].as_str();
    Ok(Metadata {
        issuer,
        authorization_endpoint: required(&document, "authorization_endpoint")?,
        token_endpoint: required(&document, "token_endpoint")?,
        userinfo_endpoint: userinfo_endpoint
            .filter(|it| !it.is_empty())
            .map(str::to_owned),
        scopes: usable(&document["scopes_supported"]),
        auth_methods: usable(&document["token_endpoint_auth_methods_supported"]),
        algorithms,
        // Authentik omits the list if it signs with the client secret.
        keys: usable(&key_set["keys"]),
    })
}

fn required<T: DeserializeOwned>(document: &Value, field: &str) -> Result<T, Failure> {
    T::deserialize(&document[field]).map_err(|_| {
        Failure::provider(format!(
            "discovery: '{field}' must be a URL, but is {}; check that 'api.oidc.issuer' is an \
             OpenID Connect provider",
            document[field]
        ))
    })
}

/// The items of a list that have the expected type. A single value counts as a list.
fn usable<T: DeserializeOwned>(list: &Value) -> Vec<T> {
    let items = list
        .as_array()
        .map_or(std::slice::from_ref(list), Vec::as_slice);
    items
        .iter()
        .filter_map(|it| T::deserialize(it).ok())
        .collect()
}
