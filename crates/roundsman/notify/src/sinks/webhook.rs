//! A generic webhook, whose body is a template.

use config_reader::decode::is_empty;
use config_reader::yaml::{Kind, Node};
use config_reader::{message, term};
use model::alerting::Answer;
use net::http_client::HttpRequest;
use serde_json::Value;

use crate::Bulletin;
use crate::message::samples::{of_every_state, origin};
use crate::message::variables::{context, context_as_json};
use crate::sinks::endpoint::{self, Endpoint};
use crate::sinks::kind::{Delivery, SinkKind};
use crate::sinks::parser::{NO_STATES, Parser, Source};
use crate::template::{Escape, Template};

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Webhook(Endpoint, Template);

impl SinkKind for Webhook {
    const NAME: &'static str = "webhook";

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        parser.sink.is_keyed = true;
        let mut has_body = false;
        let (endpoint, body) = Endpoint::parse(parser, node, None, |keys| {
            has_body = keys.fields.has("body");
            let mut headers = keys.endpoint.headers.iter();
            let header = headers.rfind(|(name, _)| name.eq_ignore_ascii_case("content-type"));
            let escape = header.and_then(|(_, value)| Escape::of(value.expose()));
            let body = keys.fields.take("body").map(|node| template(node, escape));
            Ok(body.unwrap_or_default())
        })?;

        // Render samples now, so that template errors appear before the first outage.
        let origin = origin();
        let samples = match parser.source {
            Source::Store => Vec::new(),
            _ if parser.sink.subscriptions == NO_STATES => {
                vec![Bulletin::test(origin.now).context(origin.now)]
            }
            Source::File | Source::Request => {
                let all = of_every_state(&parser.sink.name).into_iter();
                Vec::from_iter(all.map(|it| context(&it, &origin, &parser.style.zone)))
            }
        };

        for sample in samples {
            parser.decoder.value(parser.at, body.render(&sample))?;
        }
        if let Some(warning) = body.quoted_syntax() {
            parser.warn_about_template(warning);
            parser.quoted_syntax = Some(warning);
        }
        crate::sinks::lint::template(parser, &body);

        if !has_body && endpoint.url.host_str() == Some("discord.com") {
            parser.warn(message!(
                "Discord rejects the default body; replace {} with {} in",
                term::key("webhook"),
                term::key("discord")
            ));
        }
        Some(Self(endpoint, body))
    }

    fn labels(&self) -> Vec<String> {
        self.1.labels()
    }

    async fn send(&self, delivery: Delivery<'_>) -> Answer {
        let Self(endpoint, template) = self;
        let request = self.request(&delivery);

        let mut secrets = endpoint.secrets();
        template.add_secrets(&mut secrets);
        endpoint::send(delivery.client, &request, &secrets, |_| None).await
    }
}

impl Webhook {
    /// Renders the body. Its variables are several times as large, and are dropped here because the
    /// response may be slow.
    fn request(&self, delivery: &Delivery<'_>) -> HttpRequest {
        let Self(endpoint, template) = self;
        if *template == Template::Default && delivery.bulletin.is_none() {
            let body = context_as_json(delivery.message, delivery.origin, &delivery.style.zone);
            return endpoint.post("application/json", body);
        }

        let mut context = match delivery.bulletin {
            Some(bulletin) => bulletin.context(delivery.origin.now),
            None => context(delivery.message, delivery.origin, &delivery.style.zone),
        };

        match template.render(&context) {
            Ok((kind, body)) => endpoint.post(kind, body),
            Err(why) => {
                tracing::error!(
                    event = "template_failed",
                    sink = &*delivery.message.sink,
                    why,
                    "cannot render the template; sending the default body instead"
                );
                context["template_error"] = why.into();
                endpoint.json(&context)
            }
        }
    }
}

fn template(node: Node<'_>, escape: Option<Escape>) -> Template {
    match node.kind {
        Kind::Scalar { text, .. } => Template::from_text(&text).escaped(escape),
        Kind::Map(_) if escape == Some(Escape::Form) => Template::Form(json(node)),
        _ => Template::Tree(json(node)),
    }
}

fn json(node: Node<'_>) -> Value {
    if is_empty(&node) {
        return Value::Null;
    }
    match node.kind {
        // Unquoted numbers and booleans keep their type.
        Kind::Scalar { text, plain: true } => match serde_json::from_str::<Value>(&text) {
            Ok(value @ (Value::Number(_) | Value::Bool(_))) => value,
            _ => text.into_owned().into(),
        },
        Kind::Scalar { text, .. } => text.into_owned().into(),
        Kind::List(items) => items.into_iter().map(json).collect(),
        Kind::Map(pairs) => {
            let pairs = pairs
                .into_iter()
                .map(|(key, value)| (key.text.into_owned(), json(value)));
            Value::Object(pairs.collect())
        }
        Kind::Refused => Value::Null,
    }
}
