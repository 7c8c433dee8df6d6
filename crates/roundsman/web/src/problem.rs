//! Error responses in the `application/problem+json` format (RFC 9457).

use agent::handle::RequestError;
use agent::telemetry::liveness::Liveness;
use api::Missing;
use axum::http::StatusCode;
use axum::http::header::{self, HeaderValue};
use axum::response::{IntoResponse, Response};
use config_reader::error::ConfigError;
use config_reader::{Diagnostic, Message, Remedy};
use health::text::thousands;
use service::{Error, ErrorKind, InvalidPart};

/// Why a request failed. Unless the detail states otherwise, nothing was changed.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    /// Boxed, so that the `Result` of a handler stays small.
    detail: Box<Message>,
    remedy: Option<Remedy>,
    errors: Vec<InvalidPart>,
    missing: Option<Box<Missing>>,
    /// The target that does not exist.
    unknown: Option<Box<str>>,
    /// An extra response header: its lower-case name and its value.
    header: Option<(&'static str, &'static str)>,
}

/// A response extension with the problem's detail, for middleware that reformats errors.
#[derive(Clone, Debug)]
pub(crate) struct ErrorText(pub(crate) String);

impl Problem {
    pub(crate) fn new(status: StatusCode, detail: impl Into<Message>) -> Self {
        Self {
            status,
            detail: Box::new(detail.into()),
            remedy: None,
            errors: Vec::new(),
            missing: None,
            unknown: None,
            header: None,
        }
    }

    pub(crate) fn bad_request(detail: impl Into<Message>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub(crate) fn not_found(detail: impl Into<Message>) -> Self {
        Self::new(StatusCode::NOT_FOUND, detail)
    }

    pub(crate) fn conflict(detail: impl Into<Message>) -> Self {
        Self::new(StatusCode::CONFLICT, detail)
    }

    /// The request may succeed in a moment.
    pub(crate) fn unavailable(detail: impl Into<Message>) -> Self {
        Error::unavailable(detail).into()
    }

    pub(crate) fn no_target(name: &str) -> Self {
        Error::no_target(name).into()
    }

    pub(crate) fn unknown_target(&self) -> Option<&str> {
        self.unknown.as_deref()
    }

    /// The same problem, whose reader gets the steps of `remedy`.
    pub(crate) const fn with_remedy(mut self, remedy: Remedy) -> Self {
        self.remedy = Some(remedy);
        self
    }

    /// Appends to each message the hint that `hint` returns for its remedy. Returns `None` if there is none.
    pub(crate) fn with_hints(
        mut self,
        hint: impl Fn(Option<Remedy>) -> Option<String>,
    ) -> Option<Self> {
        let mut has_hint = false;
        for part in &mut self.errors {
            if let Some(hint) = hint(part.remedy) {
                part.error.message += &format!("; {hint}");
                has_hint = true;
            }
        }

        if let Some(hint) = hint(self.remedy) {
            self.detail.push(format!("; {hint}"));
            has_hint = true;
        }
        has_hint.then_some(self)
    }

    pub(crate) fn invalid_config(errors: &[ConfigError]) -> Self {
        Error::invalid_config(errors).into()
    }

    /// The node rejected the definition.
    pub(crate) fn refused(messages: Vec<impl Into<Diagnostic>>) -> Self {
        Error::refused(messages).into()
    }

    pub(crate) fn with(self, name: &'static str, value: &'static str) -> Self {
        Self {
            header: Some((name, value)),
            ..self
        }
    }

    /// Adds the version that the request waited for.
    pub(crate) fn missing(self, missing: Missing) -> Self {
        Self {
            missing: Some(Box::new(missing)),
            ..self
        }
    }

    pub(crate) const fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) const fn header(&self) -> Option<(&'static str, &'static str)> {
        self.header
    }

    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    pub(crate) fn diagnostic(&self) -> Diagnostic {
        Diagnostic {
            remedy: self.remedy,
            ..Message::clone(&self.detail).into()
        }
    }
}

const fn status_of(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::Malformed => StatusCode::BAD_REQUEST,
        ErrorKind::Forbidden => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Conflict => StatusCode::CONFLICT,
        ErrorKind::Expired => StatusCode::GONE,
        ErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorKind::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorKind::Busy => StatusCode::TOO_MANY_REQUESTS,
        ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        ErrorKind::Undelivered => StatusCode::BAD_GATEWAY,
        ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
        ErrorKind::Full => StatusCode::INSUFFICIENT_STORAGE,
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let is_temporary = error.kind() == ErrorKind::Unavailable;
        Self {
            remedy: error.remedy(),
            errors: error.invalid_parts().to_vec(),
            unknown: error.unknown_target().map(Box::from),
            header: is_temporary.then_some(("retry-after", "1")),
            ..Self::new(status_of(error.kind()), error.message())
        }
    }
}

impl From<&Error> for Problem {
    fn from(error: &Error) -> Self {
        error.clone().into()
    }
}

impl From<&Self> for Problem {
    fn from(problem: &Self) -> Self {
        problem.clone()
    }
}

impl From<RequestError> for Problem {
    fn from(why: RequestError) -> Self {
        Error::from(why).into()
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        // `hints` may replace the response.
        let problem = self.clone();
        let body = api::Problem {
            r#type: "about:blank".into(),
            title: self.status.canonical_reason().unwrap_or("Error").into(),
            status: self.status.as_u16(),
            detail: self.detail.to_string(),
            errors: self.errors.into_iter().map(|it| it.error).collect(),
            missing: self.missing.map(|it| *it),
        };
        let text = serde_json::to_string(&body).expect("plain text and numbers serialize");
        let kind = HeaderValue::from_static("application/problem+json");
        let mut response = (self.status, [(header::CONTENT_TYPE, kind)], text).into_response();
        if let Some((name, value)) = self.header {
            let value = HeaderValue::from_static(value);
            response.headers_mut().insert(name, value);
        }
        response.extensions_mut().insert(ErrorText(body.detail));
        response.extensions_mut().insert(problem);
        response
    }
}

/// "loading, 340,000 of 1,000,000 targets".
pub(crate) fn loading(liveness: Liveness) -> String {
    match liveness {
        Liveness::Loading(loaded, Some(of)) => {
            format!(
                "loading, {} of {} targets",
                thousands(loaded),
                thousands(of)
            )
        }
        Liveness::Loading(..) | Liveness::Running | Liveness::Stalled(_) => "loading".to_owned(),
    }
}

/// The response that reveals nothing about the node.
pub(crate) fn retry() -> Response {
    refreshing(Problem::unavailable("loading".to_owned()).into_response())
}

pub(crate) fn refreshing(mut response: Response) -> Response {
    let soon = HeaderValue::from_static("1");
    response.headers_mut().insert(header::REFRESH, soon);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_formatted_with_separators() {
        let text = loading(Liveness::Loading(340_000, Some(1_000_000)));
        assert_eq!(text, "loading, 340,000 of 1,000,000 targets");
        assert_eq!(loading(Liveness::Loading(0, None)), "loading");
        assert_eq!([1, 999, 1_000].map(thousands), ["1", "999", "1,000"]);
    }
}
