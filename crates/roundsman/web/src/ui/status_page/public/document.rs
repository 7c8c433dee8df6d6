//! A rendered document, which is compressed at most once and sent without a copy.

use std::io::Write as _;

use axum::body::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use maud::Html;
use tokio::sync::OnceCell;

#[derive(Debug)]
pub(super) struct Document {
    pub(super) plain: Bytes,
    gzip: OnceCell<Option<Bytes>>,
}

impl Document {
    pub(super) fn new(markup: Html) -> Self {
        Self {
            plain: markup.into_string().into(),
            gzip: OnceCell::new(),
        }
    }

    pub(super) async fn gzip(&self) -> Option<Bytes> {
        let compress = || async {
            let plain = self.plain.clone();
            let work = tokio::task::spawn_blocking(move || {
                let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
                encoder.write_all(&plain).ok()?;
                encoder.finish().ok().map(Bytes::from)
            });
            work.await.ok().flatten()
        };
        self.gzip.get_or_init(compress).await.clone()
    }
}
