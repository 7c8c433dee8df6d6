//! What surrounds the content of every document of a page: the head, the header and the footer.

use base::Wall;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use maud::{DOCTYPE, Html, html};
use service::status_pages::topic::Topic;

use super::{link_base, markup, page_link};
use crate::markdown;
use crate::ui::common::assets;

/// The primary subtags of the languages that are written from right to left.
const RIGHT_TO_LEFT: [&str; 10] = ["ar", "ckb", "dv", "fa", "he", "ps", "sd", "ug", "ur", "yi"];

/// The document of a page and of its password form. `base` is the [`link_base`].
pub(super) fn document(page: &StatusPage, base: &str, head: &Html, body: &Html) -> Html {
    let language = page.language.split('-').next().unwrap_or_default();
    let is_reversed = RIGHT_TO_LEFT
        .iter()
        .any(|it| it.eq_ignore_ascii_case(language));
    html! {
        (DOCTYPE)
        html lang=(&*page.language) dir=[is_reversed.then_some("rtl")] {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                link rel="stylesheet" href={ (base) (assets::PUBLIC_STYLE.path()) };
                (head)
            }
            body.public { (body) }
        }
    }
}

pub(super) struct Frame<'a> {
    pub(super) page: &'a StatusPage,
    pub(super) topic: &'a Topic,
    pub(super) has_slash: bool,
    /// The hash of the page's own stylesheet.
    pub(super) style: u64,
    pub(super) now: Wall,
    /// The stylesheet of settings that have not been saved. Their files have no addresses, so they are inlined.
    pub(super) preview: Option<&'a [u8]>,
}

fn data_url(media_type: &str, bytes: &[u8]) -> String {
    format!("data:{media_type};base64,{}", BASE64_STANDARD.encode(bytes))
}

impl Frame<'_> {
    /// `subject` precedes the page's title in the document's.
    pub(super) fn around(&self, subject: Option<&str>, content: &Html) -> Html {
        let page = self.page;
        if let Some(style) = self.preview {
            let head = html! { title { "Preview – " (&*page.title) } link rel="stylesheet" href=(data_url("text/css", style)); };
            // Its links would lead to the saved page, or nowhere.
            let body = html! {
                p.draft role="status" { "Preview. Nothing has been saved." }
                main inert { (self.header("")) (content) (self.footer()) }
            };
            return document(page, "", &head, &body);
        }

        let base = link_base(self.page, self.has_slash);
        let head = html! {
            title { @if let Some(subject) = subject { (subject) " – " } (&*page.title) }
            link rel="stylesheet" href={ (base) "/style.css?v=" (self.style) };
            @match page.icon.as_ref().or(page.logo.as_ref()) {
                Some(icon) => { link rel="icon" href={ (base) "/favicon.ico?v=" (icon.hash) }; },
                None => { link rel="icon" href={ (base) (assets::ICON.path()) }; },
            }
            link rel="alternate" type="application/atom+xml" title=(&*page.title) href={ (base) "/feed.atom" };
            @if *self.topic == Topic::Overview { noscript { meta http-equiv="refresh" content="60"; } }
            script defer src={ (base) (assets::PUBLIC.path()) } {}
        };

        let strings = &page.strings;
        let body = html! {
            main data-offline=(strings.get(Text::HeadlineOffline)) data-unknown=(strings.get(Text::NoData)) {
                (self.header(&base))
                (content)
                (self.footer())
            }
        };
        document(page, &base, &head, &body)
    }

    /// The content of [`Topic::Updates`]. The script completes the address of the feed.
    pub(super) fn subscriptions(&self) -> Html {
        let strings = &self.page.strings;
        let feed = link_base(self.page, self.has_slash) + "/feed.atom";
        html! {
            section.subscribe {
                h2 { (strings.get_updates()) }
                @if let Some(url) = &self.page.subscribe_url {
                    p { a.button.primary #subscribe href=(&**url) rel="noopener" { (strings.get(Text::Subscribe)) } }
                }
                h3 { (strings.get(Text::Feed)) }
                p.quiet { (strings.get(Text::FeedHint)) }
                p.address {
                    a #feed href=(feed) { "feed.atom" }
                    button.button #copy type="button" hidden data-done=(strings.get(Text::Copied)) { (strings.get(Text::Copy)) }
                }
            }
        }
    }

    fn header(&self, base: &str) -> Html {
        let page = self.page;
        html! {
            header {
                div.brand {
                    @if let Some(logo) = &page.logo {
                        @if self.preview.is_some() { img src=(data_url(logo.media_type, &logo.bytes)) alt=""; }
                        @else { img src={ (base) "/logo?v=" (logo.hash) } alt=""; }
                    }
                    h1 class=[(page.hides_title && page.logo.is_some()).then_some("unseen")] { (&*page.title) }
                }
                p.buttons {
                    a.button #get-updates href=(Topic::Updates.link()) { (page.strings.get_updates()) }
                    @if let Some(url) = &page.support_url {
                        a.button.primary.support href=(&**url) rel="noopener" { (page.strings.get(Text::Support)) }
                    }
                }
            }
            @if *self.topic != Topic::Overview {
                a.back href=(page_link(page, self.has_slash)) { (page.strings.get(Text::CurrentStatus)) }
            } @else if let Some(text) = &page.description {
                div.description.prose dir="auto" { (markdown::html(text)) }
            }
        }
    }

    fn footer(&self) -> Html {
        let page = self.page;
        let zone = page.timezone.iana_name().unwrap_or("UTC");
        html! {
            footer {
                div.colophon {
                    a href=(Topic::History(1).link()) { (page.strings.get(Text::History)) }
                    p {
                        (markup::with_markup(page, Text::Updated, &[("time", markup::time(page, self.now))]))
                        " · " (page.strings.fill(Text::DaysZone, &[("zone", zone)]))
                    }
                }
                @if let Some(text) = &page.footer { div.prose dir="auto" { (markdown::html(text)) } }
            }
        }
    }
}
