//! TLS 1.2 as old devices speak it: RSA key exchange, and AES in CBC mode.
//!
//! rustls speaks neither, and for good reasons; but management cards, printers and load balancers
//! that know nothing else are up, and other clients reach them. Used only with a server that has
//! refused everything newer. Start reading at [`Legacy::shake`].
//! Does not know what is said over the connection.

mod handshake;
mod record;
mod suites;

use std::io;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

use record::{ALERT, DATA, PLAIN_MAX, Records};

/// A connection that such a handshake secured.
pub struct Legacy {
    records: Records,
    /// What was opened and not yet read, and how much of it was.
    heard: (Vec<u8>, usize),
}

impl Legacy {
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(PLAIN_MAX) {
            self.records.send(DATA, part).await?;
        }
        self.records.stream.flush().await
    }

    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let (heard, read) = &mut self.heard;
            if *read < heard.len() {
                let end = heard.len().min(*read + buffer.remaining());
                buffer.put_slice(&heard[*read..end]);
                *read = end;
                return Poll::Ready(Ok(()));
            }
            match ready!(self.records.poll(cx))? {
                Some((DATA, bytes)) => self.heard = (bytes, 0),
                // Whatever it warns of, nothing more will come.
                Some((ALERT, _)) | None => return Poll::Ready(Ok(())),
                // A wish to shake hands again need not be granted.
                Some(_) => {}
            }
        }
    }

    pub(crate) const fn stream(&self) -> &TcpStream {
        &self.records.stream
    }
}
