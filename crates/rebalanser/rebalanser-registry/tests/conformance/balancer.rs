//! A load balancer without health checks, which never closes a connection by itself.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct Balancer {
    pub(crate) address: SocketAddr,
    ports: Arc<Mutex<VecDeque<u16>>>,
}

impl Balancer {
    pub(crate) async fn start(port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let ports = Arc::new(Mutex::new(VecDeque::from([port])));
        let shared = ports.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut ports = shared.lock().expect("a lock");
                let port = ports[0];
                ports.rotate_left(1);
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                    copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Self { address, ports }
    }

    /// Passes new connections to these loopback ports in turn.
    pub(crate) fn route(&self, ports: &[u16]) {
        *self.ports.lock().expect("a lock") = ports.iter().copied().collect();
    }
}
