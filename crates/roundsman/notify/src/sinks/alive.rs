//! A dead man's switch. It is pinged while alerting works, and receives no notifications.

use base::Duration;
use config_reader::decode::Decoder;
use config_reader::yaml::Node;
use hyper::Method;
use model::alerting::Answer;

use crate::sinks::endpoint::{self, BAD_SINK, Endpoint, Response, THROTTLED};
use crate::sinks::kind::{Delivery, SinkKind};
use crate::sinks::parser::{NO_STATES, Parser};

const METHODS: [(&str, &Method); 2] = [("GET", &Method::GET), ("POST", &Method::POST)];
const DEFAULT_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Alive(Endpoint, Method);

impl SinkKind for Alive {
    const NAME: &'static str = "alive";

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        let (endpoint, (every, method)) = Endpoint::parse(parser, node, None, |keys| {
            let decoder = &mut *keys.decoder;
            let fields = &mut *keys.fields;
            let every = fields.read(decoder, "every", Decoder::duration);
            let method = fields.read(decoder, "method", |d, k, n| d.choice(k, n, &METHODS));
            Ok((every.unwrap_or(DEFAULT_INTERVAL), method))
        })?;
        parser.every = Some(every.max(Duration::from_secs(1)));
        parser.sink.subscriptions = NO_STATES;
        Some(Self(endpoint, method.cloned().unwrap_or(Method::GET)))
    }

    async fn send(&self, delivery: Delivery<'_>) -> Answer {
        let mut request = self.0.post("text/plain; charset=utf-8", Vec::new());
        request.method = self.1.clone();
        // Healthchecks responds with 200 to a ping that it ignores.
        let ignored = |response: &Response| match &*response.text {
            "OK (not found)" => Some(BAD_SINK),
            "OK (rate limited)" => Some(THROTTLED),
            _ => None,
        };
        endpoint::send(delivery.client, &request, &self.0.secrets(), ignored).await
    }
}
