//! The warning about jobs without a token, which `validate`, the log and the API share.

use super::abbreviate;
use crate::Config;

/// The warning about these jobs, which have no token. It applies while reads require credentials.
#[must_use]
pub fn missing_tokens_warning(jobs: &[&str]) -> Option<String> {
    (!jobs.is_empty()).then(|| {
        format!(
            "heartbeats without credentials are refused for these jobs, which have no token: {}; give each \
             target a 'push.token', and add '/token=TOKEN' to its job's URL",
            abbreviate(jobs)
        )
    })
}

impl Config {
    /// The line of `validate` about jobs without a token, unless the file or the default opens reads.
    #[must_use]
    pub fn missing_tokens_note(&self, opens_reads_by_default: bool) -> Option<String> {
        let api = &self.api;
        if api.is_read_open || (opens_reads_by_default && api.readers.is_none()) {
            return None;
        }

        let jobs = self
            .targets
            .iter()
            .filter(|it| it.probe.is_push_without_token());
        let warning = missing_tokens_warning(&Vec::from_iter(jobs.map(|it| it.title())))?;
        Some(format!("warning: {warning}"))
    }
}
