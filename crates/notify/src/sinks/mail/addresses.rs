//! Mail addresses whose domain may contain `_`.
//!
//! The host names of containers often have one, and relays accept them. lettre refuses to parse them, which would
//! silence a sink that works.

use lettre::Address;
use lettre::address::AddressError;
use lettre::message::{Mailbox, Mailboxes};

/// Stands in for `_` while lettre parses an address.
const UNDERSCORE: &str = "x5fx";

/// Parses a list such as `Ops <ops@example.org>, bob@example.org`.
pub(super) fn parse(text: &str) -> Result<Mailboxes, AddressError> {
    text.parse().or_else(|_| {
        let all: Mailboxes = text.replace('_', UNDERSCORE).parse()?;
        Ok(all.into_iter().map(with_underscores).collect())
    })
}

fn with_underscores(mailbox: Mailbox) -> Mailbox {
    let restore = |text: &str| text.replace(UNDERSCORE, "_");
    let user = restore(mailbox.email.user());
    let domain = restore(mailbox.email.domain());
    let name = mailbox.name.as_deref().map(restore);
    Mailbox::new(name, Address::new_dangerous(user, domain))
}

/// The sender and recipient with which a mail is built, because the builder parses its own headers.
pub(super) fn placeholder() -> Mailbox {
    Address::new_dangerous("nobody", "invalid").into()
}
