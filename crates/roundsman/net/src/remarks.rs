//! Context that a check collects while it runs. It is kept outside the check's future, so that it
//! also applies to a timeout.

use std::sync::Arc;

use config_reader::secret::Redactor;
use model::{CheckResult, Detail, Outcome};

/// The size limit of the error text. With a step name and a trace id, a detail stays within the
/// 1 KiB that nodes send to each other.
const ERROR_MAX: usize = 640;

/// Additions to the detail of an outcome, and values to remove from it.
#[derive(Default)]
pub struct Remarks {
    pub step: Option<Arc<str>>,
    /// The auxiliary request in progress, whose errors are not the target's own.
    pub activity: Option<&'static str>,
    /// The W3C trace id that the check sends.
    pub trace_id: Option<u128>,
    /// Secrets that were obtained during the check.
    pub secrets: Vec<Arc<str>>,
}

impl Remarks {
    /// Redacts the text of `outcome`, then adds the context of a failure to its detail.
    pub fn apply(&self, outcome: &mut Outcome, configured: Option<&Redactor>) {
        let redacted = |text: &str| {
            // Two passes could leave the rest of a secret that contains another one.
            let mut secrets = configured.cloned().unwrap_or_default();
            self.secrets.iter().for_each(|secret| secrets.add(secret));
            shortened(&secrets.redact(&shortened(text))).replace(char::is_control, " ")
        };
        outcome.cert_name = outcome.cert_name.as_deref().map(redacted).map(Arc::from);

        let error = outcome.detail.as_deref().map(redacted);
        if outcome.result == CheckResult::Passed {
            outcome.detail = error.map(Arc::from);
            return;
        }
        let step = self.step.as_ref().map(|name| format!("step '{name}'"));
        let parts = [step, self.activity.map(str::to_owned), error];
        let mut detail = Vec::from_iter(parts.into_iter().flatten()).join(": ");
        // Notifications shorten a long detail in the middle, so the id goes last. The overall
        // status of a target with several zones also takes it from there.
        if let Some(id) = self.trace_id {
            let separator = if detail.is_empty() { "" } else { "; " };
            detail = format!("{detail}{separator}{}", Detail::TraceId(id));
        }
        outcome.detail = (!detail.is_empty()).then(|| detail.into());
    }
}

fn shortened(text: &str) -> String {
    if text.len() > ERROR_MAX {
        format!("{}…", &text[..text.floor_char_boundary(ERROR_MAX)])
    } else {
        text.to_owned()
    }
}
