//! The operations on tokens and sign-in links.

use serde_json::json;

use crate::openapi::Operation;
use crate::{CreatedToken, PostedLink, PostedToken, PutPerson, SignInLink, Tokens};

const NO_TOKEN: &str = "There is no such token.";
const PROGRAM: &str = "The token belongs to a program.";

pub fn list_tokens() -> Operation {
    Operation::read("listTokens", "List the tokens")
        .json::<Tokens>(200, "The tokens, without their values.")
}

pub fn post_token() -> Operation {
    Operation::write("postToken", "Create a named token")
        .body::<PostedToken>()
        .json::<CreatedToken>(201, "The token was created, and is valid on all nodes.")
        .error(409, "The name is taken.")
        .error(422, "The name or the role is invalid.")
        .error(507, "There are too many tokens.")
}

pub fn delete_token() -> Operation {
    Operation::write("deleteToken", "Revoke a token")
        .named("The token's name, percent-encoded.", NO_TOKEN)
        .empty(204, "The token, its sessions and its links are invalid.")
        .error(409, "The token was not created through the API.")
}

pub fn put_person() -> Operation {
    Operation::write(
        "putPerson",
        "Change the role of a person, or turn a token into a person",
    )
    .named("The token's name, percent-encoded.", NO_TOKEN)
    .body::<PutPerson>()
    .empty(204, "The token belongs to a person with this role.")
    .error(409, "The token was not created through the API, is 'owner' or has another person's name, or a node runs an older release.")
    .error(422, "The role is invalid.")
}

pub fn delete_invitation() -> Operation {
    Operation::write("deleteInvitation", "Cancel the invitation of a person")
        .named("The token's name, percent-encoded.", NO_TOKEN)
        .empty(204, "The person has no invitation.")
        .error(409, PROGRAM)
}

pub fn post_sign_in_link() -> Operation {
    Operation::write("postSignInLink", "Create a single-use link to the web UI")
        .description(
            "Always requires a token. The link signs in with that token, and expires after an hour. \
             With 'name', it is an invitation for that person, which replaces the earlier one and expires after 7 days.",
        )
        .body::<PostedLink>()
        .body_as::<PostedLink>("application/json", json!({ "required": false }))
        .json::<SignInLink>(201, "The link.")
        .error(403, "An invitation requires the role admin.")
        .error(404, NO_TOKEN)
        .error(409, PROGRAM)
}
