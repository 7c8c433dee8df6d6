//! Reuses the kernel's socket objects for new connections.
//!
//! Creating and destroying a socket is about a sixth of the cost of a plain HTTP check. On Linux,
//! `connect(AF_UNSPEC)` resets a connection and leaves its socket ready for another one, which gets
//! a new source port and a full TCP handshake. Only IPv4 sockets that would be closed with a reset
//! are reused: an IPv6 socket keeps the interface of a link-local address.

use std::cell::RefCell;

use socket2::Socket;
use tokio::net::TcpStream;

#[derive(Default)]
struct Pool {
    sockets: Vec<Socket>,
    capacity: usize,
}

thread_local! {
    static POOL: RefCell<Pool> = RefCell::default();
}

/// Lets this thread keep up to `capacity` unconnected sockets. By default it keeps none.
pub fn keep_at_most(capacity: usize) {
    POOL.with_borrow_mut(|pool| pool.capacity = capacity);
}

/// An unconnected IPv4 socket that is non-blocking and resets its connection when it is dropped.
pub(crate) fn take() -> Option<Socket> {
    POOL.with_borrow_mut(|pool| pool.sockets.pop())
}

/// Resets the connection of such a socket, and keeps the socket if there is capacity.
pub(crate) fn reset(stream: TcpStream) {
    POOL.with_borrow_mut(|pool| {
        if pool.sockets.len() < pool.capacity
            && let Ok(stream) = stream.into_std()
            && disconnect(&stream)
        {
            pool.sockets.push(stream.into());
        }
    });
}

#[cfg(target_os = "linux")]
fn disconnect(stream: &std::net::TcpStream) -> bool {
    rustix::net::connect_unspec(stream).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn disconnect(_: &std::net::TcpStream) -> bool {
    false
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::TcpListener;

    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::connect::dial;

    fn pooled() -> usize {
        POOL.with_borrow(|pool| pool.sockets.len())
    }

    #[tokio::test]
    async fn a_reused_socket_makes_a_new_connection_and_keeps_nothing_of_the_old_one() {
        keep_at_most(1);
        let [first, second, closed] = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let options = crate::ConnectOptions::new(crate::parse_address("127.0.0.1:1").unwrap());
        let connect = |to: &TcpListener| dial(to.local_addr().unwrap(), &options, true);

        let one = connect(&first).await.unwrap();
        let extra = connect(&first).await.unwrap();
        let (mut server, _) = first.accept().unwrap();
        server.write_all(b"old").unwrap();
        one.readable().await.unwrap();
        reset(one);
        reset(extra);
        assert_eq!(pooled(), 1);
        let ended = server.read(&mut [0]).unwrap_err();
        assert_eq!(ended.kind(), ErrorKind::ConnectionReset);

        let mut two = connect(&second).await.unwrap();
        assert_eq!(pooled(), 0);
        second.accept().unwrap().0.write_all(b"new").unwrap();
        let mut received = String::new();
        two.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "new");
        reset(two);

        let refused = connect(&closed);
        drop(closed);
        assert_eq!(
            refused.await.unwrap_err().kind(),
            ErrorKind::ConnectionRefused
        );
        assert_eq!(pooled(), 0);
    }
}
