//! One question to one name server: over UDP, and over TCP where the answer does not fit.
//!
//! The packets are `hickory-proto`'s. Start reading at [`exchange`].
//! Does not know which server is asked, nor what follows from an answer.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use hickory_proto::op::{Message, MessageType, Query};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// The longest answer over UDP that is read whole.
const DATAGRAM_MAX: usize = 4_096;

/// Asks `server`, and waits for its answer as long as the caller does.
pub async fn exchange(server: SocketAddr, question: &Query, by_tcp: bool) -> io::Result<Message> {
    let (request, _) = request(question)?;
    send(server, &request, by_tcp).await
}

/// The same with a request of the caller's own.
pub async fn send(server: SocketAddr, request: &Message, by_tcp: bool) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    if by_tcp {
        return over_tcp(server, request, &bytes).await;
    }
    let answer = over_udp(server, request, &bytes).await?;
    if !answer.metadata.truncation {
        return Ok(answer);
    }
    match over_tcp(server, request, &bytes).await {
        // Where only UDP gets through, the part that came is better than nothing.
        Err(_) if !answer.answers.is_empty() => Ok(answer),
        whole => whole,
    }
}

/// The message that asks `question`, and its bytes.
pub fn request(question: &Query) -> io::Result<(Message, Vec<u8>)> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(question.clone());
    let bytes = request.to_vec().map_err(io::Error::other)?;
    Ok((request, bytes))
}

async fn over_udp(server: SocketAddr, request: &Message, bytes: &[u8]) -> io::Result<Message> {
    let any = match server {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    // A socket of its own: its port is as good as random, and only this server is heard.
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(bytes).await?;
    let mut room = vec![0; DATAGRAM_MAX];
    loop {
        let length = socket.recv(&mut room).await?;
        // What does not belong to the question may be late, or forged.
        if let Ok(answer) = Message::from_vec(&room[..length])
            && belongs(&answer, request)
        {
            return Ok(answer);
        }
    }
}

async fn over_tcp(server: SocketAddr, request: &Message, bytes: &[u8]) -> io::Result<Message> {
    let mut stream = TcpStream::connect(server).await?;
    over_stream(&mut stream, request, bytes).await
}

/// Asks over a stream, where every message has its length before it.
pub async fn over_stream(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &Message,
    bytes: &[u8],
) -> io::Result<Message> {
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let framed = [&length.to_be_bytes(), bytes].concat();
    stream.write_all(&framed).await?;
    stream.flush().await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; length.into()];
    stream.read_exact(&mut answer).await?;
    let answer = Message::from_vec(&answer).map_err(io::Error::other)?;
    if belongs(&answer, request) {
        Ok(answer)
    } else {
        Err(io::Error::other("the answer belongs to another question"))
    }
}

/// Whether it is the answer; some servers leave the question out of one that is an error.
pub fn belongs(answer: &Message, request: &Message) -> bool {
    answer.metadata.id == request.metadata.id
        && answer.metadata.message_type == MessageType::Response
        && (answer.queries == request.queries || answer.queries.is_empty())
}
