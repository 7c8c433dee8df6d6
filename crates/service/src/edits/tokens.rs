//! Creates the tokens of the Access page.

use agent::compat::Feature;
use config::{Role, Token};
use config_reader::{Secret, message};

use super::Editor;
use crate::access::named::{self, OWNER};
use crate::access::tokens::Tokens;
use crate::compat;
use crate::error::{Error, ErrorKind};
use crate::items::records::TOKENS;

impl Editor {
    /// Creates a token, and returns its value.
    pub async fn create_token(&self, name: &str, role: &str) -> Result<Secret, Error> {
        let invalid = |message| Error::refused(vec![message]);
        Token::check_name(name).map_err(invalid)?;
        let role = Role::parse(role)
            .ok_or_else(|| invalid("invalid role; expected read, operate or admin".to_owned()))?;
        let handle = self.handle();
        let tokens = Tokens::of(handle);
        if [OWNER, Token::DEFAULT_NAME].contains(&name) {
            let detail =
                message!("the name '{name}' is reserved").with_advice("choose another name");
            return Err(Error::conflict(detail));
        }
        let is_stored = TOKENS.has(&tokens.items, name);
        if is_stored || tokens.signers().any(|it| *it.name == *name) {
            let detail = message!("a token named '{name}' already exists")
                .with_advice("choose another name");
            return Err(Error::conflict(detail));
        }
        if TOKENS.items(&tokens.items).count() >= TOKENS.limit {
            let limit = TOKENS.limit;
            let detail =
                message!("too many tokens (limit: {limit})").with_advice("revoke one first");
            return Err(Error::new(ErrorKind::Full, detail));
        }
        compat::require(handle, Feature::Items, "this token")?;
        named::insert(handle, name, role, self.by()).await
    }
}
