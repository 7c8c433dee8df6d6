//! The user of a session that the provider has confirmed, and the token that signs such sessions.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::{Oidc, Role, Token};
use config_reader::Secret;
use ring::hmac;
use service::access::USER_PREFIX;

/// The most bytes of groups in a cookie. Proxies limit the headers of a response to 4 KiB.
const GROUPS_MAX: usize = 1_024;

#[derive(Clone, Debug)]
pub(crate) struct User {
    name: String,
    /// The user's groups that had a role at the sign-in, as the config spells them.
    groups: Vec<String>,
}

impl User {
    /// `None` if no group has a role. Of too many groups, those with the highest roles are kept.
    pub(crate) fn new(oidc: &Oidc, name: &str, groups: &[String]) -> Option<Self> {
        let ignores_case = oidc.groups_claim == "email";
        let is_member = |group: &&String| {
            if ignores_case {
                groups.iter().any(|it| it.eq_ignore_ascii_case(group))
            } else {
                groups.contains(group)
            }
        };
        let mut size = 0;
        let matching = oidc.roles.iter().map(|it| &it.0).filter(is_member);
        let kept = matching.take_while(|group| {
            size += group.len() + 1;
            size <= GROUPS_MAX
        });
        let user = Self {
            name: name.to_owned(),
            groups: kept.cloned().collect(),
        };
        (!user.groups.is_empty()).then_some(user)
    }

    /// The name under which the user acts.
    pub(crate) fn author(&self) -> String {
        format!("{USER_PREFIX}{}", self.name)
    }

    /// What the rest of the node knows of the user: the name, and the role that `oidc` grants now.
    pub(crate) fn token(&self, oidc: &Oidc) -> Option<Token> {
        let (_, role) = oidc.roles.iter().find(|it| self.groups.contains(&it.0))?;
        Some(Token {
            name: self.author().into(),
            role: *role,
            ..signer(oidc)
        })
    }

    /// The text for a cookie. Neither the name nor a group has control characters.
    pub(crate) fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(format!("{}\n{}", self.name, self.groups.join("\n")))
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        let mut lines = text.split('\n').map(str::to_owned);
        Some(Self {
            name: lines.next()?,
            groups: lines.collect(),
        })
    }
}

/// The token that signs the cookies. It is not among the node's tokens, so no client can send it.
pub(crate) fn signer(oidc: &Oidc) -> Token {
    let key = hmac::Key::new(hmac::HMAC_SHA256, oidc.client_secret.expose().as_bytes());
    // The groups in a session mean nothing once they should come from another claim.
    let issuer = oidc.issuer.trim_end_matches('/');
    let claim = &oidc.groups_claim;
    let context = format!("roundsman oidc\0{issuer}\0{}\0{claim}", oidc.client_id);
    let derived = URL_SAFE_NO_PAD.encode(hmac::sign(&key, context.as_bytes()));
    Token {
        name: USER_PREFIX.into(),
        role: Role::Read,
        secret: Secret::new(&derived),
    }
}
