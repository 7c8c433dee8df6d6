//! A connection on which the other side has the last word.
//!
//! A server that answers at once and closes leaves what we go on sending unread, so that the next
//! write fails while its answer waits to be read: a server of HTTP/1 that is spoken to in HTTP/2, or
//! one that turns a request away by its head. Here a write that fails is a loss that reading tells,
//! after all that was said.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose writes fail only when nothing is left to read.
#[derive(Debug)]
pub struct Draining<S> {
    stream: S,
    /// Why nothing more can be written.
    lost: Option<io::Error>,
}

impl<S> Draining<S> {
    pub const fn new(stream: S) -> Self {
        Self { stream, lost: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Draining<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            // TLS that ends without a farewell. HTTP/2 says itself whether an answer is whole.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            read => read?,
        }
        let is_end = buffer.filled().len() == before && buffer.remaining() > 0;
        match self.lost.take_if(|_| is_end) {
            Some(error) => Poll::Ready(Err(error)),
            None => Poll::Ready(Ok(())),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Draining<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.lost.is_some() {
            return Poll::Ready(Ok(bytes.len()));
        }
        match ready!(Pin::new(&mut self.stream).poll_write(context, bytes)) {
            Ok(written) => Poll::Ready(Ok(written)),
            Err(error) => {
                self.lost = Some(error);
                Poll::Ready(Ok(bytes.len()))
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.lost.is_some() {
            return Poll::Ready(Ok(()));
        }
        if let Err(error) = ready!(Pin::new(&mut self.stream).poll_flush(context)) {
            self.lost = Some(error);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn what_a_server_said_before_it_closed_is_heard_and_then_the_loss() {
        let (ours, mut theirs) = tokio::io::duplex(64);
        theirs.write_all(b"400").await.unwrap();
        drop(theirs);
        let mut stream = Draining::new(ours);
        stream.write_all(b"more").await.unwrap();
        stream.flush().await.unwrap();
        let mut said = [0; 3];
        stream.read_exact(&mut said).await.unwrap();
        assert_eq!(&said, b"400");
        let lost = stream.read(&mut said).await.unwrap_err();
        assert_eq!(lost.kind(), io::ErrorKind::BrokenPipe);
    }
}
