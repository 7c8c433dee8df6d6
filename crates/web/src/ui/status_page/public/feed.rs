//! The Atom feed (RFC 4287), with one entry per notice.

use agent::handle::NodeHandle;
use config::status_page::StatusPage;
use config_reader::text::rfc3339;
use maud::{Markup, PreEscaped, html};
use ring::digest::{SHA256, digest};

use super::notice::{self, Shown, printable};
use crate::ui::common::parts::time;

pub(super) fn render(handle: &NodeHandle, page: &StatusPage, notices: &[Shown<'_>]) -> Markup {
    let (url, title) = (handle.url_of(page), printable(&page.title));
    let updated = notices.iter().map(|it| it.notice.updated()).max();
    let identity = match &page.name {
        Some(name) => format!("{title}\n{name}"),
        None => title.clone(),
    };
    html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"utf-8\"?>\n"))
        feed xmlns="http://www.w3.org/2005/Atom" {
            id { "urn:uuid:" (feed_id(&handle.identity.label, &identity)) }
            title { (title) }
            updated { (rfc3339(updated.unwrap_or_default())) }
            author { name { (title) } }
            link rel="self" type="application/atom+xml" href={ (url) "/feed.atom" } {}
            link rel="alternate" type="text/html" href=(url) {}
            @for shown in notices {
                @let notice = shown.notice;
                entry {
                    id { "urn:uuid:" (&*notice.id) }
                    title { (printable(notice.title())) }
                    published { (rfc3339(notice.created())) }
                    updated { (rfc3339(notice.updated())) }
                    category term=(notice.latest().progress.name()) {}
                    link rel="alternate" type="text/html" href={ (url) "#notice-" (&*notice.id) } {}
                    // Readers collapse the line breaks of type="text". As a string, the HTML is
                    // escaped a second time.
                    content type="html" { (content(shown).into_string()) }
                }
            }
        }
    }
}

fn content(shown: &Shown<'_>) -> Markup {
    html! {
        @for update in shown.notice.updates().iter().rev() {
            p {
                b { (notice::label(update.progress)) } " " (time(update.at)) br;
                (notice::text(update))
            }
        }
        (notice::affected(shown))
    }
}

/// A name-based UUID (RFC 9562, version 8) from values that all nodes share. `api.url` may differ.
fn feed_id(cluster: &str, page: &str) -> String {
    let hash = digest(&SHA256, format!("{cluster}\n{page}").as_bytes());
    let hex: String = hash.as_ref().iter().map(|b| format!("{b:02x}")).collect();
    let [a, b, c, d, e] = [0..8, 8..12, 13..16, 17..20, 20..32].map(|range| &hex[range]);
    format!("{a}-{b}-8{c}-8{d}-{e}")
}
