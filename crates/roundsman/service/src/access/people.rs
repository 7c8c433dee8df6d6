//! Which tokens belong to people, and their roles.
//!
//! A person has a token from the API, and can have an invitation and a password. A program has only its token.
//! A token belongs to a person if it was created for one, if an administrator has turned it into one, or if it
//! has a password.

pub(crate) mod names;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use config::{Role, Token};
use config_reader::message;

use super::named::{OWNER, not_found};
use super::passwords::history;
use super::tokens::{Tokens, fingerprint, stored};
use crate::error::Error;
use crate::items::records::{PEOPLE, StoredPerson, TOKENS};
use names::{comparable, invited_as, normalized};

/// What the Access page shows about a person.
#[derive(Debug)]
pub struct Person {
    /// The name under which the person is shown and signs in.
    pub name: String,
    pub has_password: bool,
}

/// The person who holds the token `name` from the API. `None` for a program's token.
pub fn of_token(items: &ApiItems, name: &str) -> Option<Person> {
    let issued = stored(items, name)?;
    let invited_as = invited_as(items, name);
    let has_password = history::current(items, &issued).is_some();
    let was_turned = PEOPLE.has(items, &fingerprint(&issued));

    let is_person = invited_as.is_some() || has_password || was_turned || name == OWNER;
    is_person.then(|| Person {
        name: invited_as.unwrap_or_else(|| name.to_owned()),
        has_password,
    })
}

/// The valid token of the person `name`, as it was created. `name` may also be that of the token.
pub(crate) fn find(tokens: &Tokens, name: &str) -> Result<Token, Error> {
    let named = |name: &str| tokens.signers().find(|it| *it.name == *name);
    let token = named(name).or_else(|| named(names::token_name_of(&tokens.items, name)?));
    let token = token.ok_or_else(|| not_found(name))?;

    let Some(issued) = tokens.as_issued(&token) else {
        let detail = message!("the token '{name}' belongs to a program")
            .with_advice("invite a person on the Access page instead");
        return Err(Error::conflict(detail));
    };
    if of_token(&tokens.items, &issued.name).is_none() {
        let detail = message!("the token '{name}' belongs to a program")
            .with_advice("turn it into a person on the Access page first");
        return Err(Error::conflict(detail));
    }
    Ok(issued)
}

/// The role that an administrator has given to the holder of `issued` since its creation.
pub(super) fn assigned_role(items: &ApiItems, issued: &Token) -> Option<Role> {
    let person = PEOPLE.get(items, &fingerprint(issued))?;
    // A role that only a newer release knows may be meant to grant less.
    Some(Role::parse(&person.role).unwrap_or(Role::Read))
}

/// Makes the holder of `issued` a person with this role.
pub(crate) async fn assign_role(
    handle: &NodeHandle,
    issued: &Token,
    role: Role,
    by: &str,
) -> Result<(), Error> {
    let role = role.name().to_owned();
    let key = fingerprint(issued);
    PEOPLE.put(handle, &key, StoredPerson { role }, by).await
}

/// The name of the person who holds `token`, or else the token's own.
pub fn name_of(handle: &NodeHandle, token: &Token) -> String {
    invited_holder(handle, token).unwrap_or_else(|| token.name.to_string())
}

/// Whether `token` was created for one person. Any other token may be shared, such as by wall displays.
pub fn is_personal(handle: &NodeHandle, token: &Token) -> bool {
    invited_holder(handle, token).is_some()
}

fn invited_holder(handle: &NodeHandle, token: &Token) -> Option<String> {
    let tokens = Tokens::of(handle);
    let issued = tokens.as_issued(token)?;
    invited_as(&tokens.items, &issued.name)
}

/// Whether the token `name` could be mistaken for another person, including the owner.
pub(crate) fn resembles_other_person(items: &ApiItems, name: &str) -> bool {
    let wanted = comparable(name);
    let resembles = |other: &str| {
        let person = of_token(items, other);
        person.is_some_and(|it| [comparable(other), comparable(&it.name)].contains(&wanted))
    };
    let mut others = TOKENS.items(items).filter(|(other, _)| ***other != *name);
    wanted == OWNER || others.any(|(other, _)| resembles(other))
}

/// The token that has a password and is meant by `name`, as it was created.
pub(super) fn with_password(tokens: &Tokens, name: &str) -> Option<Token> {
    let wanted = comparable(name);
    let is_meant = |token: &Token| {
        let person = invited_as(&tokens.items, &token.name);
        comparable(&token.name) == wanted
            || person.is_some_and(|person| comparable(&person) == wanted)
    };

    // The names of two stored tokens may differ only in case. The exact spelling then decides.
    tokens
        .issued()
        .filter(is_meant)
        .filter(|token| history::current(&tokens.items, token).is_some())
        .max_by_key(|token| *token.name == normalized(name))
}
