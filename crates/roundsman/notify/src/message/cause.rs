//! The template variable `cause`. It is a guess, so no default text uses it.

use std::collections::BTreeMap;

use model::Reason;
use model::alerting::Item;

/// Describes a property that at least 90% of the targets share, which suggests a common cause.
pub(crate) fn cause(items: &[Item]) -> Option<String> {
    if items.len() < 3 {
        return None;
    }

    let mut shared: BTreeMap<(u8, String), usize> = BTreeMap::new();
    for item in items {
        let subject = &item.subject;
        let mut add = |rank, property: String| *shared.entry((rank, property)).or_default() += 1;
        if subject.is_unchecked && item.ended.is_none() {
            add(0, format!("cannot be checked: {}", subject.reason));
        }
        for parent in subject.dependencies() {
            add(0, format!("depend on {parent}"));
        }
        if let Some(host) = subject.host() {
            add(1, format!("are on {host}"));
        }
        for (key, value) in &subject.labels {
            add(2, format!("have {key}={value}"));
        }
        if let Some(group) = &subject.group {
            add(3, format!("are in group {group}"));
        }
        if !subject.reason.is_empty() && item.ended.is_none() {
            // The cause of a denial is the config, not the host.
            let is_denied = subject.fails_with(Reason::Denied);
            add(
                if is_denied { 0 } else { 4 },
                format!("fail with: {}", subject.reason),
            );
        }
    }

    let nearly_all = items.len() - items.len() / 10;
    let common = shared.into_iter().filter(|(_, count)| *count >= nearly_all);
    let ((_, property), count) = common.min_by_key(|((rank, _), _)| *rank)?;

    let quantity = if count == items.len() {
        "All".to_owned()
    } else {
        format!("{count} of {}", items.len())
    };
    Some(format!("{quantity} {property}."))
}
