//! `sign-in`: prints a link that signs a browser in to the web UI.

use api::{PostedLink, SignInLink};

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

pub(crate) fn sign_in(node: &Client, name: Option<String>) -> Result<(), Failure> {
    let link: SignInLink = node.post_json("/v1/sign-in-links", &PostedLink { name })?;
    out::print_line(plain(&link.url));
    Ok(())
}
