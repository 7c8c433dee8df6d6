//! Creates the tokens of the Access page, for programs and for people, and gives people their roles.

use config::{Role, Token};
use config_reader::{Secret, message};
use serde_json::json;

use super::Editor;
use crate::access::named::{self, OWNER};
use crate::access::people::{self, names};
use crate::access::tokens::Tokens;
use crate::change_log;
use crate::error::{Error, ErrorKind};
use crate::items::records::TOKENS;

impl Editor {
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
            || people::resembles_other_person(&tokens.items, name);
        if exists {
            let detail = message!("a token or a person named '{name}' already exists")
                .with_advice("choose another name");
            return Err(Error::conflict(detail));
        }

        self.admit_token(&tokens)?;
        named::insert(self.handle(), name, role, None, self.by()).await
    }

    /// Creates the token of a person, and returns the token's name. Nobody learns its value.
    pub async fn create_person(&self, name: &str, role: &str) -> Result<String, Error> {
        let person = names::parse_name(name)?;
        let role = parse_role(role)?;

        let tokens = Tokens::of(self.handle());
        if names::is_taken(&tokens, &person) {
            let detail = message!("the name '{person}' is already in use")
                .with_advice("choose another name");
            return Err(Error::conflict(detail));
        }

        self.admit_token(&tokens)?;
        let token_name = names::derive_token_name(&tokens, &person);
        named::insert(self.handle(), &token_name, role, Some(&person), self.by()).await?;
        Ok(token_name)
    }

    /// Makes the holder of the token `name` a person, if it is not one yet, and changes its role to `role`.
    pub async fn put_person(&self, name: &str, role: Option<&str>) -> Result<(), Error> {
        let handle = self.handle();
        let tokens = Tokens::of(handle);
        let token = tokens.signers().find(|it| *it.name == *name);
        let token = token.ok_or_else(|| named::not_found(name))?;
        let role = role.map_or(Ok(token.role), parse_role)?;
        let Some(issued) = tokens.as_issued(&token) else {
            let detail = message!("the token '{name}' is not from the Access page or the API")
                .with_advice("invite a person instead");
            return Err(Error::conflict(detail));
        };

        let person = people::of_token(&tokens.items, name).map(|it| it.name);
        if person.is_some() && role == token.role {
            return Ok(());
        }
        if name == OWNER {
            let detail = "the owner is always an administrator, because `roundsman sign-in` is the way back in";
            return Err(Error::conflict(detail));
        }
        if person.is_none() && people::resembles_other_person(&tokens.items, name) {
            let detail = message!("the name '{name}' is already that of a person")
                .with_advice("invite a person with another name");
            return Err(Error::conflict(detail));
        }
        if role != token.role {
            agent::upgrade::require(&handle.view(), "changing a role").map_err(Error::conflict)?;
        }

        crate::access::invitations::withdraw_issued_by(&self.handle, name).await?;
        people::assign_role(handle, &issued, role, self.by()).await?;
        tracing::info!(
            event = "person_changed",
            name,
            role = role.name(),
            by = self.by(),
            "person changed"
        );
        let values = [(token.role, person.is_some()), (role, true)]
            .map(|(role, is_person)| Some(json!({ "role": role.name(), "person": is_person })));
        let subject = (change_log::TOKENS, name, person.as_deref());
        change_log::event(handle, subject, values, self.by()).await;
        Ok(())
    }

    /// Fails unless the cluster can take another token.
    fn admit_token(&self, tokens: &Tokens) -> Result<(), Error> {
        if TOKENS.items(&tokens.items).count() >= TOKENS.limit {
            let limit = TOKENS.limit;
            let detail =
                message!("too many tokens (limit: {limit})").with_advice("revoke one first");
            return Err(Error::new(ErrorKind::Full, detail));
        }
        Ok(())
    }
}

fn parse_role(role: &str) -> Result<Role, Error> {
    let invalid = "invalid role; expected read, operate or admin";
    Role::parse(role).ok_or_else(|| Error::refused(vec![invalid.to_owned()]))
}
