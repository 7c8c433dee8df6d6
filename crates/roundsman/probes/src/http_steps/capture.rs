//! Takes values from a response. Errors never quote the response.

use std::sync::Arc;
use std::time::Instant;

use model::Reason;
use net::ProbeError;
use serde_json::Value;

use super::Capture;
use super::decoding::{decoded, is_markup};
use crate::capacity::{EVALUATION_MAX, INLINE_MAX, overrun};
use crate::http::json::{self, Path};
use crate::http::response::Response;
use crate::{Pattern, Preparer, Run};

/// The size limit of a captured value.
const VALUE_MAX: usize = 16 << 10;

/// A compiled [`Capture`].
pub(super) struct Extractor {
    pub(super) name: Box<str>,
    source: Source,
    regex: Option<Pattern>,
    /// The unexpanded source, for error messages.
    place: String,
}

enum Source {
    Json(Path),
    Header(String),
    Body,
}

impl Extractor {
    pub(super) fn compile(preparer: &mut Preparer<'_>, capture: &Capture) -> Option<Self> {
        let (source, place) = match (&capture.json, &capture.header) {
            (Some(written), _) => {
                let path = Path::parse(&preparer.expanded(written)?);
                (Source::Json(preparer.value(path)?), format!("at {written}"))
            }
            (None, Some(name)) => (
                Source::Header(preparer.expanded(name)?),
                format!("in the header {name}"),
            ),
            (None, None) => (Source::Body, "in the body".to_owned()),
        };
        let regex = match &capture.regex {
            Some(written) => Some(preparer.pattern(written)?),
            None => None,
        };
        Some(Self {
            name: capture.name.clone(),
            source,
            regex,
            place,
        })
    }

    pub(super) const fn needs_body(&self) -> bool {
        !matches!(self.source, Source::Header(_))
    }

    /// The worst-case work per byte of a response, in the unit of [`Pattern::cost`].
    fn cost(&self) -> usize {
        let source = match &self.source {
            Source::Json(path) if !path.is_linear() => usize::MAX,
            Source::Json(_) => 64,
            Source::Header(_) | Source::Body => 1,
        };
        source.saturating_add(self.regex.as_ref().map_or(0, Pattern::cost))
    }

    fn extract(&self, response: &Response, deadline: Instant) -> Result<Arc<str>, ProbeError> {
        if Instant::now() >= deadline {
            return Err(overrun());
        }

        let (reason, found) = match &self.source {
            Source::Json(path) => {
                let text = response.text()?;
                let budget = json::budget(response.max_body());
                let document = json::parse_under(&text, &[&path.prefix], budget)?;
                let mut values = path.select(&document, deadline)?.into_iter();
                let found = values.find_map(|value| match value {
                    Value::String(text) => self.narrow(text.as_bytes(), false),
                    Value::Number(_) | Value::Bool(_) => {
                        self.narrow(value.to_string().as_bytes(), false)
                    }
                    Value::Null | Value::Array(_) | Value::Object(_) => None,
                });
                (Reason::JsonMismatch, found)
            }
            Source::Header(name) => {
                let mut values = response.header(name).into_iter();
                let found = values.find_map(|value| self.narrow(value.trim_ascii(), false));
                (Reason::HeaderMismatch, found)
            }
            Source::Body => {
                let body = response.text()?;
                (
                    Reason::BodyMismatch,
                    self.narrow(&body, is_markup(response, &body)),
                )
            }
        };

        let Some(bytes) = found else {
            let what = match (&self.regex, &self.source) {
                (Some(regex), _) => format!("match of {regex}"),
                (None, Source::Json(_)) => "string, number or boolean".to_owned(),
                (None, _) => "value".to_owned(),
            };
            return Err(ProbeError::new(reason, format!("no {what} {}", self.place)));
        };
        if bytes.len() > VALUE_MAX {
            let detail = "the value is larger than 16 KiB";
            return Err(ProbeError::new(Reason::TooLarge, detail));
        }

        let text = String::from_utf8(bytes).map(Arc::from);
        text.map_err(|_| ProbeError::new(reason, "the value is not UTF-8 text"))
    }

    /// The non-empty part of `bytes` that the regex selects, decoded. It is cut after exceeding the
    /// limit.
    fn narrow(&self, bytes: &[u8], is_markup: bool) -> Option<Vec<u8>> {
        let range = match &self.regex {
            Some(regex) => regex.first_group(bytes)?,
            None => 0..bytes.len(),
        };
        let before = &bytes[..range.start];
        let part = &bytes[range];
        match part.len() {
            0 => None,
            ..=VALUE_MAX if self.regex.is_some() => Some(decoded(before, part.to_vec(), is_markup)),
            length => Some(part[..length.min(VALUE_MAX + 1)].to_vec()),
        }
    }
}

/// The result of each extractor. They run off the worker thread if they may be slow.
pub(super) async fn extract_all(
    run: &Run<'_>,
    extractors: &Arc<[Extractor]>,
    response: Arc<Response>,
) -> Result<Vec<Result<Arc<str>, ProbeError>>, ProbeError> {
    let size = response.decoded_size_max();
    let costs = extractors.iter().map(Extractor::cost);
    let is_cheap = size.saturating_mul(costs.fold(0, usize::saturating_add)) <= INLINE_MAX;
    let tree = json::budget(response.max_body()).min(size.saturating_mul(128));

    let extractors = Arc::clone(extractors);
    let work = move |deadline| {
        let extract = |extractor: &Extractor| {
            extractor.extract(&response, deadline).map_err(|error| {
                let name = &extractor.name;
                let detail = error.detail.unwrap_or_default();
                ProbeError {
                    result: error.result,
                    detail: Some(format!("cannot capture '{name}': {detail}").into()),
                }
            })
        };
        extractors.iter().map(extract).collect::<Vec<_>>()
    };

    if is_cheap {
        let work = async { work(Instant::now() + EVALUATION_MAX) };
        return Ok(run.trace.untimed(work).await);
    }
    run.evaluate(size.saturating_mul(2).saturating_add(tree), work)
        .await
}
