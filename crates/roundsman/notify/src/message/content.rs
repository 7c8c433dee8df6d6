//! The title and body of a message for people, escaped for a service and within its size limit.

mod custom;

use base::Wall;
use model::alerting::{Act, Item, Kind, Message};

use crate::Origin;
use crate::message::description::{Description, Scope};
use crate::message::layout::TEXT_MAX;
use crate::message::markup::Markup;
use crate::message::style::Style;
use crate::message::text::shortened;
use crate::message::variables::scoped_context;
use crate::message::wording::link;
pub(crate) use custom::Failure;

/// The longest link to a target's page, in bytes. It is Pushover's limit, and leaves space for
/// text where the link counts against the message.
const LINK_MAX: usize = 512;
/// The longest default title, in bytes. A line of a mail's header may have 998 (RFC 5322, 2.1.1).
const TITLE_MAX: usize = 900;
/// The bytes that the title and the text each keep within a service's size limit.
const TEXT_MIN: usize = 100;

/// How a service presents a message.
#[derive(Clone, Copy)]
pub(crate) struct Format {
    pub(crate) layout: Layout,
    pub(crate) scope: Scope,
    pub(crate) markup: Markup,
    /// Replaces `markup` if the sink has a template, whose author may want formatting.
    pub(crate) template_markup: Markup,
    /// The markup on both sides of the default title.
    pub(crate) emphasis: &'static str,
    /// Whether a message is within the service's size limit.
    pub(crate) fits: fn(&Content<'_>) -> bool,
}

impl Format {
    /// Plain text for a service without a limit of its own.
    pub(crate) const PLAIN: Self = Self {
        layout: Layout::Fields,
        scope: Scope::Change,
        markup: Markup::Plain,
        template_markup: Markup::Plain,
        emphasis: "",
        fits: |content| content.body.len() <= TEXT_MAX,
    };
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// The whole text. The link has a field of its own.
    Fields,
    /// The whole text and the link.
    Letter,
    /// The text without a repetition of the title. The link has a field of its own.
    Card,
    /// The text without a repetition of the title, and the link.
    Chat,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Outage,
    Warning,
    Recovery,
}

/// The parts from which each service builds its payload.
#[derive(Clone)]
pub(crate) struct Content<'m> {
    pub(crate) items: &'m [Item],
    pub(crate) now: Wall,
    /// One line in the service's markup.
    pub(crate) title: String,
    /// In the service's markup.
    pub(crate) body: String,
    pub(crate) url: String,
    pub(crate) urgency: Urgency,
    /// Whether the markup is [`Format::template_markup`].
    pub(crate) is_custom: bool,
}

impl<'m> Content<'m> {
    /// The content from the sink's templates, or the default content and the reason for it.
    pub(crate) fn or_default(
        message: &'m Message,
        origin: &Origin,
        style: &Style,
        format: Format,
    ) -> (Self, Option<Failure>) {
        match Self::compose(message, origin, style, format) {
            Ok(content) => (content, None),
            Err(failure) => {
                let default = Self::compose(message, origin, &style.without_templates(), format);
                (default.expect("only a template can fail"), Some(failure))
            }
        }
    }

    fn compose(
        message: &'m Message,
        origin: &Origin,
        style: &Style,
        format: Format,
    ) -> Result<Self, Failure> {
        let mut content = Self::empty(message, origin, style.has_templates());
        let markup = if content.is_custom {
            format.template_markup
        } else {
            format.markup
        };
        let variables = || scoped_context(message, format.scope, origin, &style.zone);

        let description = Description::new(message, format.scope, content.now);
        let escaped = content.fitted_title(&description.title(), markup, format);
        content.title = match &style.title {
            Some(source) => custom::title(source, variables(), markup)?,
            None => format!("{0}{escaped}{0}", format.emphasis),
        };

        let fits = |body: String| (format.fits)(&content.with_body(body));
        let body = match &style.body {
            Some(source) => custom::body(source, variables(), markup, &|it| fits(it.to_owned()))?,
            None => {
                let headline = description.headline();
                let shown = content.title.contains(&escaped).then_some(&*headline);
                let body = |text: &str| {
                    markup.escape("", &format.layout.arrange(text, shown, &content.url))
                };
                let fits = |text: &str| fits(body(text));
                body(&description.fitted(&style.zone, fits))
            }
        };
        Ok(Self { body, ..content })
    }

    /// Escapes the default title, and shortens it until the link and some text fit beside it.
    fn fitted_title(&self, title: &str, markup: Markup, format: Format) -> String {
        let reserved = markup.escape("", &self.url) + &"x".repeat(TEXT_MIN);
        let mut trial = self.with_body(reserved);
        let mut limit = TITLE_MAX;
        loop {
            trial.title = markup.escape("", &shortened(title, limit));
            if limit <= TEXT_MIN || (format.fits)(&trial) {
                return trial.title;
            }
            limit = limit * 3 / 4;
        }
    }

    fn empty(message: &'m Message, origin: &Origin, is_custom: bool) -> Self {
        let items = &message.items;
        let url = Some(link(items, origin)).filter(|url| url.len() <= LINK_MAX);
        Self {
            items,
            now: origin.now,
            title: String::new(),
            body: String::new(),
            url: url.unwrap_or_else(|| link(&[], origin)),
            urgency: match message.act {
                Act::Ends => Urgency::Recovery,
                _ if items.iter().any(|item| item.kind == Kind::Outage) => Urgency::Outage,
                _ => Urgency::Warning,
            },
            is_custom,
        }
    }

    fn with_body(&self, body: String) -> Self {
        Self {
            body,
            ..self.clone()
        }
    }

    /// The title and the body, for a service that has one field for both.
    pub(crate) fn joined(&self) -> String {
        format!("{}\n{}", self.title, self.body)
    }
}

impl Layout {
    /// The default body. The text about one target begins with the default title, which is `shown`
    /// above it unless a template has replaced it.
    fn arrange(self, text: &str, shown: Option<&str>, url: &str) -> String {
        let rest = shown.and_then(|title| text.strip_prefix(title));
        let rest = rest.map_or(text, |rest| {
            let rest = rest.trim_start_matches([':', ';', ',', ' ']);
            rest.trim_start_matches('\n')
        });
        match self {
            Self::Fields => text.to_owned(),
            Self::Letter => format!("{text}\n\n{url}"),
            Self::Card => rest.to_owned(),
            Self::Chat if rest.is_empty() => url.to_owned(),
            Self::Chat => format!("{rest}\n{url}"),
        }
    }
}

pub(crate) fn log_fallback(sink: &str, why: &str) {
    tracing::error!(
        event = "template_failed",
        sink,
        why,
        "cannot use the template; sending the default message instead"
    );
}
