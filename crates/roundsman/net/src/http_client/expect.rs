//! `Expect: 100-continue`, which hyper's client leaves to the request's body.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use base::Duration;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use hyper::{Request, header};
use tokio::sync::Notify;

/// The body is sent anyway after this time, because some proxies ignore the header.
const CONTINUE_WAIT: Duration = Duration::from_secs(1);

/// A body that is sent once `permission` completes.
pub(super) struct HeldBody {
    bytes: Bytes,
    permission: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

/// If the request has an `Expect` header, holds its body back until the server asks for it.
pub(super) fn honour(request: Request<String>) -> Request<HeldBody> {
    let mut request = request.map(|text| HeldBody {
        bytes: text.into(),
        permission: None,
    });
    if request.headers().contains_key(header::EXPECT) {
        let asked = Arc::new(Notify::new());
        let ask = Arc::clone(&asked);
        hyper::ext::on_informational(&mut request, move |_| ask.notify_one());
        request.body_mut().permission = Some(Box::pin(async move {
            let _ = tokio::time::timeout(CONTINUE_WAIT, asked.notified()).await;
        }));
    }
    request
}

impl Body for HeldBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(permission) = &mut self.permission {
            ready!(permission.as_mut().poll(cx));
            self.permission = None;
        }
        let bytes = std::mem::take(&mut self.bytes);
        Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes.len() as u64)
    }
}
