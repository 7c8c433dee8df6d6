//! Checks the links in the repository's Markdown as GitHub resolves them, and the lists of pages.
//!
//! `cargo xtask check` checks the links of the rendered book.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{assert_success, page, pages, root};

const SUMMARIES: [&str; 2] = ["docs/SUMMARY.md", "docs/rebalanser/SUMMARY.md"];

fn parse(markdown: &str) -> Parser<'_> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES)
}

/// Returns the destinations of a page's relative links and images.
fn links(markdown: &str) -> Vec<String> {
    let mut destinations = Vec::new();
    for event in parse(markdown) {
        if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event
            && !dest_url.contains([':', '@'])
        {
            destinations.push(dest_url.into_string());
        }
    }
    destinations
}

/// Returns the anchors that GitHub derives from a page's headings.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in parse(markdown) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                anchors.insert(unused_anchor(&heading, &anchors));
            }
            _ => {}
        }
    }
    anchors
}

/// A heading that is repeated gets a number.
fn unused_anchor(heading: &str, used: &BTreeSet<String>) -> String {
    let mut plain = heading.to_lowercase().replace(' ', "-");
    plain.retain(|character| character.is_alphanumeric() || "-_".contains(character));

    let mut anchor = plain.clone();
    let mut repetitions = 0;
    while used.contains(&anchor) {
        repetitions += 1;
        anchor = format!("{plain}-{repetitions}");
    }
    anchor
}

/// Whether `link`, on the page at `source`, leads to an existing file and heading.
fn resolves(source: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => source.to_owned(),
        file => source.with_file_name(file),
    };

    if anchor.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|markdown| anchors(&markdown).contains(anchor))
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let Some(git) = testkit::program("ROUNDSMAN_TEST_GIT", "git") else {
        return;
    };
    let tracked = Command::new(git)
        .args(["ls-files", "*.md"])
        .current_dir(root())
        .output()
        .expect("git starts");
    assert_success(&tracked);
    let tracked = String::from_utf8(tracked.stdout).expect("UTF-8");
    assert!(!tracked.is_empty());

    let mut broken = Vec::new();
    for path in tracked.lines() {
        for link in links(&page(path)) {
            if !resolves(&root().join(path), &link) {
                broken.push(format!("{path}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn every_page_is_in_a_summary() {
    let mut listed: BTreeSet<PathBuf> = BTreeSet::new();
    for summary in SUMMARIES {
        for link in links(&page(summary)) {
            listed.insert(Path::new(summary).with_file_name(link));
        }
    }

    for (path, _) in pages() {
        if !path.starts_with("docs/") || SUMMARIES.contains(&path.as_str()) {
            continue;
        }
        let is_listed = listed.contains(Path::new(&path));
        assert!(is_listed, "{path} is in no book; add it to a SUMMARY.md");
    }
}
