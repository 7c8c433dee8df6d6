//! Shows sample notifications as a service would receive them, without sending anything.

use config_reader::decode::Decoder;
use config_reader::error::ConfigError;
use config_reader::yaml::Node;
use config_reader::{message, term};

use crate::Origin;
use crate::config::style::StyleKeys;
use crate::message::content::Content;
use crate::message::samples::outage_and_recovery;
use crate::sinks::KINDS;
use crate::sinks::parser::Source;

/// A sample notification, in the markup of a service.
#[derive(Clone, Debug)]
pub struct Preview {
    /// The title, or the subject of a mail.
    pub title: String,
    pub body: String,
    /// Why this is the default message although the sink has a template.
    pub fallback: Option<String>,
}

pub fn has_message(kind: &str) -> bool {
    let mut kinds = KINDS.iter();
    kinds.any(|it| it.name == kind && it.format.is_some())
}

/// An outage and its recovery for the sink `name`. Of its `settings`, only `zone` and `message` are
/// read. This may take long, because it renders templates.
pub fn preview(
    kind: &str,
    name: &str,
    settings: Node<'_>,
    origin: &Origin,
) -> Result<[Preview; 2], Vec<ConfigError>> {
    let mut decoder = Decoder::without_files(&|_| None);
    let previews = read(&mut decoder, (kind, name), settings, origin);
    match previews {
        Some(previews) if decoder.errors.count() == 0 => Ok(previews),
        _ => Err(decoder.errors.into_sorted("body")),
    }
}

fn read(
    decoder: &mut Decoder<'_>,
    (kind, name): (&str, &str),
    settings: Node<'_>,
    origin: &Origin,
) -> Option<[Preview; 2]> {
    let entry = KINDS.iter().find(|it| it.name == kind);
    let Some((entry, format)) = entry.and_then(|it| Some((it, it.format?))) else {
        return decoder.fail(settings.at, message!("{} has no preview", term::key(kind)));
    };

    let mut fields = decoder.fields(message!("a {}", term::sink()), settings)?;
    let style = StyleKeys::take(&mut fields).read(decoder, entry, Source::Request);

    Some(outage_and_recovery(name, origin.now).map(|(message, now)| {
        let origin = Origin {
            now,
            ..origin.clone()
        };
        let (content, failure) = Content::or_default(&message, &origin, &style, format);
        Preview {
            title: content.title,
            body: content.body,
            fallback: failure.map(|it| it.to_string()),
        }
    }))
}
