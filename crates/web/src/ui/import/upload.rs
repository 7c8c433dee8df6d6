//! Reads the multipart forms of the import page, which are too large for other forms' limit.

use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use multer::{Constraints, Multipart, SizeLimit};
use service::edits::import::{Turn, turn};
use tokio::time::timeout;
use tokio_stream::{Elapsed, StreamExt as _};
use url::form_urlencoded::Serializer;

use crate::problem::Problem;
use crate::ui::{Form, Viewer};

/// Most of a database is its history.
pub(super) const FILE_MAX: usize = 256 << 20;
/// Leaves room for the other parts of the form.
const BODY_MAX: usize = FILE_MAX + (64 << 10);
const PARTS_MAX: usize = 16;
/// An upload ends after a pause this long, or after this time in all.
const IDLE_MAX: Duration = Duration::from_secs(30);
const TIME_MAX: Duration = Duration::from_mins(15);
/// How long the body of a visitor who may not upload is discarded.
const VISITOR_TIME_MAX: Duration = Duration::from_secs(10);

/// The fields of a multipart form, as an extension of its request.
#[derive(Clone)]
pub(in crate::ui) struct Upload {
    fields: Vec<(String, Bytes)>,
    pub(super) turn: Turn,
}

impl Upload {
    pub(super) fn get(&self, name: &str) -> Bytes {
        let found = self.fields.iter().find(|it| it.0 == name);
        found.map(|it| it.1.clone()).unwrap_or_default()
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
    let upload = received.inspect_err(|_| discard(body, TIME_MAX))?;
    let start = |name| {
        let value = upload.get(name);
        String::from_utf8_lossy(&value[..value.len().min(256)]).into_owned()
    };
    // The items of each preview begin with a random nonce.
    let form = Serializer::new(String::new())
        .append_pair(Form::TOKEN, &start(Form::TOKEN))
        .append_pair(Form::ID, &start(super::ITEMS))
        .finish();
    let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
    parts.headers.insert(header::CONTENT_TYPE, kind);
    parts.extensions.insert(upload);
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
    length: usize,
) -> Result<Upload, Problem> {
    if length > BODY_MAX {
        return Err(too_large());
    }
    let turn = turn(&viewer.app).await?;
    let pieces = body.timeout(IDLE_MAX).map(|piece| match piece {
        Ok(piece) => piece.map_err(BoxError::from),
        Err(elapsed) => Err(elapsed.into()),
    });
    let limits = Constraints::new().size_limit(SizeLimit::new().whole_stream(BODY_MAX as u64));
    let parts = read_parts(Multipart::with_constraints(pieces, boundary, limits));
    let fields = timeout(TIME_MAX, parts).await.map_err(|_| too_slow())??;
    Ok(Upload { fields, turn })
}

/// The name and content of each part.
async fn read_parts(mut form: Multipart<'_>) -> Result<Vec<(String, Bytes)>, Problem> {
    let mut fields = Vec::new();
    while let Some(field) = form.next_field().await.map_err(problem_of)? {
        let name = field.name().filter(|_| fields.len() < PARTS_MAX);
        let name = name.ok_or_else(incomplete)?.to_owned();
        fields.push((name, field.bytes().await.map_err(problem_of)?));
    }
    Ok(fields)
}

fn problem_of(error: multer::Error) -> Problem {
    match error {
        multer::Error::StreamSizeExceeded { .. } => too_large(),
        multer::Error::StreamReadFailed(cause) if cause.is::<Elapsed>() => too_slow(),
        _ => incomplete(),
    }
}

fn too_large() -> Problem {
    let detail = format!(
        "the file is too large (limit: {} MiB); run `roundsman import kuma kuma.db --apply`, which has \
         no such limit, or clear the statistics of Uptime Kuma and shrink its database",
        FILE_MAX >> 20
    );
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
}

fn too_slow() -> Problem {
    let detail = "the upload timed out; try again, or use `roundsman import --apply`";
    Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
}

fn incomplete() -> Problem {
    Problem::bad_request("the upload is incomplete; choose the file again")
}
