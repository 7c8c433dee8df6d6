//! `GET /v1/backup`: all that is on this node's disk, as it was at one moment.
//!
//! Shows the token, like a write: the store holds what the config says of targets, passwords
//! included. Read on a thread of its own and sent as fast as the client takes it.

use std::convert::Infallible;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::writes::authorize;
use super::{AppState, Problem, Query};

/// Bytes of a piece, and how many of them wait for a slow client.
const PIECE: usize = 64 << 10;
const AHEAD: usize = 4;

/// `GET /v1/backup`.
pub(super) async fn backup(
    State(app): State<Arc<AppState>>,
    query: Query,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    authorize(&app.handle, &headers)?;
    query.allow(&[], &[])?;
    let snapshot = app.handle.backup().await?;
    let (sender, receiver) = mpsc::channel(AHEAD);
    tokio::task::spawn_blocking(move || {
        let out = BufWriter::with_capacity(PIECE, Pieces(sender));
        let view = app.handle.view.load_full();
        let history = app.handle.history.export(&app.handle.identity.name, &view);
        // Without its end the client takes it for what it is: broken off.
        match snapshot.write(history, out) {
            Ok(records) => tracing::info!(records, "a backup was taken"),
            Err(error) => tracing::warn!(%error, "a backup broke off"),
        }
    });
    let pieces = ReceiverStream::new(receiver).map(Ok::<_, Infallible>);
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(pieces)).into_response())
}

/// Where the thread that reads puts what the client is sent.
struct Pieces(mpsc::Sender<Bytes>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(bytes));
        sent.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the client is gone"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
