//! The ID of a session, which also records how and when the session began.
//!
//! Its form is `[m[i]]RANDOM_BEGAN[_ISSUED_LINK][s]`, with times in milliseconds since 1970. It is part of what the
//! cookie's tag signs.

use base::Wall;
use service::random::fresh_id;

const DAY_MS: i64 = 24 * 3_600_000;
/// The longest time that a session lasts without use.
pub(super) const MONTH_MS: i64 = 30 * DAY_MS;
/// How long a session that has begun with a link may set a password without the old one.
const FRESH_MS: i64 = 15 * 60_000;
/// The start of the ID of a session that lasts a month. Other IDs start with a hex digit.
const MONTH: &str = "m";
/// The start of the ID of a session that began with [`Proof::Indirect`].
const INDIRECT: &str = "mi";
/// The end of the ID of a session that began over HTTPS. The request that renews it may not show its scheme.
const HTTPS: &str = "s";

/// What a user has presented to sign in.
#[derive(Clone, Debug)]
pub(crate) enum Proof {
    /// The token itself. The session lasts a day without use, because the user can sign in again with it.
    Token,
    /// A sign-in key, or the word of the provider.
    Person,
    /// A password, or a link from another browser. A session that had ended may have made either on a cut-off node.
    Indirect,
    /// A link that allows a new password.
    Link { id: String, issued: Wall },
}

#[derive(Clone, Debug)]
pub(super) struct Id(pub(super) String);

impl Id {
    pub(super) fn new(proof: Proof, is_https: bool, now: Wall) -> Self {
        let unique = format!("{}_{}", fresh_id(), now.0);
        let scheme = if is_https { HTTPS } else { "" };
        Self(match proof {
            Proof::Token => format!("{unique}{scheme}"),
            Proof::Person => format!("{MONTH}{unique}{scheme}"),
            Proof::Indirect => format!("{INDIRECT}{unique}{scheme}"),
            Proof::Link { id, issued } => format!("{MONTH}{unique}_{}_{id}{scheme}", issued.0),
        })
    }

    /// How long the session lasts without use, in milliseconds.
    pub(super) fn lifetime_ms(&self) -> i64 {
        if self.0.starts_with(MONTH) {
            MONTH_MS
        } else {
            DAY_MS
        }
    }

    pub(super) fn is_indirect(&self) -> bool {
        self.0.starts_with(INDIRECT)
    }

    pub(super) fn is_https(&self) -> bool {
        self.0.ends_with(HTTPS)
    }

    /// When the session began. One whose ID lacks the time counts as older than all others.
    pub(super) fn began(&self) -> Wall {
        self.time(1).unwrap_or(Wall(0))
    }

    /// If the session has just begun with a link that allows a new password, when that was issued.
    pub(super) fn fresh_link(&self, now: Wall) -> Option<Wall> {
        let is_fresh = (now.0 - self.began().0).abs() <= FRESH_MS;
        self.time(2).filter(|_| is_fresh)
    }

    /// The ID of the link with which the session began, if that allows a new password.
    pub(super) fn link(&self) -> Option<&str> {
        self.part(3)
    }

    fn time(&self, position: usize) -> Option<Wall> {
        self.part(position)?.parse().ok().map(Wall)
    }

    fn part(&self, position: usize) -> Option<&str> {
        self.0.trim_end_matches(HTTPS).split('_').nth(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_link_allows_a_new_password_and_only_for_a_quarter_of_an_hour() {
        let (issued, began) = (Wall(1_000), Wall(5_000));
        let id = "0a".to_owned();
        let by_link = Id::new(Proof::Link { id, issued }, true, began);
        assert_eq!(by_link.fresh_link(Wall(5_000 + FRESH_MS)), Some(issued));
        assert_eq!(by_link.fresh_link(Wall(5_001 + FRESH_MS)), None);

        for proof in [Proof::Token, Proof::Person, Proof::Indirect] {
            assert_eq!(Id::new(proof, true, began).fresh_link(began), None);
        }
    }
}
