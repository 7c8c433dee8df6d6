//! Mail addresses whose domain may contain `_`.
//!
//! The host names of containers often have one, and relays accept them. lettre refuses to parse them, which would
//! silence a sink that works.

use lettre::Address;
use lettre::address::AddressError;
use lettre::message::{Mailbox, Mailboxes};

/// Parses a list such as `Ops <ops@example.org>, bob@example.org`.
pub(super) fn parse(text: &str) -> Result<Mailboxes, AddressError> {
    text.parse().or_else(|_| {
        let stand_in = absent_from(text);
        let all: Mailboxes = text.replace('_', &stand_in).parse()?;
        let restore = |mailbox| with_underscores(mailbox, &stand_in);
        Ok(all.into_iter().map(restore).collect())
    })
}

/// A word that `text` lacks, and that cannot overlap itself.
fn absent_from(text: &str) -> String {
    let mut words = (0..=text.len()).map(|number| format!("x{number}z"));
    let word = words.find(|word| !text.contains(word));
    word.expect("there are more words than bytes")
}

fn with_underscores(mailbox: Mailbox, stand_in: &str) -> Mailbox {
    let restore = |text: &str| text.replace(stand_in, "_");
    let user = restore(mailbox.email.user());
    let domain = restore(mailbox.email.domain());
    let name = mailbox.name.as_deref().map(restore);
    Mailbox::new(name, Address::new_dangerous(user, domain))
}

/// The sender and recipient with which a mail is built, because the builder parses its own headers.
pub(super) fn placeholder() -> Mailbox {
    Address::new_dangerous("nobody", "invalid").into()
}
