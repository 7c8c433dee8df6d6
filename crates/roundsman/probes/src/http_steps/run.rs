//! Prepares the steps of a target and runs them in order.

use std::sync::Arc;

use net::{ConnectOptions, ProbeError};

use super::Step;
use super::capture::{Extractor, extract_all};
use super::placeholder::{self, Filler, Values};
use crate::http::cookie::SECRET_COOKIE_MIN;
use crate::http::dynamic::Dynamic;
use crate::http::excerpt;
use crate::http::follow::Session;
use crate::http::request::Request;
use crate::http::response::{Body, Response};
use crate::{Preparer, Run};

pub(crate) struct PreparedStep {
    name: Arc<str>,
    options: ConnectOptions,
    http: Dynamic,
    /// Surrounds the names of captured values in the request.
    marker: Box<str>,
    extractors: Arc<[Extractor]>,
}

pub(super) fn prepare(
    preparer: &mut Preparer<'_>,
    step: &Step,
    traceparent: bool,
) -> Option<PreparedStep> {
    let expand = preparer.expander();
    if let Err(error) = placeholder::check_host(&step.http, |text| expand(text).ok()) {
        return preparer.fail(error);
    }

    let marker = match getrandom::u64() {
        Ok(number) => format!("x{number:016x}"),
        Err(error) => return preparer.fail(format!("cannot get random bytes: {error}")),
    };
    let mut http = placeholder::marked(&step.http, &marker);
    http.traceparent = traceparent;
    let (options, base) = preparer.http(&http)?;

    let captures = step.captures.iter();
    let extractors = captures.map(|capture| Extractor::compile(preparer, capture));
    Some(PreparedStep {
        name: Arc::from(&*step.name),
        options,
        extractors: extractors.collect::<Option<_>>()?,
        http: preparer.dynamic(&http, base)?,
        marker: marker.into(),
    })
}

pub(super) async fn run(run: &Run<'_>, steps: &[PreparedStep]) -> Result<(), ProbeError> {
    let mut session = Session::default();
    let mut values = Values::new();
    for step in steps {
        run.trace.remarks().step = Some(Arc::clone(&step.name));
        excerpt::forget(run);
        let earlier = run.trace.begin_step();
        let run = &run.with_options(&step.options);
        let result = step.send(run, &mut session, &values).await;
        // An error may quote the response, so its secrets are collected even after a failure.
        hide_cookies(run, &session);
        let response = session.last.take();
        let captured = step.capture(run, response.as_ref(), &mut values).await;
        result?;
        if let (Err(error), Some(response)) = (&captured, &response) {
            excerpt::record(run, error, &step.http.request.bytes(), response);
        }
        captured?;
        run.trace
            .check_latency_since(earlier, step.http.base.slowest)?;
    }
    Ok(())
}

fn hide_cookies(run: &Run<'_>, session: &Session) {
    let mut remarks = run.trace.remarks();
    for value in session.jar.values() {
        let is_known = remarks.secrets.iter().any(|known| **known == *value);
        if value.len() >= SECRET_COOKIE_MIN && !is_known {
            remarks.secrets.push(value.into());
        }
    }
}

impl PreparedStep {
    async fn send(
        &self,
        run: &Run<'_>,
        session: &mut Session,
        values: &Values,
    ) -> Result<(), ProbeError> {
        let request = Filler {
            marker: &self.marker,
            values,
            secrets: &mut run.trace.remarks().secrets,
            inserted: 0,
        }
        .request(&self.http.request)?;

        let mut read = self.http.base.read_options();
        if self.extractors.iter().any(Extractor::needs_body) {
            read.body = Body::Store;
        }
        let is_body_secret = request.body != self.http.request.body;

        let send = async |request: &Request| {
            let http = &self.http.prepared(request);
            loop {
                match session.send(run, http, read, is_body_secret).await {
                    // Starting the whole check again would repeat the earlier steps.
                    Err(error) if run.retries_with_openssl(&error) => {}
                    result => return result,
                }
            }
        };
        self.http.run(run, request, send).await
    }

    /// Adds this step's values to `values`, and returns the first error.
    async fn capture(
        &self,
        run: &Run<'_>,
        response: Option<&Arc<Response>>,
        values: &mut Values,
    ) -> Result<(), ProbeError> {
        let Some(response) = response.filter(|_| !self.extractors.is_empty()) else {
            return Ok(());
        };
        let results = extract_all(run, &self.extractors, Arc::clone(response)).await?;
        let mut first = Ok(());
        for (extractor, result) in self.extractors.iter().zip(results) {
            first = first.and(result.map(|value| {
                run.trace.remarks().secrets.push(Arc::clone(&value));
                values.insert(extractor.name.clone(), value);
            }));
        }
        first
    }
}
