//! Who can write: the rule for the generated token, which the node, its log and `validate` share.

use config_reader::Secret;

use crate::{Config, Oidc, Role, Token};

/// Whether a config with this `api.token` and these `api.tokens` leaves the generated token valid.
///
/// `api.read` and `api.oidc` do not replace that token, because the CLI cannot write with them. In a
/// cluster, the config of every member must allow it.
#[must_use]
pub const fn allows_generated_token(token: Option<&Secret>, tokens: &[Token]) -> bool {
    token.is_none() && tokens.is_empty()
}

/// The warning for a node without a valid generated token, if `tokens` and `oidc` have no administrator.
#[must_use]
pub fn no_admin_warning(tokens: &[Token], oidc: Option<&Oidc>) -> Option<String> {
    let groups = oidc.into_iter().flat_map(|it| &it.roles);
    let roles = tokens
        .iter()
        .map(|it| it.role)
        .chain(groups.map(|(_, role)| *role));
    let problem = match roles.max() {
        Some(Role::Admin) => return None,
        Some(Role::Operate) => "no credential has the role admin",
        Some(Role::Read) | None => "no credential can write",
    };
    Some(format!(
        "{problem}, so this node refuses `backup`, `reload` and changes to targets; to allow them, \
         create a token with `roundsman keygen`, set 'api.token_file' and send SIGHUP"
    ))
}

impl Config {
    /// The line of `validate` about missing write access. It states what the file alone cannot show.
    #[must_use]
    pub fn write_access_note(&self) -> Option<String> {
        let api = &self.api;
        if api.token.is_some() {
            return None;
        }
        let warning = no_admin_warning(&api.tokens, api.oidc.as_deref())?;
        if !allows_generated_token(api.token.as_ref(), &api.tokens) {
            return Some(format!(
                "warning: 'api.tokens' disables the generated token; apart from tokens of the Access page, {warning}"
            ));
        }
        let is_member = self.cluster.listen.is_some() || !self.cluster.join.is_empty();
        is_member.then(|| format!("note: if another member's config has an API token, {warning}"))
    }
}
