//! The excerpt of a failing response, which explains an incident.
//!
//! A failure records the start of the body in the trace. It is redacted when the check has ended,
//! because only then are all secrets known.

mod readable;

use std::sync::Arc;

use config_reader::secret::Redactor;
use net::trace::Sample;
use net::{ProbeError, Trace};

use super::cookie::SECRET_COOKIE_MIN;
use super::request::Request;
use super::response::Response;
use crate::Run;
use crate::credentials::{self, GUESSES_MAX};

/// The size limit of an excerpt in bytes, including the ellipsis.
const EXCERPT_MAX: usize = 512;
/// How much text is redacted. It is well above the limit, because secrets shrink to three bytes.
const WINDOW: usize = 2_048;

/// Records `response` as the one with which the check fails.
#[cold]
pub(crate) fn record(run: &Run<'_>, error: &ProbeError, request: &[u8], response: &Response) {
    if !run.is_known(error) {
        sample(run, request, response);
    }
}

#[cold]
fn sample(run: &Run<'_>, request: &[u8], response: &Response) {
    let start = response.start().filter(|(text, _)| !text.is_empty());
    run.trace.sample.set(start.map(|(text, is_cut)| {
        let cookies = cookies(request, response);
        Box::new(Sample {
            text,
            is_cut,
            cookies,
        })
    }));
}

/// Forgets the response to an earlier request of this check.
pub(crate) fn forget(run: &Run<'_>) {
    run.trace.sample.set(None);
}

fn cookies(request: &[u8], response: &Response) -> Vec<String> {
    let request = Request::parse(request);
    let sent = request.iter().map(|request| request.header("Cookie"));
    let is_separator = |byte: &u8| *byte == b';';
    let set = response.header("Set-Cookie").into_iter();
    let pairs = sent
        .flat_map(|line| line.split(is_separator))
        .chain(set.filter_map(|line| line.split(is_separator).next()));
    let value = |pair| {
        let pair = String::from_utf8_lossy(pair);
        let value = pair.split_once('=').map_or(&*pair, |(_, value)| value);
        let value = value.trim().trim_matches('"');
        (value.len() >= SECRET_COOKIE_MIN).then(|| value.to_owned())
    };
    pairs.filter_map(value).take(GUESSES_MAX).collect()
}

/// A response that is being read. It is recorded if an error or the timeout ends the reading.
pub(super) struct Reading<'a> {
    run: &'a Run<'a>,
    request: &'a [u8],
    pub(super) response: &'a mut Response,
    is_finished: bool,
}

impl<'a> Reading<'a> {
    pub(super) const fn new(
        run: &'a Run<'a>,
        request: &'a [u8],
        response: &'a mut Response,
    ) -> Self {
        Self {
            run,
            request,
            response,
            is_finished: false,
        }
    }

    pub(super) const fn finish(&mut self) {
        self.is_finished = true;
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        if !self.is_finished && self.response.body_bytes() > 0 && !std::thread::panicking() {
            sample(self.run, self.request, self.response);
        }
    }
}

/// The excerpt of a failed check. `configured` has the secrets of its definition.
pub(crate) fn of(trace: &Trace, configured: Option<&Redactor>) -> Option<Arc<str>> {
    let sample = trace.sample.take()?;
    let mut secrets = configured.cloned().unwrap_or_default();
    if let Some(remarks) = trace.recorded_remarks() {
        // The failure is then that of a token request, which this response does not explain.
        if remarks.activity.is_some() {
            return None;
        }
        remarks.secrets.iter().for_each(|it| secrets.add(it));
    }
    sample.cookies.iter().for_each(|it| secrets.add(it));

    let whole = readable::text(&sample.text);
    let mut text = &whole[..whole.floor_char_boundary(WINDOW)];
    let is_cut = sample.is_cut || text.len() < whole.len();
    // A password in a URL is not recognizable without the `@` after it.
    let last = text.rsplit([' ', '\n', '"']).next().unwrap_or_default();
    if let Some(at) = last.find("://").filter(|_| is_cut) {
        text = &text[..text.len() - last.len() + at];
    }
    let safe = credentials::redact(text, secrets);

    let mut line = Vec::from_iter(safe.split_whitespace()).join(" ");
    if line.is_empty() {
        return None;
    }
    if is_cut || line.len() > EXCERPT_MAX {
        line.truncate(line.floor_char_boundary(EXCERPT_MAX - '…'.len_utf8()));
        line.push('…');
    }
    Some(line.into())
}
