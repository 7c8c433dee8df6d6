//! A TCP proxy that checks use to inject faults.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

/// Long enough to cut a link while a response is in transit.
const LATE: Duration = Duration::from_millis(400);

/// What the proxy does with the bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// They pass.
    Open,
    /// Requests pass, and responses are delayed.
    Late,
    /// Requests are held until the link is open again, even if their sender is gone by then.
    Slow,
    /// Connections end, and there are no new ones.
    Cut,
}

/// A loopback port in front of a server.
pub(super) struct Link {
    pub(super) address: SocketAddr,
    mode: Arc<watch::Sender<Mode>>,
}

impl Link {
    pub(super) async fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("its address");
        let mode = Arc::new(watch::Sender::new(Mode::Open));
        let modes = mode.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if *modes.borrow() == Mode::Cut {
                    continue;
                }
                if let Ok(server) = TcpStream::connect(server).await {
                    let client = client.into_split();
                    let server = server.into_split();
                    tokio::spawn(pass(client.0, server.1, modes.subscribe(), true));
                    tokio::spawn(pass(server.0, client.1, modes.subscribe(), false));
                }
            }
        });
        Self { address, mode }
    }

    pub(super) fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }
}

async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut modes: watch::Receiver<Mode>,
    is_request: bool,
) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read = tokio::select! {
            read = from.read(&mut buffer) => read,
            _ = modes.wait_for(|mode| *mode == Mode::Cut) => return,
        };
        let Ok(count @ 1..) = read else { return };

        if !is_request && *modes.borrow() == Mode::Late {
            sleep(LATE).await;
        }
        match modes
            .wait_for(|mode| !is_request || *mode != Mode::Slow)
            .await
        {
            Ok(mode) if *mode != Mode::Cut => {}
            _ => return,
        }

        if to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}
