//! The routes of tokens, sign-in links and access settings.

pub(crate) mod links;
pub(crate) mod settings;
pub(crate) mod tokens;
