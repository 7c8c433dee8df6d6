//! What lets a duplicate of a form do no harm on another node or after a restart: a replicated record
//! of the submissions that took effect, and IDs that are derived from the submission.

use std::sync::Arc;

use agent::handle::{NodeHandle, Wait};
use base::Duration;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{Context, SHA256};

use crate::items::records::{FORM_AGE_MAX_MS, SUBMITTED_FORMS, SubmittedForm};
use crate::random::{random, uuid};

/// How long a response waits for its record. The write continues afterwards.
const RECORD_WAIT: Duration = Duration::from_millis(500);
/// How long a duplicate waits for another node, which may have died.
const CLAIM_WAIT: Wait = Wait {
    at_most: Duration::from_secs(5),
    poll_every: Duration::from_millis(20),
};

tokio::task_local! {
    /// The submission whose handler this task runs. It makes [`unique`] repeatable without a
    /// parameter on every edit; see "The path of an edit" in ARCHITECTURE.md.
    static CURRENT: Option<Submission>;
}

/// The hash of a submitted form. It includes the form's random ID, so it reveals nothing about the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Submission {
    /// The hash from which stored IDs are derived.
    seed: [u8; 16],
    /// Tells duplicates from other submissions. It stays in memory, so it may depend on a password.
    exact: [u8; 16],
}

/// A hash that also depends on where each part ends.
pub fn digest(parts: &[&[u8]]) -> [u8; 16] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    let hash = context.finish();
    *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

impl Submission {
    /// Identifies the form that `author` has posted to `path`.
    pub fn of(author: &str, path: &str, body: &[u8]) -> Self {
        let seed = digest(&[author.as_bytes(), path.as_bytes(), body]);
        Self { seed, exact: seed }
    }

    /// Adds a password that was left out of the body. No stored ID depends on it, because such a
    /// fast hash would make it easy to guess.
    #[must_use]
    pub fn with_password(self, password: &str) -> Self {
        let exact = digest(&[&self.exact, password.as_bytes()]);
        Self { exact, ..self }
    }

    pub fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Some(self), handler)
    }

    fn derive(self, purpose: &str) -> [u8; 16] {
        digest(&[&self.seed, purpose.as_bytes()])
    }

    fn name(self) -> String {
        URL_SAFE_NO_PAD.encode(self.derive("record"))
    }

    fn claim_name(self) -> String {
        URL_SAFE_NO_PAD.encode(self.derive("claim"))
    }

    /// Tells the other nodes that this one is handling the submission. They receive its effect long before its
    /// record, so this write must be started before the handler's.
    pub async fn claim(self, handle: &NodeHandle, by: &str) {
        let name = self.claim_name();
        let write = SUBMITTED_FORMS.put(handle, &name, SubmittedForm { next: None }, by);
        drop(tokio::time::timeout(RECORD_WAIT, write).await);
    }

    /// Ends the claim. One that remains is deleted like a record.
    pub fn release(self, handle: &Arc<NodeHandle>) {
        let handle = Arc::clone(handle);
        tokio::spawn(
            async move { drop(SUBMITTED_FORMS.delete(&handle, &self.claim_name()).await) },
        );
    }

    /// If this submission has taken effect, the path that it led to. That is empty if it led to none. Waits while
    /// the submission is claimed.
    pub async fn recorded(self, handle: &NodeHandle) -> Option<String> {
        let claim = self.claim_name();
        let record = self.name();
        let has = |name: &str| SUBMITTED_FORMS.has(&handle.items(), name);
        let is_decided = || !has(&claim) || has(&record);
        handle.wait_until(CLAIM_WAIT, is_decided).await;

        SUBMITTED_FORMS.get(&handle.items(), &record)?.next
    }

    /// Records that this submission has taken effect. A failure only weakens the protection.
    pub async fn record(self, handle: &Arc<NodeHandle>, next: &str, by: &str) {
        delete_oldest(handle);
        let handle = Arc::clone(handle);
        let by = by.to_owned();
        let record = SubmittedForm {
            next: Some(next.to_owned()),
        };
        let write = tokio::spawn(async move {
            drop(
                SUBMITTED_FORMS
                    .put(&handle, &self.name(), record, &by)
                    .await,
            );
        });
        drop(tokio::time::timeout(RECORD_WAIT, write).await);
    }
}

/// Makes room for a record. The next submission repeats the deletions that fail.
fn delete_oldest(handle: &Arc<NodeHandle>) {
    let items = handle.items_owned();
    let now = handle.clock().wall();
    let mut all = Vec::from_iter(SUBMITTED_FORMS.items(&items));
    all.sort_by_key(|(_, item)| item.at);
    let expired = all.partition_point(|(_, item)| item.at.0 < now.0 - FORM_AGE_MAX_MS);
    let excess = all.len().saturating_sub(SUBMITTED_FORMS.limit - 1);
    // A few at a time, so that they cannot fill the driver's queue.
    for (name, _) in all.into_iter().take(expired.max(excess).min(8)) {
        let handle = Arc::clone(handle);
        let name = Arc::clone(name);
        tokio::spawn(async move { drop(SUBMITTED_FORMS.delete(&handle, &name).await) });
    }
}

fn current() -> Option<Submission> {
    CURRENT.try_with(|it| *it).ok().flatten()
}

/// Unpredictable bytes. While a form is handled, each of its duplicates gets the same for one `purpose`.
pub fn unique(purpose: &str) -> [u8; 16] {
    current().map_or_else(random, |it| it.derive(purpose))
}

/// Whether a form is being handled, so that an ID from [`unique`] may be in use already.
pub(crate) fn is_active() -> bool {
    current().is_some()
}

/// Lets a task that a handler spawns belong to the same submission.
pub fn inherit<F: Future>(task: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(current(), task)
}

/// Like [`fresh_id`], but the same for the duplicates of a form.
pub(crate) fn derived_id(purpose: &str) -> Arc<str> {
    uuid(unique(purpose))
}
