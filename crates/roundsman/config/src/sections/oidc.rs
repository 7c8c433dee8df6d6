//! The `api.oidc` section: single sign-on with OpenID Connect.

use base::Duration;
use config_reader::values::secret;
use config_reader::{Decoder, Fields, Node, Secret, stand_in};
use net::http_client::route::{Route, is_loopback, route};
use url::Url;

use crate::{Api, Role};

const SESSION: Duration = Duration::from_secs(12 * 3_600);
const SESSION_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The most bytes in the name of a group, a claim or a scope.
const NAME_MAX: usize = 256;
/// The most groups of one role, and the most scopes.
const COUNT_MAX: usize = 1_000;
const SECRET_MIN: usize = 16;

/// The OpenID provider, and the roles of its users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oidc {
    /// The provider's URL, as written.
    pub issuer: String,
    /// The name under which the provider knows the cluster.
    pub client_id: String,
    /// Authenticates the nodes to the provider, and signs the sessions.
    pub client_secret: Secret,
    /// Groups and their roles, with the highest role first.
    pub roles: Vec<(String, Role)>,
    /// The name or path of the claim that has the user's groups. Default `groups`.
    pub groups_claim: String,
    /// The name or path of the claim that has the user's name. Default: the standard claims.
    pub name_claim: Option<String>,
    /// The scopes to request besides `openid`. The default depends on the provider.
    pub scopes: Option<Vec<String>>,
    /// How long a session lasts. Default 12 h; 1 s to 30 days.
    pub session: Duration,
    /// The proxy and TLS settings for requests to the provider.
    pub route: Route,
}

impl Oidc {
    /// Whether secrets may be sent to `url`.
    #[must_use]
    pub fn is_secure(url: &Url) -> bool {
        url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url))
    }

    /// Providers disagree about the trailing slash.
    #[must_use]
    pub fn is_issuer(&self, issuer: &str) -> bool {
        issuer.trim_end_matches('/') == self.issuer.trim_end_matches('/')
    }
}

pub(crate) fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Oidc> {
    let mut fields = decoder.fields("'oidc'", node)?;
    for key in ["issuer", "client_id", "roles"] {
        fields.require(decoder, key);
    }
    if !fields.has("client_secret") && !fields.has("client_secret_file") {
        let message = "'oidc' requires 'client_secret' or 'client_secret_file'";
        decoder.error(fields.at, message);
    }

    let issuer = fields.read(decoder, "issuer", |r, k, n| r.parsed(k, n, issuer));
    let client_id = fields.read(decoder, "client_id", name);
    let keys = ("client_secret", "client_secret_file");
    let client_secret = secret(decoder, &mut fields, keys);
    let roles = fields.take("roles").and_then(|node| roles(decoder, node));
    let groups_claim = fields.read(decoder, "groups_claim", name);
    let name_claim = fields.read(decoder, "name_claim", name);
    let scopes = names(decoder, &mut fields, "scopes");
    let session = fields.read(decoder, "session", session);
    let route = route(decoder, &mut fields);
    fields.finish(decoder, &[]);

    Some(Oidc {
        issuer: issuer?,
        client_id: client_id?,
        client_secret: client_secret?,
        roles: roles?,
        groups_claim: groups_claim.unwrap_or_else(|| "groups".to_owned()),
        name_claim,
        scopes,
        session: session.unwrap_or(SESSION),
        route: route.unwrap_or_default(),
    })
}

fn issuer(text: &str) -> Result<String, String> {
    let is_plain = |url: &Url| {
        let has_login = !url.username().is_empty() || url.password().is_some();
        !has_login && url.query().is_none() && url.fragment().is_none()
    };
    if !Url::parse(text).is_ok_and(|url| Oidc::is_secure(&url) && is_plain(&url)) {
        let message = "'issuer' must be an https:// URL without credentials or a query, such as \
             https://id.example.org; http:// is allowed only on loopback";
        return Err(message.to_owned());
    }
    if text.contains("/.well-known/openid-configuration") {
        Err("remove '/.well-known/openid-configuration' from 'issuer'".to_owned())
    } else {
        Ok(text.to_owned())
    }
}

fn roles(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Vec<(String, Role)>> {
    let mut fields = decoder.fields("'roles'", node)?;
    let mut roles = Vec::new();
    for role in [Role::Admin, Role::Operate, Role::Read] {
        let groups = names(decoder, &mut fields, role.name()).unwrap_or_default();
        roles.extend(groups.into_iter().map(|group| (group, role)));
    }
    fields.finish(decoder, &[]);
    Some(roles)
}

fn names(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
) -> Option<Vec<String>> {
    let node = fields.take(key)?;
    let at = node.at;
    let items = decoder.list(key, node)?;
    decoder.at_most(at, key, items.len(), "items", COUNT_MAX)?;
    let names = items.iter().filter_map(|item| name(decoder, key, item));
    Some(names.collect())
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<String> {
    let text = decoder.expanded(key, node)?;
    let fits = (1..=NAME_MAX).contains(&text.len()) && !text.contains(char::is_control);
    let message =
        || format!("a name in '{key}' must have 1 to {NAME_MAX} bytes and no control characters");
    decoder.value(node.at, fits.then_some(text).ok_or_else(message))
}

fn session(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Duration> {
    let session = decoder.duration(key, node)?;
    let fits = (Duration::from_secs(1)..=SESSION_MAX).contains(&session);
    let message = || format!("'{key}' must be from 1s to 30d");
    decoder.value(node.at, fits.then_some(session).ok_or_else(message))
}

/// Warns about settings that are valid, but probably not intended.
pub(crate) fn warnings(api: &Api) -> Vec<String> {
    let Some(oidc) = &api.oidc else {
        return Vec::new();
    };
    let secret = oidc.client_secret.expose();
    let has_readers = oidc.roles.iter().any(|(_, role)| *role == Role::Read);
    let open_reads = format!(
        "'api.oidc.roles' grants the role read, but reads need no credentials; {}",
        crate::sections::api_access::CLOSE_READS
    );

    let warnings = [
        (
            // This is no error, so that a reload can take the last group's role away.
            oidc.roles.is_empty(),
            "'api.oidc.roles' has no groups, so no user can sign in through the provider",
        ),
        (has_readers && api.is_read_open, &open_reads),
        (
            secret.len() < SECRET_MIN && !secret.starts_with(stand_in::PREFIX),
            "the client secret of 'api.oidc' is short enough to be guessed from a cookie, which \
             would allow forged sessions; generate a random one at the provider",
        ),
    ];
    let found = warnings.into_iter().filter(|(applies, _)| *applies);
    found.map(|(_, text)| text.to_owned()).collect()
}
