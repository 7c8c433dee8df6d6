//! Summarizes several outages in one line per reason.

use std::collections::{BTreeMap, BTreeSet};

use model::alerting::Item;

use super::{links, output};
use crate::message::common_cause::common;
use crate::message::text::shortened;
use crate::message::wording::{by_zone, first_detail, names, predicate};

/// Up to this many targets with one reason each show their own detail.
pub(super) const FEW: usize = 3;

/// Groups alerts by reason. The rarest comes first, because it is often the cause of the others.
pub(crate) fn by_reason<'a>(items: &[&'a Item]) -> Vec<Vec<&'a Item>> {
    let mut groups: BTreeMap<_, Vec<&Item>> = BTreeMap::new();
    for item in items {
        groups
            .entry((reason(item), predicate(item)))
            .or_default()
            .push(item);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| (group.len(), group[0].since));
    groups
}

fn reason(item: &Item) -> String {
    let subject = &item.subject;
    if item.ended.is_some() {
        String::new()
    } else if let Some(zones) = by_zone(item) {
        zones
    } else if subject.is_unchecked {
        format!("cannot be checked, {}", subject.reason)
    } else if subject.reason.is_empty() {
        subject.state.name().to_owned()
    } else {
        subject.reason.to_string()
    }
}

/// The detail, unless [`reason`] has it already.
fn detail(item: &Item) -> Option<&str> {
    first_detail(&item.subject).filter(|_| by_zone(item).is_none())
}

/// The line about the targets with one reason, followed by what helps to repair them.
pub(super) fn describe(items: &[&Item], width: usize) -> Vec<String> {
    let first = items[0];
    let is_few = items.len() <= FEW;
    let common_detail = common(items, detail);

    let mut line = shortened(&reason(first), width);
    if let Some(detail) = common_detail {
        line.push_str(&format!(" ({})", shortened(detail, width)));
    }
    if !is_few {
        line.push_str(&format!(", {} affected", items.len()));
    }
    let mut lines = vec![format!("{line}: {}", names(items, width * 3 / 2))];

    if let Some(address) = common(items, |it| Some(&*it.subject.address))
        && !address.is_empty()
        && common_detail != Some(address)
    {
        lines.push(format!("  address: {}", shortened(address, width)));
    }
    lines.extend(link_lines(items, width));

    if common(items, |it| Some(&it.subject.detail)).is_some() {
        lines.extend(output(first, width));
        return lines;
    }
    let examples = if is_few { items } else { &items[..1] };
    for item in examples {
        if let Some(detail) = detail(item) {
            lines.push(format!(
                "  {}: {}",
                item.subject.title(),
                shortened(detail, width)
            ));
            lines.extend(output(item, width));
        }
    }
    lines
}

/// The first few links in the targets' labels, runbooks first.
fn link_lines(items: &[&Item], width: usize) -> Vec<String> {
    let all: BTreeSet<_> = items.iter().flat_map(|item| links(&item.subject)).collect();
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|(key, _)| !key.starts_with("runbook"));
    all.into_iter()
        .map(|(key, url)| format!("  {key}: {url}"))
        .filter(|line| line.len() <= 2 * width)
        .take(FEW)
        .collect()
}
