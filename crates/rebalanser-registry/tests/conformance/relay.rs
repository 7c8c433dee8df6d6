//! An address whose server, latency and reachability a test controls.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Forwards a loopback port to another.
pub(crate) struct Relay {
    pub(crate) port: u16,
    server: watch::Sender<Option<u16>>,
}

impl Relay {
    /// Delays all bytes by `delay` in each direction.
    pub(crate) async fn new(server: u16, delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("its address").port();
        let (server, route) = watch::channel(Some(server));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, route.clone(), delay));
            }
        });
        Self { port, server }
    }

    /// Closes all connections, and forwards new ones to `server`.
    pub(crate) fn switch(&self, server: u16) {
        self.server.send_replace(Some(server));
    }

    /// Keeps connections open but forwards nothing, like a machine that has lost power.
    pub(crate) fn silence(&self) {
        self.server.send_replace(None);
    }
}

async fn relay(client: TcpStream, mut route: watch::Receiver<Option<u16>>, delay: Duration) {
    let port = *route.borrow_and_update();
    let (mut from_client, mut to_client) = client.into_split();
    if let Some(port) = port {
        let Ok(server) = TcpStream::connect(("127.0.0.1", port)).await else {
            return;
        };
        let (mut from_server, mut to_server) = server.into_split();
        tokio::select! {
            biased;
            _ = route.changed() => {}
            () = pipe(&mut from_client, &mut to_server, delay) => return,
            () = pipe(&mut from_server, &mut to_client, delay) => return,
        }
    }
    let _ = route.wait_for(Option::is_some).await;
}

async fn pipe(from: &mut OwnedReadHalf, to: &mut OwnedWriteHalf, delay: Duration) {
    let (queue, mut queued) = mpsc::unbounded_channel();
    let receive = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let _ = queue.send((Instant::now() + delay, buffer[..count].to_vec()));
        }
    };
    let send = async {
        while let Some((due, bytes)) = queued.recv().await {
            sleep_until(due).await;
            let _ = to.write_all(&bytes).await;
        }
    };
    tokio::join!(receive, send);
}
