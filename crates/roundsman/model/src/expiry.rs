//! The certificates and domain registrations whose expiry causes a warning.

use base::{Duration, Wall};

use crate::alerting::Kind;

/// Something that expires unless it is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asset {
    Certificate,
    Domain,
}

impl Asset {
    /// The kind of incident that its expiry causes.
    #[must_use]
    pub const fn kind(self) -> Kind {
        match self {
            Self::Certificate => Kind::Certificate,
            Self::Domain => Kind::Domain,
        }
    }

    /// Its name in a sentence.
    #[must_use]
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Domain => "domain registration",
        }
    }

    /// How long before the expiry the warning begins, unless the target specifies a period.
    #[must_use]
    pub fn default_warning_period(self, cert_lifetime: Option<Duration>) -> Duration {
        match self {
            Self::Certificate => {
                // ACME clients usually renew when a third of the lifetime is left, so a quarter is overdue.
                let quarter = cert_lifetime.unwrap_or(Duration::MAX) / 4;
                quarter.min(Duration::from_hours(21 * 24))
            }
            Self::Domain => Duration::from_hours(30 * 24),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub of: Asset,
    pub at: Wall,
}

impl Expiry {
    #[must_use]
    pub const fn certificate(at: Wall) -> Self {
        let of = Asset::Certificate;
        Self { of, at }
    }

    #[must_use]
    pub const fn domain(at: Wall) -> Self {
        let of = Asset::Domain;
        Self { of, at }
    }

    /// The time, if this is the expiry of `asset`.
    #[must_use]
    pub fn time_of(self, asset: Asset) -> Option<Wall> {
        (self.of == asset).then_some(self.at)
    }
}
