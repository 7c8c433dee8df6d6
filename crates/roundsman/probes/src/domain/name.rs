//! Finds the registered domain of a host name.
//!
//! The Public Suffix List decides it. Trying ever shorter names until the registry knows one would
//! judge an unregistered `example.co.uk` by the object for `co.uk`. The private section counts too,
//! because the names below `uk.com` or `co.ua` are sold by registries of their own.

use url::Host;

/// A domain or a host name, in lower-case A-labels, that is longer than its public suffix.
pub(super) struct Name {
    ascii: Box<str>,
    /// The length in bytes of the public suffix.
    suffix: usize,
    /// Whether the suffix is from the list's private section.
    is_private: bool,
    /// Whether the list has the top-level domain.
    is_public: bool,
}

impl Name {
    /// The error does not quote `text`, which may come from a variable.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let invalid = "expected a domain name such as example.org, without a scheme, port or path";
        let ascii = to_ascii(text).ok_or(invalid)?;
        let listed = psl::suffix(ascii.as_bytes()).ok_or(invalid)?;
        let mut suffix = listed.as_bytes().len();
        let is_public = listed.is_known();
        let mut is_private = listed.typ() == Some(psl::Type::Private);

        if is_private && suffix == ascii.len() {
            // A private suffix, such as `uk.com`, has an owner who may check it.
            let parent = ascii.split_once('.').ok_or(invalid)?.1;
            let is_icann = |it: psl::Suffix<'_>| {
                it.typ() == Some(psl::Type::Icann) && it.as_bytes() == parent.as_bytes()
            };
            suffix = parent.len();
            is_private = !psl::suffix(parent.as_bytes()).is_some_and(is_icann);
        }

        if suffix == ascii.len() {
            let error =
                "the name is a public suffix such as 'org' or 'co.uk'; use a domain below it";
            return Err(error.to_owned());
        }

        Ok(Self {
            ascii: ascii.into(),
            suffix,
            is_private,
            is_public,
        })
    }

    /// The zones above the name, longest first. The last one is the root, which is empty.
    pub(super) fn zones(&self) -> impl Iterator<Item = &str> {
        let dots = self.ascii.match_indices('.');
        dots.map(|(at, _)| &self.ascii[at + 1..]).chain([""])
    }

    /// The privately run suffix between the name and the registry of `zone`, if there is one.
    pub(super) fn private_suffix(&self, zone: &str) -> Option<&str> {
        let suffix = &self.ascii[self.ascii.len() - self.suffix..];
        (self.is_private && suffix.len() > zone.len()).then_some(suffix)
    }

    /// The name directly below the public suffix, or below the registry's `zone` if that is longer.
    pub(super) fn registered(&self, zone: &str) -> &str {
        let labels = &self.ascii[..self.ascii.len() - self.suffix.max(zone.len()) - 1];
        &self.ascii[labels.rfind('.').map_or(0, |dot| dot + 1)..]
    }
}

/// The registered domain of `host`. Returns `None` for an IP address, and for a name whose
/// top-level domain is not public.
#[must_use]
pub fn public_domain(host: &str) -> Option<String> {
    let name = Name::parse(host).ok().filter(|it| it.is_public)?;
    Some(name.registered("").to_owned())
}

/// A valid name in lower-case A-labels, without a final dot.
pub(super) fn to_ascii(text: &str) -> Option<String> {
    let Ok(Host::Domain(ascii)) = Host::parse(text.strip_suffix('.').unwrap_or(text)) else {
        return None;
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |it: &str| (1..=63).contains(&it.len()) && it.bytes().all(is_allowed);
    (ascii.len() <= 253 && ascii.split('.').all(is_label)).then_some(ascii)
}
