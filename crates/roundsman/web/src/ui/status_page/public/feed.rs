//! The Atom feed (RFC 4287), with one entry per notice and per period of maintenance.

use agent::handle::NodeHandle;
use base::Wall;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::bulletins::AHEAD_MS;
use maud::{Html, html};
use net::text::rfc3339;
use ring::digest::{SHA256, digest};
use service::published::notices::Shown;
use service::status_pages::news::{self, Announcement};
use service::status_pages::notice::{self, printable};
use service::status_pages::words;

use super::markup;

pub(super) fn render(
    handle: &NodeHandle,
    page: &StatusPage,
    notices: &[Shown<'_>],
    announcements: &[Announcement],
) -> Html {
    // Readers resolve a relative link against the address from which they have fetched the feed.
    let absolute = handle.public_url(page);
    let url = absolute.as_deref().unwrap_or("./");
    let own = absolute
        .as_ref()
        .map_or("feed.atom".to_owned(), |url| format!("{url}/feed.atom"));
    let title = printable(&page.title);

    let announcements = announcements.iter().filter(|it| !it.paragraphs.is_empty());
    let updated = notices.iter().map(|it| it.notice.updated());
    let updated = updated.chain(announcements.clone().map(announced_at)).max();
    let identity = match &page.name {
        Some(name) => format!("{title}\n{name}"),
        None => title.clone(),
    };

    html! {
        (Html::from_already_escaped_const("<?xml version=\"1.0\" encoding=\"utf-8\"?>\n"))
        feed xmlns="http://www.w3.org/2005/Atom" {
            id { "urn:uuid:" (feed_id(&handle.identity().label, &identity)) }
            title { (title) }
            updated { (rfc3339(updated.unwrap_or_default())) }
            author { name { (title) } }
            link rel="self" type="application/atom+xml" href=(own) {}
            link rel="alternate" type="text/html" href=(url) {}
            @for shown in notices {
                @let notice = shown.notice;
                entry {
                    id { "urn:uuid:" (&*notice.id) }
                    title { (printable(notice.title())) }
                    published { (rfc3339(notice.created())) }
                    updated { (rfc3339(notice.updated())) }
                    category term=(notice.latest().progress.name()) {}
                    link rel="alternate" type="text/html" href={ (url) (notice::link(notice)) "#notice-" (&*notice.id) } {}
                    // Readers collapse the line breaks of type="text". As a string, the HTML is
                    // escaped a second time.
                    content type="html" { (content(page, shown).into_string()) }
                }
            }
            @for it in announcements {
                @let (from, until) = it.planned.span;
                @let key = format!("{}\n{}\n{}", page.id(), from.0, until.0);
                @let period = printable(&news::period(page, it.planned.span));
                @let paragraphs = html! { p { (period) } @for text in &it.paragraphs { p { (text) } } };
                entry {
                    id { "urn:uuid:" (feed_id(&handle.identity().label, &key)) }
                    title {
                        (printable(page.strings.get(Text::MaintenanceScheduled))) ": "
                        (period)
                    }
                    updated { (rfc3339(announced_at(it))) }
                    category term="maintenance" {}
                    link rel="alternate" type="text/html" href=(url) {}
                    content type="html" { (paragraphs.into_string()) }
                }
            }
        }
    }
}

/// A time that is the same on all nodes, and not in the future.
fn announced_at(announcement: &Announcement) -> Wall {
    let earliest = Wall(announcement.planned.span.0.0 - AHEAD_MS);
    earliest.max(announcement.planned.written.unwrap_or_default())
}

fn content(page: &StatusPage, shown: &Shown<'_>) -> Html {
    let times = notice::Times::of(shown.notice).lines(page);
    let content = html! {
        @for line in &times { p { (line) } }
        @for update in shown.notice.updates().iter().rev() {
            p { b { (page.strings.get(notice::word(update.progress))) } " " (markup::time(page, update.at)) }
            (markup::text(update))
        }
        @if !shown.services.is_empty() {
            p { (words::affects(page, &shown.services, usize::MAX)) }
        }
    };
    Html::from_already_escaped(printable(&content.into_string()))
}

/// A name-based UUID (RFC 9562, version 8) from values that all nodes share. `api.url` may differ.
fn feed_id(cluster: &str, page: &str) -> String {
    let hash = digest(&SHA256, format!("{cluster}\n{page}").as_bytes());
    let hex: String = hash.as_ref().iter().map(|b| format!("{b:02x}")).collect();
    let [a, b, c, d, e] = [0..8, 8..12, 13..16, 17..20, 20..32].map(|range| &hex[range]);
    format!("{a}-{b}-8{c}-8{d}-{e}")
}
