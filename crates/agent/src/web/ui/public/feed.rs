//! The Atom feed (RFC 4287), with one entry per notice.

use config::status_page::StatusPage;
use config_reader::text::rfc3339;
use health::notice::Notice;
use maud::{Markup, PreEscaped, html};
use ring::digest::{SHA256, digest};

use super::FEED;
use super::notice::{self, printable};
use crate::handle::NodeHandle;

pub(super) fn render(handle: &NodeHandle, page: &StatusPage, all: &[Notice]) -> Markup {
    let (base, title) = (handle.public_page(), printable(&page.title));
    let notices = notice::published(all);
    let updated = notices.iter().map(Notice::updated).max();
    html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"utf-8\"?>\n"))
        feed xmlns="http://www.w3.org/2005/Atom" {
            id { "urn:uuid:" (feed_id(&handle.identity.label, &title)) }
            title { (title) }
            updated { (rfc3339(updated.unwrap_or_default())) }
            author { name { (title) } }
            link rel="self" type="application/atom+xml" href={ (&*base) (FEED) } {}
            link rel="alternate" type="text/html" href={ (&*base) "/status" } {}
            @for notice in notices {
                entry {
                    id { "urn:uuid:" (&*notice.id) }
                    title { (printable(notice.title())) }
                    published { (rfc3339(notice.created())) }
                    updated { (rfc3339(notice.updated())) }
                    category term=(notice.latest().progress.name()) {}
                    link rel="alternate" type="text/html" href={ (&*base) "/status#notice-" (&*notice.id) } {}
                    // Readers collapse the line breaks of type="text". As a string, the HTML is
                    // escaped a second time.
                    content type="html" { (content(notice).into_string()) }
                }
            }
        }
    }
}

fn content(notice: &Notice) -> Markup {
    html! {
        @for update in notice.updates().iter().rev() {
            p {
                b { (notice::label(update.progress)) } " " (notice::time(update.at)) br;
                (notice::text(update))
            }
        }
        (notice::affected(notice))
    }
}

/// A name-based UUID (RFC 9562, version 8) from values that all nodes share. `api.url` may differ.
fn feed_id(cluster: &str, title: &str) -> String {
    let hash = digest(&SHA256, format!("{cluster}\n{title}").as_bytes());
    let hex: String = hash.as_ref().iter().map(|b| format!("{b:02x}")).collect();
    let [a, b, c, d, e] = [0..8, 8..12, 13..16, 17..20, 20..32].map(|range| &hex[range]);
    format!("{a}-{b}-8{c}-8{d}-{e}")
}
