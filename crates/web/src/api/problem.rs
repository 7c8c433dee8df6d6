//! Error responses in the `application/problem+json` format (RFC 9457).

use agent::handle::RequestError;
use api::{Missing, ValidationError};
use axum::http::StatusCode;
use axum::http::header::{self, HeaderValue};
use axum::response::{IntoResponse, Response};
use config_reader::error::ConfigError;

/// Why a request failed. Unless the detail states otherwise, nothing was changed.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    detail: String,
    errors: Vec<ValidationError>,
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
    pub(crate) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self {
            status,
            detail: detail.into(),
            errors: Vec::new(),
            missing: None,
            unknown: None,
            header: None,
        }
    }

    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, detail)
    }

    pub(crate) fn conflict(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, detail)
    }

    pub(crate) fn no_target(name: &str) -> Self {
        Self {
            unknown: Some(name.into()),
            ..Self::not_found(format!("there is no target '{name}'"))
        }
    }

    pub(super) fn unknown_target(&self) -> Option<&str> {
        self.unknown.as_deref()
    }

    /// Appends to each message the hint that `hint` returns for it. Returns `None` if there is none.
    pub(super) fn with_hints(mut self, hint: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let errors = self.errors.iter_mut().map(|it| &mut it.message);
        let mut has_hint = false;
        for message in errors.chain([&mut self.detail]) {
            if let Some(hint) = hint(message) {
                *message += &format!("; {hint}");
                has_hint = true;
            }
        }
        has_hint.then_some(self)
    }

    /// The body is valid JSON but not a valid definition.
    pub(crate) fn invalid_body(errors: &[ConfigError]) -> Self {
        Self::validation(errors.iter().map(|error| ValidationError {
            file: None,
            ..located(error)
        }))
    }

    pub(crate) fn invalid_config(errors: &[ConfigError]) -> Self {
        Self::validation(errors.iter().map(located))
    }

    /// The node rejected the definition.
    pub(crate) fn refused(messages: Vec<String>) -> Self {
        Self::validation(messages.into_iter().map(|message| ValidationError {
            message,
            ..ValidationError::default()
        }))
    }

    fn validation(validation: impl Iterator<Item = ValidationError>) -> Self {
        let errors: Vec<ValidationError> = validation.collect();
        let detail = match errors.as_slice() {
            [one] => one.message.clone(),
            several => format!("{} errors; nothing was changed", several.len()),
        };
        Self {
            errors,
            ..Self::new(StatusCode::UNPROCESSABLE_ENTITY, detail)
        }
    }

    pub(crate) fn with(self, name: &'static str, value: &'static str) -> Self {
        Self {
            header: Some((name, value)),
            ..self
        }
    }

    /// Adds the version that the request waited for.
    pub(super) fn missing(self, missing: Missing) -> Self {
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
}

pub(super) fn located(error: &ConfigError) -> ValidationError {
    ValidationError {
        file: Some(error.file.to_string()),
        line: Some(error.line),
        column: Some(error.column),
        message: error.message.clone(),
    }
}

impl From<RequestError> for Problem {
    fn from(why: RequestError) -> Self {
        match why {
            RequestError::Busy | RequestError::Stopping | RequestError::Disk => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string()).with("retry-after", "1")
            }
            RequestError::Timeout => Self::new(StatusCode::GATEWAY_TIMEOUT, why.to_string()),
        }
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
            detail: self.detail,
            errors: self.errors,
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
