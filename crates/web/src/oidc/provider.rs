//! The requests to the provider. None is sent before a user starts to sign in.

use std::sync::Arc;
use std::time::Instant;

use axum::http::StatusCode;
use base::Duration;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::Oidc;
use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreErrorResponseType,
    CoreGenderClaim, CoreIdToken, CoreProviderMetadata as Metadata, CoreTokenResponse,
};
use openidconnect::{
    AccessToken, AdditionalClaims, AuthType, AuthorizationCode, ClaimsVerificationError, ClientId,
    ClientSecret, CsrfToken, DiscoveryError, EndpointMaybeSet, EndpointNotSet, EndpointSet,
    IssuerUrl, Nonce, OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl,
    RequestTokenError, Scope, SubjectIdentifier, UserInfoClaims,
};
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use url::Url;

use super::Failure;
use super::claims::Claims;
use super::http::Http;
use super::login::Login;
use super::user::User;

/// How long the metadata and the keys are cached.
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);
/// How long a failure to fetch them is cached.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(5);
/// The most codes that are redeemed at once. Anyone can invent a code, so a limit on failures
/// would let anyone lock all users out.
const EXCHANGES_MAX: usize = 8;
/// How long a further code waits for its turn.
const TURN_WAIT: Duration = Duration::from_secs(10);

type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

/// The claims of UserInfo that are not standard.
#[derive(Debug, serde::Deserialize, serde::Serialize)]
#[serde(transparent)]
struct OtherClaims(serde_json::Map<String, Value>);

impl AdditionalClaims for OtherClaims {}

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
        let client = client(oidc, &metadata).set_redirect_uri(redirect(redirect_uri)?);
        let (state, nonce) = (login.state.clone(), login.nonce.clone());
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
        let tokens = exchange(oidc, &metadata, redirect(redirect_uri)?, login, code).await?;
        let token = tokens.extra_fields().id_token();
        let token = token.ok_or_else(|| Failure::provider("the provider sent no ID token"))?;
        let mut verified = verify(oidc, &metadata, token, login);
        if let Err(ClaimsVerificationError::SignatureVerification(_)) = verified {
            // The provider may have changed its keys or its algorithm.
            metadata = self.metadata(oidc, Some(start)).await?;
            verified = verify(oidc, &metadata, token, login);
        }
        let subject = verified.map_err(|why| Failure::of("invalid ID token", &why))?;
        let mut claims = Claims::read(oidc, &payload(token).unwrap_or_default());
        if claims.groups.is_none() || claims.name.is_none() {
            match user_info(oidc, &metadata, tokens.access_token(), subject).await {
                Ok(more) => claims = claims.or(Claims::read(oidc, &more)),
                Err(failure) if claims.groups.is_none() => return Err(failure),
                // The subject serves as the name.
                Err(_) => {}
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

async fn discover(oidc: &Oidc) -> Result<Metadata, Failure> {
    let http = Http::new(oidc);
    let url = |text: String| IssuerUrl::new(text).map_err(|why| Failure::of("issuer", &why));
    let mut result = Metadata::discover_async(url(oidc.issuer.clone())?, &http).await;
    if let Err(DiscoveryError::Validation(_)) = result {
        // Both spellings lead to the same document, whose issuer must then match exactly.
        let other = match oidc.issuer.strip_suffix('/') {
            Some(short) => short.to_owned(),
            None => format!("{}/", oidc.issuer),
        };
        result = Metadata::discover_async(url(other)?, &http)
            .await
            .or(result);
    }
    result.map_err(|why| Failure::of("discovery", &why))
}

fn client(oidc: &Oidc, metadata: &Metadata) -> Client {
    let secret = ClientSecret::new(oidc.client_secret.expose().to_owned());
    let id = ClientId::new(oidc.client_id.clone());
    CoreClient::from_provider_metadata(metadata.clone(), id, Some(secret))
}

fn redirect(uri: String) -> Result<RedirectUrl, Failure> {
    RedirectUrl::new(uri).map_err(|why| Failure::of("api.url", &why))
}

/// Dex and Authelia send groups only for the scope `groups`, which Google and Keycloak refuse.
fn scopes(oidc: &Oidc, metadata: &Metadata) -> Vec<Scope> {
    let mut supported = metadata.scopes_supported().into_iter().flatten();
    let has_groups = oidc.groups_claim == "groups" && supported.any(|it| it.as_str() == "groups");
    let names = match &oidc.scopes {
        Some(names) => names.iter().map(String::as_str).collect(),
        None if has_groups => vec!["profile", "email", "groups"],
        None => vec!["profile", "email"],
    };
    let names = names.into_iter().filter(|name| *name != "openid");
    names.map(|name| Scope::new(name.to_owned())).collect()
}

async fn exchange(
    oidc: &Oidc,
    metadata: &Metadata,
    redirect: RedirectUrl,
    login: &Login,
    code: &str,
) -> Result<CoreTokenResponse, Failure> {
    let supports = |method: CoreClientAuthMethod| {
        let listed = metadata.token_endpoint_auth_methods_supported();
        listed.is_some_and(|listed| listed.contains(&method))
    };
    let has_post = supports(CoreClientAuthMethod::ClientSecretPost);
    let mut uses_post = has_post && !supports(CoreClientAuthMethod::ClientSecretBasic);
    let http = Http::new(oidc);
    loop {
        let client = client(oidc, metadata).set_redirect_uri(redirect.clone());
        let client = client.set_auth_type(match uses_post {
            true => AuthType::RequestBody,
            false => AuthType::BasicAuth,
        });
        let request = client.exchange_code(AuthorizationCode::new(code.to_owned()));
        let request = request.map_err(|why| Failure::of("token request", &why))?;
        let request = request.set_pkce_verifier(PkceCodeVerifier::new(login.verifier.clone()));
        let result = request.request_async(&http).await;
        let is_refused = matches!(&result, Err(RequestTokenError::ServerResponse(it))
            if *it.error() == CoreErrorResponseType::InvalidClient);
        if !is_refused || uses_post || !has_post {
            return result.map_err(|why| Failure::of("token request", &why));
        }
        // A provider may support both methods, but accept only one from each client.
        uses_post = true;
    }
}

fn verify(
    oidc: &Oidc,
    metadata: &Metadata,
    token: &CoreIdToken,
    login: &Login,
) -> Result<SubjectIdentifier, ClaimsVerificationError> {
    let client = client(oidc, metadata);
    let verifier = client.id_token_verifier();
    let verifier = verifier.set_other_audience_verifier_fn(|_| true);
    let claims = token.claims(&verifier, &Nonce::new(login.nonce.clone()))?;
    // Further audiences are harmless if the token was issued to this client.
    let is_ours = match claims.authorized_party() {
        Some(party) => party.as_str() == oidc.client_id,
        None => claims.audiences().len() == 1,
    };
    let why = "the claim 'azp' does not name this client";
    match is_ours {
        true => Ok(claims.subject().clone()),
        false => Err(ClaimsVerificationError::InvalidAudience(why.to_owned())),
    }
}

/// All claims of a token that has been verified, including those that are not standard.
fn payload(token: &CoreIdToken) -> Option<Value> {
    let token = token.to_string();
    let json = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&json).ok()
}

/// The claims from UserInfo, which must be about `subject`. A provider need not have the endpoint.
async fn user_info(
    oidc: &Oidc,
    metadata: &Metadata,
    token: &AccessToken,
    subject: SubjectIdentifier,
) -> Result<Value, Failure> {
    let (client, http) = (client(oidc, metadata), Http::new(oidc));
    let Ok(request) = client.user_info(token.clone(), Some(subject)) else {
        return Ok(Value::Null);
    };
    let claims = request.request_async(&http).await;
    let claims: UserInfoClaims<OtherClaims, CoreGenderClaim> =
        claims.map_err(|why| Failure::of("UserInfo request", &why))?;
    serde_json::to_value(claims).map_err(|why| Failure::of("UserInfo response", &why))
}
