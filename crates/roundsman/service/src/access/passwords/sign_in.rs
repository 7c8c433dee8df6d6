//! Checks a name and a password.
//!
//! An unknown name, a name without a password and a wrong password take the same path, so that neither the
//! response nor its duration reveals who has an account.

use std::net::IpAddr;

use agent::handle::NodeHandle;
use config::Token;
use config_reader::message;

use super::attempts::{QueueFull, Source};
use super::hasher::{Password, Queue};
use super::{Limits, devices, history};
use crate::access::people;
use crate::access::tokens::{Tokens, in_effect};
use crate::error::Error;

/// The browser that tries to sign in.
#[derive(Debug)]
pub struct Client<'a> {
    /// Its own address, rather than that of a proxy.
    pub address: IpAddr,
    pub cookies: Vec<(&'a str, &'a str)>,
}

#[derive(Debug)]
pub enum Refusal {
    Wrong,
    /// Too many attempts are waiting for their turn. The password was not checked.
    TooManyAttempts,
    /// The node cannot check a password at the moment.
    Unavailable(Error),
}

/// Returns the token of the person with this name and password.
pub async fn check(
    handle: &NodeHandle,
    limits: &Limits,
    client: &Client<'_>,
    name: &str,
    password: &str,
) -> Result<Token, Refusal> {
    // The password may have been changed while this node was down.
    if handle.is_catching_up() {
        let detail = message!("the node is catching up with its peers")
            .with_advice("try again in a few seconds");
        return Err(Refusal::Unavailable(Error::unavailable(detail)));
    }

    let source = source_of(handle, client, name);
    let turn = limits.attempts.wait_for_turn(&source).await;
    turn.map_err(|QueueFull| Refusal::TooManyAttempts)?;

    // This comes after the wait, during which the password may have changed.
    let tokens = Tokens::of(handle);
    let issued = people::with_password(&tokens, name);
    let stored = issued
        .as_ref()
        .and_then(|token| history::current(&tokens.items, token));
    let hash = stored.map(|stored| stored.hash);
    let password = Password::new(password);
    let verify = move || password.matches(hash.as_deref());

    let checked = limits.hasher.run(queue_of(&source), verify).await;
    let is_wrong = matches!(checked, Ok(false));
    if !is_wrong {
        limits.attempts.forgive(&source);
    }

    let is_right = checked.map_err(Refusal::Unavailable)?;
    let issued = issued.filter(|_| is_right).ok_or(Refusal::Wrong)?;
    Ok(in_effect(&tokens.items, issued))
}

fn source_of(handle: &NodeHandle, client: &Client<'_>, name: &str) -> Source {
    let issued = people::with_password(&Tokens::of(handle), name);
    match issued.and_then(|token| devices::recognize(&token, &client.cookies)) {
        Some(id) => Source::Device(id),
        None => Source::of_address(client.address),
    }
}

const fn queue_of(source: &Source) -> Queue {
    match source {
        Source::Device(_) | Source::Sessions(_) => Queue::Known,
        Source::Network(_) => Queue::Strangers,
    }
}
