//! Fills a page's strings with numbers and names.

use config::status_page::StatusPage;
use config::status_page::strings::Text;

use crate::format::format_percent;

/// Fills the placeholder `count` of a string.
pub fn counted(page: &StatusPage, text: Text, count: impl ToString) -> String {
    page.strings.fill(text, &[("count", &count.to_string())])
}

/// "Affects a, b and 3 more".
pub fn affects(page: &StatusPage, names: &[&str], limit: usize) -> String {
    let (shown, more) = names.split_at(limit.min(names.len()));
    let mut list = shown.join(page.strings.get(Text::ListSeparator));
    if !more.is_empty() {
        let count = more.len().to_string();
        list = (page.strings).fill(Text::AndMore, &[("names", &*list), ("count", &*count)]);
    }
    page.strings.fill(Text::Affects, &[("services", &list)])
}

/// "99.95 %".
pub fn percent(page: &StatusPage, percent: f64) -> String {
    let separator = page.strings.get(Text::DecimalSeparator);
    let english = format_percent(percent);
    let number = english.trim_end_matches(" %").replace('.', separator);
    page.strings.fill(Text::Percent, &[("number", &number)])
}
