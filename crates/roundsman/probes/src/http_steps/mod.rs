//! The `http_steps` probe: HTTP requests in order, which share a timeout, cookies and captured
//! values.

mod capture;
mod config;
mod decoding;
mod placeholder;
mod run;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Node, Object};
use model::codec::put_flag;
use net::{ConnectOptions, ProbeError};

use crate::http::Http;
use crate::prepare::NO_CONNECTION;
use crate::profile::Address;
use crate::{Preparer, ProbeKind, Run};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpSteps {
    pub steps: Box<[Step]>,
    /// Whether every request carries a W3C `traceparent` header.
    pub traceparent: bool,
}

/// One request, the conditions on its response, and the values to capture from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The name in error messages.
    pub name: Box<str>,
    /// The URL, header values, bearer token and body may contain `((name))`.
    pub http: Http,
    /// Sorted by name.
    pub captures: Box<[Capture]>,
}

/// A value to take from a response. Without `json` and `header`, it comes from the body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capture {
    /// The name in placeholders.
    pub name: Box<str>,
    /// A JSONPath into the body.
    pub json: Option<Box<str>>,
    /// The name of a response header.
    pub header: Option<Box<str>>,
    /// Narrows the value to the first group of this regex, or to its whole match.
    pub regex: Option<Box<str>>,
}

impl ProbeKind for HttpSteps {
    const NAME: &'static str = "http_steps";
    const TAGS: &'static [u64] = &[451];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("HTTP steps (YAML)");
    const RANK: u8 = 120;
    const ADDRESS: Option<Address> = None;
    const HAS_CERTIFICATE: bool = true;

    type Prepared = Box<[run::PreparedStep]>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        for (at, step) in self.steps.iter().enumerate() {
            step.http.reveal(&mut json["steps"][at]);
        }
    }

    fn encode(&self, w: &mut Writer) {
        for step in &self.steps {
            w.field(1, |w| step.encode(w));
        }
        put_flag(w, 2, self.traceparent);
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut steps = Vec::new();
        let mut traceparent = false;
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => steps.push(Step::decode(field)?),
                2 => traceparent = true,
                _ => {}
            }
        }
        // A probe without steps would always pass.
        if steps.is_empty() {
            return Err(DecodeError::Missing("steps"));
        }
        let steps = steps.into();
        Ok(Self { steps, traceparent })
    }

    fn address(&self) -> &str {
        self.steps.first().map_or("", |step| &step.http.url)
    }

    fn reads_files(&self) -> bool {
        self.steps.iter().any(|step| step.http.reads_files())
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let prepare = |step| run::prepare(preparer, step, self.traceparent);
        let steps = self.steps.iter().map(prepare).collect::<Option<_>>()?;
        // Each step has its own options.
        Some((NO_CONNECTION, steps))
    }

    async fn run(run: &Run<'_>, steps: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, steps).await
    }
}

impl Step {
    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.name.as_bytes());
        w.field(2, |w| self.http.encode(w));
        for capture in &self.captures {
            w.field(3, |w| capture.encode(w));
        }
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut name = "";
        let mut http = None;
        let mut captures = Vec::new();
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => name = field.rest_text()?,
                2 => http = Some(Http::decode(field)?),
                3 => captures.push(Capture::decode(field)?),
                _ => {}
            }
        }
        Ok(Self {
            name: name.into(),
            http: http.ok_or(DecodeError::Missing("request"))?,
            captures: captures.into(),
        })
    }
}

impl Capture {
    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.name.as_bytes());
        for (tag, text) in [(2, &self.json), (3, &self.header), (4, &self.regex)] {
            if let Some(text) = text {
                w.field_bytes(tag, text.as_bytes());
            }
        }
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut capture = Self::default();
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => capture.name = field.rest_text()?.into(),
                2 => capture.json = Some(field.rest_text()?.into()),
                3 => capture.header = Some(field.rest_text()?.into()),
                4 => capture.regex = Some(field.rest_text()?.into()),
                _ => {}
            }
        }
        Ok(capture)
    }
}
