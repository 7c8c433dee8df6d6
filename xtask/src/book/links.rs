//! Adapts links that work in the repository, so that they work in the book.
//!
//! Start reading at [`adapt`]. Paths are relative to the repository unless a name says otherwise.

use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// The only page of the book that is outside docs/.
pub(super) const CHANGELOG: &str = "CHANGELOG.md";

/// A link in Markdown, with its positions in bytes.
struct Link {
    destination: String,
    whole: Range<usize>,
    /// The text between the brackets.
    label: Range<usize>,
}

/// The path of a file below the root of the book, or `None` if it is not part of the manual.
pub(super) fn path_in_book(file: &Path) -> Option<PathBuf> {
    if file == Path::new(CHANGELOG) {
        return Some(file.to_owned());
    }

    let path = file.strip_prefix("docs").ok()?;
    if path.ends_with("README.md") {
        return Some(path.with_file_name("index.md"));
    }
    Some(path.to_owned())
}

/// Returns the Markdown of `page` with the links that it needs in the book.
pub(super) fn adapt(page: &Path, markdown: &str, source_url: Option<&str>) -> String {
    let mut adapted = markdown.to_owned();

    // Replacing from the end keeps the positions of the earlier links valid.
    for link in relative_links(markdown).into_iter().rev() {
        let label = &markdown[link.label];
        let replacement = match destination_in_book(page, &link.destination, source_url) {
            Some(destination) => format!("[{label}]({destination})"),
            None => label.to_owned(),
        };
        adapted.replace_range(link.whole, &replacement);
    }
    adapted
}

/// The links to other files of the repository.
fn relative_links(markdown: &str) -> Vec<Link> {
    let mut links = Vec::new();
    let mut open: Option<Link> = None;
    for (event, range) in Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter() {
        match event {
            Event::Start(Tag::Link { dest_url, .. }) if is_relative(&dest_url) => {
                let after_bracket = range.start + 1;
                open = Some(Link {
                    destination: dest_url.into_string(),
                    whole: range,
                    label: after_bracket..after_bracket,
                });
            }
            Event::End(TagEnd::Link) => links.extend(open.take()),
            _ => {
                if let Some(link) = &mut open {
                    link.label.end = range.end;
                }
            }
        }
    }
    links
}

fn is_relative(destination: &str) -> bool {
    !destination.starts_with('#') && !destination.contains([':', '@'])
}

/// Where a link on `page` leads in the book, or `None` if it becomes plain text.
fn destination_in_book(page: &Path, destination: &str, source_url: Option<&str>) -> Option<String> {
    let Target { file, fragment } = Target::new(page, destination);

    // The sidebar replaces this page.
    if file.ends_with("SUMMARY.md") {
        return None;
    }

    let Some(to) = path_in_book(&file) else {
        let base = source_url?.trim_end_matches('/');
        return Some(format!("{base}/{}{fragment}", file.display()));
    };
    let from = path_in_book(page)?;
    Some(format!("{}{fragment}", relative_path(&from, &to).display()))
}

/// The file and the heading that a link leads to.
struct Target {
    file: PathBuf,
    /// Begins with `#`, or is empty.
    fragment: String,
}

impl Target {
    fn new(page: &Path, destination: &str) -> Self {
        let end_of_path = destination.find('#').unwrap_or(destination.len());
        let (path, fragment) = destination.split_at(end_of_path);

        let mut file = page.to_owned();
        file.pop();
        for component in Path::new(path).components() {
            match component {
                Component::ParentDir => {
                    file.pop();
                }
                Component::CurDir => {}
                name => file.push(name),
            }
        }

        Self {
            file,
            fragment: fragment.to_owned(),
        }
    }
}

/// The shortest path that leads from the file `from` to the file `to`.
fn relative_path(from: &Path, to: &Path) -> PathBuf {
    let mut upwards = PathBuf::new();
    for folder in from.ancestors().skip(1) {
        if let Ok(downwards) = to.strip_prefix(folder) {
            return upwards.join(downwards);
        }
        upwards.push("..");
    }
    unreachable!("the last ancestor is the empty path, with which every relative path begins")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_guide(markdown: &str, source_url: Option<&str>) -> String {
        adapt(Path::new("docs/guides/alerts.md"), markdown, source_url)
    }

    #[test]
    fn links_between_pages_and_text_in_code_are_unchanged() {
        let markdown = "[a](sites.md#zones), [*b* `c`](../figures.md), [d](#e), <https://example.org>, \
                        `[f](../../Cargo.toml)`\n\n```text\n[g](../README.md)\n```\n";
        assert_eq!(in_guide(markdown, None), markdown);
    }

    #[test]
    fn a_readme_is_the_index_of_its_folder() {
        let adapted = in_guide("[a](../rebalanser/README.md#b)", None);
        assert_eq!(adapted, "[a](../rebalanser/index.md#b)");
    }

    #[test]
    fn a_link_that_leaves_the_manual_needs_the_source_url() {
        let markdown = "See [the `a` file](../../README.md#b).";
        assert_eq!(in_guide(markdown, None), "See the `a` file.");
        assert_eq!(
            in_guide(markdown, Some("https://example.org/main/")),
            "See [the `a` file](https://example.org/main/README.md#b)."
        );
    }

    #[test]
    fn the_changelog_is_a_page_of_the_book() {
        let to_changelog = in_guide("[a](../../CHANGELOG.md)", None);
        assert_eq!(to_changelog, "[a](../CHANGELOG.md)");

        let from_changelog = adapt(Path::new(CHANGELOG), "[a](docs/guides/sites.md)", None);
        assert_eq!(from_changelog, "[a](guides/sites.md)");
    }
}
