//! Reads the multipart forms of the import page, which are too large for other forms' limit.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use config_reader::message;
use multer::{Constraints, Field, Multipart, SizeLimit};
use service::edits::import::spool::Spool;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_stream::{Elapsed, StreamExt as _};
use url::form_urlencoded::Serializer;

use crate::problem::Problem;
use crate::ui::{Form, Viewer};

/// Most of a database is its history.
pub(super) const FILE_MAX: u64 = 32 << 30;
/// Leaves room for the other parts of the form.
const BODY_MAX: u64 = FILE_MAX + (64 << 10);
/// The most bytes of a form that are not written to disk.
const MEMORY_MAX: usize = 32 << 20;
const WRITE_BYTES: usize = 1 << 20;
const PARTS_MAX: usize = super::choices::VARIABLES_MAX + 16;
/// An upload ends after a pause this long. It may take any time in all.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How long the body of a visitor who may not upload is discarded.
const VISITOR_TIME_MAX: Duration = Duration::from_secs(10);

/// The fields of a multipart form, as an extension of its request.
#[derive(Clone)]
pub(in crate::ui) struct Upload(Arc<Mutex<Parts>>);

#[derive(Default)]
pub(super) struct Parts {
    pub(super) fields: BTreeMap<String, String>,
    pub(super) file: Option<Spool>,
}

impl Upload {
    pub(super) fn take(&self) -> Parts {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Turns an upload into an ordinary form with only its token and ID, and an [`Upload`]. Unless the viewer
/// `may_upload`, nothing is kept. Other requests are returned as they are.
pub(crate) async fn unpack(
    viewer: &Viewer,
    may_upload: bool,
    request: Request,
) -> Result<Request, Problem> {
    let Some(boundary) = boundary(&request).filter(|_| viewer.path == super::PATH) else {
        return Ok(request);
    };
    let (mut parts, body) = request.into_parts();
    let mut body = body.into_data_stream();
    if !may_upload {
        discard(body, VISITOR_TIME_MAX);
        return Ok(Request::from_parts(parts, Body::empty()));
    }

    let length = parts.headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|it| it.to_str().ok()?.parse().ok());
    let received = receive(viewer, &mut body, boundary, length.unwrap_or(0)).await;
    let upload = received.inspect_err(|_| discard(body, Duration::MAX))?;

    let start = |name| {
        let value = upload.fields.get(name).map_or("", String::as_str);
        &value[..value.floor_char_boundary(256)]
    };
    // The sealed file of each preview begins with a random nonce.
    let form = Serializer::new(String::new())
        .append_pair(Form::TOKEN, start(Form::TOKEN))
        .append_pair(Form::ID, start(super::ITEMS))
        .finish();

    let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
    parts.headers.insert(header::CONTENT_TYPE, kind);
    parts
        .extensions
        .insert(Upload(Arc::new(Mutex::new(upload))));
    Ok(Request::from_parts(parts, form.into()))
}

fn boundary(request: &Request) -> Option<String> {
    let kind = request.headers().get(header::CONTENT_TYPE)?.to_str().ok()?;
    // RFC 2046 allows 70 characters.
    multer::parse_boundary(kind)
        .ok()
        .filter(|it| it.len() <= 70)
}

/// A browser shows a response only after it has sent the whole request.
fn discard(mut body: BodyDataStream, time: Duration) {
    tokio::spawn(timeout(time, async move {
        while let Ok(Some(Ok(_))) = timeout(IDLE_MAX, body.next()).await {}
    }));
}

/// `length` is the announced size of the body.
async fn receive(
    viewer: &Viewer,
    body: &mut BodyDataStream,
    boundary: String,
    length: u64,
) -> Result<Parts, Problem> {
    if length > BODY_MAX {
        return Err(too_large());
    }

    // The parser buffers whatever is not the content of a part, without a limit.
    let in_memory = AtomicUsize::new(0);
    let pieces = body.timeout(IDLE_MAX).map(|piece| {
        let piece = piece??;
        if in_memory.fetch_add(piece.len(), Relaxed) > MEMORY_MAX {
            return Err(BoxError::from("the form is too large"));
        }
        Ok(piece)
    });
    let limits = Constraints::new().size_limit(SizeLimit::new().whole_stream(BODY_MAX));
    let mut form = Multipart::with_constraints(pieces, boundary, limits);

    let mut parts = Parts::default();
    while let Some(field) = form.next_field().await.map_err(problem_of)? {
        let name = field
            .name()
            .filter(|_| parts.fields.len() < PARTS_MAX)
            .ok_or_else(incomplete)?
            .to_owned();
        if name == super::FILE.name {
            let handle = Arc::clone(&viewer.app.handle);
            let file = blocking(move || Spool::create(&handle, length)).await?;
            parts.file = Some(spool(field, file, &in_memory).await?);
        } else {
            parts
                .fields
                .insert(name, field.text().await.map_err(problem_of)?);
        }
    }
    Ok(parts)
}

/// Writes the content of `field` to `file`.
async fn spool(
    mut field: Field<'_>,
    mut file: Spool,
    in_memory: &AtomicUsize,
) -> Result<Spool, Problem> {
    loop {
        let mut buffer = Vec::new();
        while buffer.len() < WRITE_BYTES
            && let Some(chunk) = field.chunk().await.map_err(problem_of)?
        {
            buffer.extend_from_slice(&chunk);
        }
        if buffer.is_empty() {
            return Ok(file);
        }
        in_memory.fetch_sub(buffer.len(), Relaxed);
        file = blocking(move || file.append(&buffer).map(|()| file)).await?;
    }
}

pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_blocking(work)
        .await
        .expect("reading a file does not panic")
}

fn problem_of(error: multer::Error) -> Problem {
    match error {
        multer::Error::StreamSizeExceeded { .. } => too_large(),
        multer::Error::StreamReadFailed(cause) if cause.is::<Elapsed>() => too_slow(),
        _ => incomplete(),
    }
}

fn too_large() -> Problem {
    let limit = FILE_MAX >> 30;
    let detail = message!("the file is too large (limit: {limit} GiB)").with_advice(
        "run `roundsman import kuma kuma.db --apply`, which has no such limit, or clear the \
         statistics of Uptime Kuma and shrink its database",
    );
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
}

fn too_slow() -> Problem {
    let detail = message!("the upload timed out")
        .with_advice("try again, or use `roundsman import --apply`");
    Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
}

fn incomplete() -> Problem {
    Problem::bad_request(message!("the upload is incomplete").with_advice("choose the file again"))
}
