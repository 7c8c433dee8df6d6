//! `sign-in`: prints a link that signs a browser in to the web UI.

use api::{PostedLink, SignInLink};

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

pub(crate) fn sign_in(node: &Client, name: Option<String>) -> Result<(), Failure> {
    let link: SignInLink = node.post_json("/v1/sign-in-links", &PostedLink { name })?;
    out::print_line(plain(&link.url));
    // The public address may be wrong, and correcting it takes a session.
    if link.url.contains("/sign-in?") && !link.url.starts_with(node.base()) {
        out::eprint_line(format!(
            "if that address does not open, replace the part before /sign-in with {}",
            node.base()
        ));
    }
    Ok(())
}
