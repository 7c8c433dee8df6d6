//! `GET /v1/backup`: streams a consistent backup of the store, the history and the ledger.
//!
//! It requires the admin role, because the store contains target definitions with their passwords.

use std::convert::Infallible;
use std::io::{self, BufWriter, Write};

use agent::handle::NodeRequest;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::extract::{App, Authorized, NoQuery};
use crate::problem::Problem;

/// The chunk size, and the number of chunks buffered for a slow client.
const PIECE: usize = 64 << 10;
const AHEAD: usize = 4;

/// `GET /v1/backup`.
pub(crate) async fn backup(
    State(app): App,
    _: Authorized,
    _: NoQuery,
) -> Result<Response, Problem> {
    let snapshot = app.handle.call(NodeRequest::Backup).await?;

    let (sender, receiver) = mpsc::channel(AHEAD);
    tokio::task::spawn_blocking(move || {
        let out = BufWriter::with_capacity(PIECE, Pieces(sender));
        let view = app.handle.view_owned();
        let history = app
            .handle
            .history()
            .export(&app.handle.identity().name, &view);
        // After an error the trailer is missing, so the client detects the truncation.
        match snapshot.write(history, app.handle.history().all_chunks(), out) {
            Ok(records) => {
                tracing::info!(event = "backup_completed", records, "backup completed")
            }
            Err(error) => {
                tracing::warn!(event = "backup_interrupted", %error, "backup was interrupted")
            }
        }
    });

    let pieces = ReceiverStream::new(receiver).map(Ok::<_, Infallible>);
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(pieces)).into_response())
}

/// Forwards written bytes to the response body.
struct Pieces(mpsc::Sender<Bytes>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(bytes));
        sent.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the client disconnected"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
