//! Creates the tokens of the Access page, for programs and for people.

use agent::compat::Feature;
use config::{Role, Token};
use config_reader::{Secret, message};

use super::Editor;
use crate::access::named::{self, OWNER};
use crate::access::people;
use crate::access::tokens::Tokens;
use crate::compat;
use crate::error::{Error, ErrorKind};
use crate::items::records::TOKENS;

impl Editor {
    /// Creates a token, and returns its value.
    pub async fn create_token(&self, name: &str, role: &str) -> Result<Secret, Error> {
        Token::check_name(name).map_err(|why| Error::refused(vec![why]))?;
        let role = parse_role(role)?;

        let tokens = Tokens::of(self.handle());
        if [OWNER, Token::DEFAULT_NAME].contains(&name) {
            let detail =
                message!("the name '{name}' is reserved").with_advice("choose another name");
            return Err(Error::conflict(detail));
        }

        let exists = TOKENS.has(&tokens.items, name)
            || tokens.signers().any(|token| *token.name == *name)
            || people::token_name_of(&tokens.items, name).is_some();
        if exists {
            let detail = message!("a token named '{name}' already exists")
                .with_advice("choose another name");
            return Err(Error::conflict(detail));
        }

        self.admit_token(&tokens)?;
        named::insert(self.handle(), name, role, None, self.by()).await
    }

    /// Creates the token of a person, and returns the token's name. Nobody learns its value.
    pub async fn create_person(&self, name: &str, role: &str) -> Result<String, Error> {
        let person = people::parse_name(name)?;
        let role = parse_role(role)?;

        let tokens = Tokens::of(self.handle());
        if people::is_taken(&tokens, &person) {
            let detail = message!("the name '{person}' is already in use")
                .with_advice("choose another name");
            return Err(Error::conflict(detail));
        }

        self.admit_token(&tokens)?;
        let token_name = people::derive_token_name(&tokens, &person);
        named::insert(self.handle(), &token_name, role, Some(&person), self.by()).await?;
        Ok(token_name)
    }

    /// Fails unless the cluster can take another token.
    fn admit_token(&self, tokens: &Tokens) -> Result<(), Error> {
        if TOKENS.items(&tokens.items).count() >= TOKENS.limit {
            let limit = TOKENS.limit;
            let detail =
                message!("too many tokens (limit: {limit})").with_advice("revoke one first");
            return Err(Error::new(ErrorKind::Full, detail));
        }
        compat::require(self.handle(), Feature::Items, "this token")
    }
}

fn parse_role(role: &str) -> Result<Role, Error> {
    let invalid = "invalid role; expected read, operate or admin";
    Role::parse(role).ok_or_else(|| Error::refused(vec![invalid.to_owned()]))
}
