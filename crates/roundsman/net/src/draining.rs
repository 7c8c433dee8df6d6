//! Defers write errors until the peer's response has been read.
//!
//! A server that responds early and closes makes the next write fail while its response is still
//! unread. Examples are an HTTP/1 server that receives HTTP/2, and a request that is rejected by
//! its headers.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose writes fail only when nothing is left to read.
#[derive(Debug)]
pub struct Draining<S> {
    stream: S,
    /// The deferred write error.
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
            // TLS ended without close_notify. HTTP/2 detects truncated responses itself.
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
    async fn the_response_is_read_before_the_write_error_is_reported() {
        let (ours, mut theirs) = tokio::io::duplex(64);
        theirs.write_all(b"400").await.unwrap();
        drop(theirs);
        let mut stream = Draining::new(ours);
        stream.write_all(b"more").await.unwrap();
        stream.flush().await.unwrap();
        let mut response = [0; 3];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"400");
        let lost = stream.read(&mut response).await.unwrap_err();
        assert_eq!(lost.kind(), io::ErrorKind::BrokenPipe);
    }
}
