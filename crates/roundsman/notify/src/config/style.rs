//! The keys `zone` and `message` of a sink, which decide how its notifications read.

use config_reader::decode::{Decoder, Fields};
use config_reader::values::zone;
use config_reader::yaml::Node;
use config_reader::{Message, message, term};
use jiff::tz::TimeZone;

use crate::message::content::{Content, Format};
use crate::message::samples;
use crate::message::style::Style;
use crate::sinks::kind::Entry;
use crate::sinks::parser::Source;

/// The values of the keys, which can be read once the kind of the sink is known.
pub(crate) struct StyleKeys<'a> {
    zone: Option<Node<'a>>,
    message: Option<Node<'a>>,
}

impl<'a> StyleKeys<'a> {
    pub(crate) fn take(fields: &mut Fields<'a>) -> Self {
        Self {
            zone: fields.take("zone"),
            message: fields.take("message"),
        }
    }

    /// Errors go to `decoder`.
    pub(crate) fn read(self, decoder: &mut Decoder<'_>, kind: &Entry, source: Source) -> Style {
        let zone = self.zone.and_then(|node| match kind.name {
            "alive" => decoder.fail(
                node.at,
                message!(
                    "{} sends no times; remove {}",
                    term::key("alive"),
                    term::key("zone")
                ),
            ),
            _ => zone(decoder, "zone", &node),
        });
        let mut style = Style::new(zone.unwrap_or(TimeZone::UTC));
        let Some(node) = self.message else {
            return style;
        };
        if kind.format.is_none() {
            let remedy = match kind.name {
                "webhook" => message!("write the template in {}", term::key("webhook.body")),
                _ => "remove it".into(),
            };
            let message = message!(
                "{} does not support {}; {}",
                term::key(kind.name),
                term::key("message"),
                remedy
            );
            decoder.error(node.at, message);
        }
        style.read_templates(decoder, node, kind.format.unwrap_or(Format::PLAIN), source);
        style
    }
}

/// The key of the template `title` or `body`, for a message.
fn template_key(key: &str) -> Message {
    term::key(&format!("message.{key}"))
}

impl Style {
    fn read_templates(
        &mut self,
        decoder: &mut Decoder<'_>,
        node: Node<'_>,
        format: Format,
        source: Source,
    ) -> Option<()> {
        let mut fields = decoder.fields(term::key("message"), node)?;
        for key in ["title", "body"] {
            let Some(node) = fields.take(key) else {
                continue;
            };
            let Some(text) = decoder.written(key, &node) else {
                continue;
            };
            if text.trim().is_empty() {
                let message = message!("{} is empty; remove it", template_key(key));
                decoder.error(node.at, message);
                continue;
            }

            *self.template_mut(key) = Some(text.to_owned());
            if source != Source::Store
                && let Some(error) = self.error_with_samples(key, format)
            {
                decoder.error(node.at, error);
                // It would hide an error in the next template.
                *self.template_mut(key) = None;
            }
        }

        fields.finish(decoder, &[]);
        Some(())
    }

    fn template_mut(&mut self, key: &str) -> &mut Option<String> {
        match key {
            "title" => &mut self.title,
            _ => &mut self.body,
        }
    }

    /// An empty result is not an error here, because the samples lack the labels of real targets.
    fn error_with_samples(&self, key: &str, format: Format) -> Option<Message> {
        let mut alone = self.clone();
        if key == "body" {
            // A title that is empty for a sample would keep the body from being rendered.
            alone.title = None;
        }
        samples::of_every_state("sink").iter().find_map(|message| {
            let (_, failure) = Content::or_default(message, &samples::origin(), &alone, format);
            let failure = failure?;
            Some(message!(
                "{}: {}",
                template_key(failure.key),
                failure.error?
            ))
        })
    }
}
