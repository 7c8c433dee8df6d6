//! Keeps the start of a body for an excerpt. The head decides that, so that a check which passes
//! copies nothing, or little if it has header rules.

use super::{Response, Stage};
use crate::http::content::Content;
use crate::http::expect::Statuses;
use crate::http::redirect::is_redirect;

/// Enough to reach the visible text of most error pages.
const START_MAX: usize = 16 << 10;
/// The limit if only a header rule can fail the check, because every passing check copies this much.
const SHORT_START_MAX: usize = 1 << 10;

/// What decides whether a check may fail with a response.
#[derive(Debug)]
pub(crate) struct Sampling {
    pub(crate) expected: Statuses,
    /// These rules are evaluated after the body has passed by.
    pub(crate) has_header_rules: bool,
}

impl Response {
    /// Allows an excerpt of this response.
    pub(crate) fn sampled(mut self, sampling: Sampling) -> Self {
        self.sampling = Some(sampling);
        self
    }

    /// The decoded start of the body, and whether there is more. `None` if no excerpt is allowed,
    /// or the body is binary.
    pub(crate) fn start(&self) -> Option<(String, bool)> {
        self.sampling.as_ref()?;
        let plain = Content::default();
        let content = self.content.as_deref().unwrap_or(&plain);
        let (text, is_cut) = content.read_start(&self.body, self.start_max())?;
        // A body without a length may be complete although its connection is still open.
        let is_whole = matches!(self.stage, Stage::Done | Stage::UntilClose)
            && self.body_bytes == self.body.len() as u64;
        Some((text, is_cut || !is_whole))
    }

    /// Whether the check has failed, and more of the body would improve the excerpt.
    pub(crate) fn lacks_start(&self) -> bool {
        // These statuses may be followed by a request with newer credentials, which needs the time.
        self.is_unexpected() && !matches!(self.status, 401 | 403) && self.body.len() < START_MAX
    }

    /// Records that the rest is read only for the excerpt. The connection is then not reused.
    pub(crate) const fn set_overdue(&mut self) {
        self.is_overdue = true;
    }

    pub(crate) const fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    pub(super) fn may_fail(&self) -> bool {
        self.is_unexpected() || self.sampling.as_ref().is_some_and(|it| it.has_header_rules)
    }

    fn is_unexpected(&self) -> bool {
        let is_followed = self.options.redirect && is_redirect(self.status);
        let sampling = self.sampling.as_ref();
        !is_followed && sampling.is_some_and(|it| !it.expected.contains(self.status))
    }

    fn start_max(&self) -> usize {
        if self.options.body.is_stored() || self.is_unexpected() {
            START_MAX
        } else {
            SHORT_START_MAX
        }
    }

    pub(super) fn keep_start(&mut self, part: &[u8]) {
        // One more byte shows `read_start` that it has cut the body.
        let room = (self.start_max() + 1).saturating_sub(self.body.len());
        self.body.extend_from_slice(&part[..part.len().min(room)]);
    }
}
