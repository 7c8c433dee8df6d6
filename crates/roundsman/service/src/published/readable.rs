//! What a reader may learn about status pages. A page with a password does not exist for a visitor,
//! even if reads are open.

use std::borrow::Cow;
use std::sync::Arc;

use agent::handle::NodeHandle;
use config::replicated::STATUS_PAGE;
use config::status_page::{GROUP_LABEL, LABEL, StatusPage};
use health::alerting::Matcher;
use health::notice::Notice;
use health::redact::HIDDEN;
use health::{Audience, Definition, Selector};

use super::is_on;
pub use crate::items::{is_item_readable, is_readable, reads_announcements};

/// The pages that `audience` may know of, the default one first.
pub fn pages(handle: &NodeHandle, audience: Audience) -> Vec<Arc<StatusPage>> {
    let mut pages = handle.pages();
    pages.retain(|page| is_readable(page, audience));
    pages
}

/// The notices that `audience` may read, the open ones first. A visitor reads those of pages without a password.
pub fn notices<'a>(
    handle: &NodeHandle,
    all: &'a [Notice],
    audience: Audience,
) -> impl Iterator<Item = &'a Notice> + use<'a> {
    let pages = pages(handle, audience);
    let items = handle.items_owned();
    all.iter().filter(move |notice| {
        audience == Audience::Authenticated
            || pages.iter().any(|page| is_on(&items, page.id(), notice))
    })
}

/// The labels of targets that a reader sees. Two labels name the services and groups of the default page.
#[derive(Clone, Copy, Debug)]
pub struct Labels {
    shows_all: bool,
}

impl Labels {
    /// The labels that `audience` sees now.
    pub fn of(handle: &NodeHandle, audience: Audience) -> Self {
        let shows_all = is_item_readable(handle, STATUS_PAGE, "", audience);
        Self { shows_all }
    }

    /// What a reader with credentials sees.
    pub const ALL: Self = Self { shows_all: true };

    pub fn shows(self, key: &str) -> bool {
        self.shows_all || ![LABEL, GROUP_LABEL].contains(&key)
    }

    /// `matchers` without the values of the labels that the reader does not see.
    pub fn matchers(self, matchers: &[Matcher]) -> Vec<Matcher> {
        let mut shown = matchers.to_vec();
        for matcher in shown.iter_mut().filter(|it| !self.shows(&it.name)) {
            matcher.value = HIDDEN.into();
        }
        shown
    }

    /// The same for the selector of a pause.
    pub fn selector(self, selector: &Selector) -> Selector {
        let mut shown = selector.clone();
        if let Selector::Labels(labels) = &mut shown {
            for (_, value) in labels.iter_mut().filter(|(key, _)| !self.shows(key)) {
                *value = HIDDEN.into();
            }
        }
        shown
    }

    /// `target` with only the labels that the reader sees.
    pub fn apply(self, target: &Definition) -> Cow<'_, Definition> {
        let shown = target.labels.iter().filter(|(key, _)| self.shows(key));
        if shown.clone().count() == target.labels.len() {
            return Cow::Borrowed(target);
        }
        Cow::Owned(Definition {
            labels: shown.cloned().collect(),
            ..target.clone()
        })
    }
}
