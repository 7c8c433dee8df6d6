//! Verifies ID tokens and signed UserInfo, and explains a rejection.

use std::time::SystemTime;

use base::Duration;
use config::Oidc;
use openidconnect::core::{CoreIdToken, CoreUserInfoJsonWebToken};
use openidconnect::{
    ClaimsVerificationError as Error, ClientId, ClientSecret, IdTokenVerifier, IssuerUrl,
    JsonWebKeySet, Nonce, SignatureVerificationError, UserInfoVerifier,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::Failure;
use super::claims::identifier;
use super::jwt::{Jwt, Key};
use super::metadata::Metadata;

/// How long after its expiry a token is accepted, because clocks differ.
const LEEWAY: Duration = Duration::from_secs(60);

/// All claims of a valid ID token.
pub(super) fn id_token(
    oidc: &Oidc,
    metadata: &Metadata,
    text: &str,
    nonce: &str,
) -> Result<Value, Error> {
    let jwt = parse(text)?;
    let expiry = claim(&jwt, "exp", "a time", seconds)?;
    let mut checked = parties(&jwt)?;
    checked["exp"] = expiry.into();
    checked["nonce"] = claim(&jwt, "nonce", "a string", typed::<String>)?.into();
    checked["azp"] = claim(&jwt, "azp", "a string", typed::<Option<String>>)?.into();
    // The library requires this claim without checking it. The nonce proves that the token is new,
    // so checking `iat` or `nbf` would only lock users out of a node whose clock is behind.
    checked["iat"] = 0.into();
    let token: CoreIdToken = excerpt(&jwt, checked)?;

    let verified = with_any_key(metadata, |keys| {
        token.claims(
            &verifier(oidc, metadata, keys),
            &Nonce::new(nonce.to_owned()),
        )
    });
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64();
    let verified = verified.map_err(|error| match error {
        // The library's message has a current time that is wrong by the leeway.
        Error::Expired(_) => Error::Expired(format!(
            "the claim 'exp' is {:.0} s in the past",
            now - expiry
        )),
        other => other,
    })?;

    // Further audiences are harmless if the token was issued to this client.
    let is_ours = match verified.authorized_party() {
        Some(party) => party.as_str() == oidc.client_id,
        None => verified.audiences().len() == 1,
    };
    let why = "the claim 'azp' does not name this client";
    is_ours
        .then_some(jwt.claims)
        .ok_or_else(|| Error::InvalidAudience(why.to_owned()))
}

fn verifier(
    oidc: &Oidc,
    metadata: &Metadata,
    keys: JsonWebKeySet<Key>,
) -> IdTokenVerifier<'static, Key> {
    let id = ClientId::new(oidc.client_id.clone());
    let secret = ClientSecret::new(oidc.client_secret.expose().to_owned());
    IdTokenVerifier::new_confidential_client(id, secret, metadata.issuer.clone(), keys)
        .set_allowed_algs(metadata.algorithms.clone())
        .set_other_audience_verifier_fn(|_| true)
        .set_time_fn(|| (SystemTime::now() - LEEWAY).into())
}

/// All claims of a valid signed UserInfo response. The caller compares the subject.
pub(super) fn user_info(oidc: &Oidc, metadata: &Metadata, text: &str) -> Result<Value, Error> {
    let jwt = parse(text)?;
    let token: CoreUserInfoJsonWebToken = excerpt(&jwt, parties(&jwt)?)?;
    with_any_key(metadata, |keys| {
        let id = ClientId::new(oidc.client_id.clone());
        let verifier = UserInfoVerifier::new(id, metadata.issuer.clone(), keys, None);
        token.clone().claims(&verifier)
    })?;
    Ok(jwt.claims)
}

/// Tries the client secret and then each key alone, because the library rejects a set in which
/// several keys match, even if the others are unusable.
fn with_any_key<T>(
    metadata: &Metadata,
    verify: impl Fn(JsonWebKeySet<Key>) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut result = verify(JsonWebKeySet::default());
    for key in &metadata.keys {
        if !matches!(result, Err(Error::SignatureVerification(_))) {
            break;
        }
        match verify(JsonWebKeySet::new(vec![Key(key.clone())])) {
            Err(Error::SignatureVerification(SignatureVerificationError::NoMatchingKey)) => {}
            other => result = other,
        }
    }
    result
}

/// The failure for a rejected `document`, with the remedy.
pub(super) fn failure(document: &str, error: &Error) -> Failure {
    let remedy = match error {
        Error::Expired(_) => "synchronize the clocks of this node and the provider",
        Error::InvalidAudience(_) => "compare the claim 'aud' with 'api.oidc.client_id'",
        Error::InvalidIssuer(_) => "compare the claim 'iss' with 'api.oidc.issuer'",
        Error::InvalidNonce(_) => "the claim 'nonce' belongs to another sign-in, so sign in again",
        Error::SignatureVerification(_) => {
            "check this client's signing key and algorithm at the provider"
        }
        _ => "correct this client's token settings at the provider",
    };
    let cause = Failure::of(document, error).cause;
    Failure::provider(format!("invalid {cause}; {remedy}"))
}

fn parse(text: &str) -> Result<Jwt<'_>, Error> {
    Jwt::parse(text).ok_or_else(|| Error::Other("it is encrypted or not a JWT".to_owned()))
}

fn excerpt<T: DeserializeOwned>(jwt: &Jwt<'_>, checked: Value) -> Result<T, Error> {
    jwt.excerpt(checked)
        .map_err(|why| Error::Other(why.to_string()))
}

/// The claims that name the provider, the user and the client.
fn parties(jwt: &Jwt<'_>) -> Result<Value, Error> {
    let audiences = |it: &Value| typed::<Vec<String>>(it).or_else(|| Some(vec![typed(it)?]));
    Ok(json!({
        "iss": claim(jwt, "iss", "a URL", typed::<IssuerUrl>)?,
        "sub": claim(jwt, "sub", "a string", identifier)?,
        "aud": claim(jwt, "aud", "a string or a list of strings", audiences)?,
    }))
}

fn claim<T>(
    jwt: &Jwt<'_>,
    name: &str,
    expected: &str,
    read: impl Fn(&Value) -> Option<T>,
) -> Result<T, Error> {
    read(&jwt.claims[name]).ok_or_else(|| {
        Error::Other(match jwt.claims.get(name) {
            Some(value) => format!("the claim '{name}' must be {expected}, but is {value}"),
            None => format!("the claim '{name}' is missing"),
        })
    })
}

fn typed<T: DeserializeOwned>(value: &Value) -> Option<T> {
    T::deserialize(value).ok()
}

/// A Unix time, which some providers send as a string or as an RFC 3339 date.
fn seconds(value: &Value) -> Option<f64> {
    let Some(text) = value.as_str() else {
        return value.as_f64();
    };
    match text.parse::<jiff::Timestamp>() {
        Ok(date) => Some(date.as_duration().as_secs_f64()),
        Err(_) => serde_json::from_str(text).ok(),
    }
}
