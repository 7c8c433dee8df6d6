//! Recognizes a browser that has signed in before, so that it gets its own count of failures.
//!
//! The browser keeps a cookie `ID.TAG`, which grants no access. It is signed without the password's
//! generation, so a browser is still known after the password has changed.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::Token;

use crate::access::tokens::Tokens;
use crate::access::{constant_time_eq, sign};
use crate::random::random;

const PURPOSE: &str = "device";

/// The cookie of a browser that has signed in.
#[derive(Debug)]
pub struct DeviceCookie {
    /// It differs between tokens, because people may share a browser.
    pub name: String,
    /// `ID.TAG`.
    pub value: String,
}

/// A new cookie for a browser that has signed in with `token`. `None` if the token cannot have a password.
pub fn issue(tokens: &Tokens, token: &Token) -> Option<DeviceCookie> {
    let issued = tokens.as_issued(token)?;
    let id = URL_SAFE_NO_PAD.encode(random::<12>());

    Some(DeviceCookie {
        name: cookie_name(&issued),
        value: format!("{id}.{}", sign(&issued, PURPOSE, &id)),
    })
}

/// The browser's ID, if its cookies show that it has signed in with `issued`.
pub(super) fn recognize(issued: &Token, cookies: &[(&str, &str)]) -> Option<String> {
    let expected_name = cookie_name(issued);
    let (_, value) = cookies.iter().find(|(name, _)| *name == expected_name)?;
    let (id, tag) = value.split_once('.')?;

    let expected_tag = sign(issued, PURPOSE, id);
    constant_time_eq(tag.as_bytes(), expected_tag.as_bytes()).then(|| id.to_owned())
}

fn cookie_name(issued: &Token) -> String {
    let tag = sign(issued, "device cookie", "");
    format!("roundsman_device_{}", &tag[..8])
}
