//! A minimal HTTP server on loopback, for webhooks and a few targets.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::Result;

/// Starts a server that passes each request's body to `status` and responds with the result. It
/// serves one connection at a time.
pub fn serve(mut status: impl FnMut(&[u8]) -> u16 + Send + 'static) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    socket2::SockRef::from(&listener).listen(4_096)?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = respond(&stream, &mut status);
        }
    });
    Ok(address)
}

fn respond(mut stream: &TcpStream, status: impl FnOnce(&[u8]) -> u16) -> Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    head.make_ascii_lowercase();
    let mut lines = head.lines();
    let length = lines.find_map(|line| line.strip_prefix("content-length:"));
    let mut body = vec![0; length.unwrap_or("0").trim().parse()?];
    reader.read_exact(&mut body)?;
    let status = status(&body);
    let response = format!("HTTP/1.1 {status} -\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    Ok(stream.write_all(response.as_bytes())?)
}
