//! The requests to the provider. None is sent before a user starts to sign in.

use std::sync::Arc;
use std::time::Instant;

use axum::http::StatusCode;
use base::Duration;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::Oidc;
use openidconnect::core::{CoreAuthenticationFlow, CoreClient};
use openidconnect::{
    ClaimsVerificationError, ClientId, CsrfToken, JsonWebKeySet, Nonce, PkceCodeChallenge,
    PkceCodeVerifier, RedirectUrl, Scope,
};
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use url::{Url, form_urlencoded};

use super::claims::{Claims, identifier};
use super::http::Request;
use super::login::Login;
use super::metadata::{Metadata, discover};
use super::{Failure, verify};
use crate::caller::user::User;

/// How long the metadata and the keys are cached.
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);
/// How long a failure to fetch them is cached.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(5);
/// The most codes that are redeemed at once. Anyone can invent a code, so a limit on failures
/// would let anyone lock all users out.
const EXCHANGES_MAX: usize = 8;
/// How long a further code waits for its turn.
const TURN_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Provider {
    /// Locked during a fetch, so that concurrent requests share it.
    discovery: Arc<Mutex<Option<Discovery>>>,
    exchanges: Semaphore,
}

impl Default for Provider {
    fn default() -> Self {
        Self {
            discovery: Arc::default(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        }
    }
}

#[derive(Debug)]
struct Discovery {
    oidc: Arc<Oidc>,
    at: Instant,
    result: Result<Arc<Metadata>, Failure>,
}

impl Provider {
    /// The URL of the provider's sign-in page for `login`.
    pub(crate) async fn authorization_url(
        &self,
        oidc: &Arc<Oidc>,
        redirect_uri: String,
        login: &Login,
    ) -> Result<Url, Failure> {
        let metadata = self.metadata(oidc, None).await?;
        let redirect =
            RedirectUrl::new(redirect_uri).map_err(|why| Failure::of("api.url", &why))?;
        let id = ClientId::new(oidc.client_id.clone());
        let client = CoreClient::new(id, metadata.issuer.clone(), JsonWebKeySet::default())
            .set_auth_uri(metadata.authorization_endpoint.clone())
            .set_redirect_uri(redirect);

        let state = login.state.clone();
        let nonce = login.nonce.clone();
        let verifier = PkceCodeVerifier::new(login.verifier.clone());
        let request = client.authorize_url(
            CoreAuthenticationFlow::AuthorizationCode,
            move || CsrfToken::new(state),
            move || Nonce::new(nonce),
        );
        let (url, ..) = request
            .add_scopes(scopes(oidc, &metadata))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier))
            .url();

        let insecure = || Failure::provider("the authorization endpoint must use https");
        Some(url).filter(Oidc::is_secure).ok_or_else(insecure)
    }

    /// Redeems the `code` that the provider has issued for `login`. Also returns the subject.
    pub(crate) async fn user(
        &self,
        oidc: &Arc<Oidc>,
        redirect_uri: String,
        login: &Login,
        code: &str,
    ) -> Result<(User, String), Failure> {
        let _turn = self.turn().await?;
        let start = Instant::now();
        let mut metadata = self.metadata(oidc, None).await?;
        let tokens = exchange(oidc, &metadata, &redirect_uri, login, code).await?;
        let token = token(&tokens, "id_token")?;

        let mut verified = verify::id_token(oidc, &metadata, token, &login.nonce);
        if let Err(ClaimsVerificationError::SignatureVerification(_)) = verified {
            // The provider may have changed its keys or its algorithm.
            metadata = self.metadata(oidc, Some(start)).await?;
            verified = verify::id_token(oidc, &metadata, token, &login.nonce);
        }
        let verified = verified.map_err(|why| verify::failure("ID token", &why))?;

        let mut claims = Claims::read(oidc, &verified);
        if claims.groups.is_err() || claims.name.is_none() {
            match user_info(oidc, &metadata, &tokens, &verified["sub"]).await {
                Ok(more) => claims = claims.or(Claims::read(oidc, &more)),
                // If only the name is missing, the subject replaces it.
                Err(Failure { cause, .. }) => {
                    if let Err(missing) = &claims.groups {
                        let why = missing.explain(&oidc.groups_claim);
                        return Err(Failure::provider(format!(
                            "{cause}; in the ID token, {why}"
                        )));
                    }
                }
            }
        }
        Ok((claims.user(oidc)?, claims.subject))
    }

    async fn turn(&self) -> Result<SemaphorePermit<'_>, Failure> {
        let turn = tokio::time::timeout(TURN_WAIT, self.exchanges.acquire()).await;
        turn.ok().and_then(Result::ok).ok_or_else(|| {
            let message = "too many sign-ins are waiting for the identity provider; try again";
            Failure::new(StatusCode::TOO_MANY_REQUESTS, message)
        })
    }

    /// The metadata and the keys. They are fetched again if they are older than `since`.
    async fn metadata(
        &self,
        oidc: &Arc<Oidc>,
        since: Option<Instant>,
    ) -> Result<Arc<Metadata>, Failure> {
        let mut cached = Arc::clone(&self.discovery).lock_owned().await;
        if let Some(last) = &*cached {
            let age_max = match last.result {
                Ok(_) => METADATA_AGE_MAX,
                Err(_) => FAILURE_AGE_MAX,
            };
            let is_recent = last.at.elapsed() < age_max && since.is_none_or(|it| last.at >= it);
            if is_recent && last.oidc == *oidc {
                return last.result.clone();
            }
        }

        let oidc = Arc::clone(oidc);
        // A client that disconnects must not cancel the fetch, or it could start any number.
        let fetch = tokio::spawn(async move {
            let result = discover(&oidc).await.map(Arc::new);
            let at = Instant::now();
            cached.insert(Discovery { oidc, at, result }).result.clone()
        });
        let fetched = fetch.await;
        fetched.unwrap_or_else(|why| Err(Failure::of("discovery", &why)))
    }
}

/// Dex and Authelia send groups only for the scope `groups`, which Google and Keycloak refuse.
fn scopes(oidc: &Oidc, metadata: &Metadata) -> Vec<Scope> {
    let mut supported = metadata.scopes.iter();
    let has_groups = oidc.groups_claim == "groups" && supported.any(|it| it.as_str() == "groups");
    let names = match &oidc.scopes {
        Some(names) => names.iter().map(String::as_str).collect(),
        None if has_groups => vec!["profile", "email", "groups"],
        None => vec!["profile", "email"],
    };
    let names = names.into_iter().filter(|name| *name != "openid");
    names.map(|name| Scope::new(name.to_owned())).collect()
}

/// The response of the token endpoint (RFC 6749, section 4.1.3).
async fn exchange(
    oidc: &Oidc,
    metadata: &Metadata,
    redirect_uri: &str,
    login: &Login,
    code: &str,
) -> Result<Value, Failure> {
    let id = oidc.client_id.as_str();
    let secret = oidc.client_secret.expose();

    let request = |uses_post: bool| {
        let mut request = Request::new("token request", &metadata.token_endpoint);
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("code_verifier", &login.verifier)
            .append_pair("redirect_uri", redirect_uri);
        if uses_post {
            form.extend_pairs([("client_id", id), ("client_secret", secret)]);
        } else {
            let encode =
                |it: &str| String::from_iter(form_urlencoded::byte_serialize(it.as_bytes()));
            let credentials = STANDARD.encode([id, secret].map(encode).join(":"));
            request.authorization = Some(format!("Basic {credentials}"));
        }
        request.form = Some(form.finish());
        request
    };

    let supports = |method: &str| metadata.auth_methods.iter().any(|it| it == method);
    let has_post = supports("client_secret_post");
    if !has_post || supports("client_secret_basic") {
        let response = request(false).send(oidc).await?;
        // A provider may support both methods, but accept only one from each client.
        if !has_post || response.field("error").as_deref() != Some("invalid_client") {
            return response.json();
        }
    }
    request(true).send(oidc).await?.json()
}

fn token<'t>(tokens: &'t Value, field: &str) -> Result<&'t str, Failure> {
    let token = tokens[field].as_str();
    token.filter(|it| !it.contains(char::is_control)).ok_or_else(|| {
        Failure::provider(format!(
            "the token response has no usable '{field}'; allow the scope 'openid' for this client \
             at the provider"
        ))
    })
}

/// The claims from UserInfo, which must be about `subject`. A provider need not have the endpoint.
async fn user_info(
    oidc: &Oidc,
    metadata: &Metadata,
    tokens: &Value,
    subject: &Value,
) -> Result<Value, Failure> {
    let Some(url) = &metadata.userinfo_endpoint else {
        return Ok(Value::Null);
    };
    let mut request = Request::new("UserInfo request", url);
    request.authorization = Some(format!("Bearer {}", token(tokens, "access_token")?));
    let response = request.send(oidc).await?;
    let invalid = |why| verify::failure("UserInfo", &why);
    let claims = match response.jwt() {
        Some(signed) => verify::user_info(oidc, metadata, signed).map_err(invalid)?,
        None => response.json()?,
    };
    if identifier(&claims["sub"]) != identifier(subject) {
        let why = format!("the claim 'sub' is {}, not {subject}", claims["sub"]);
        return Err(invalid(ClaimsVerificationError::InvalidSubject(why)));
    }
    Ok(claims)
}
