//! One DNS query to one server: over UDP, and over TCP if the response is truncated.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use hickory_proto::op::{Message, MessageType, Query};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// The largest UDP response that is read completely.
const DATAGRAM_MAX: usize = 4_096;

/// Queries `server`. The caller enforces the timeout.
pub async fn exchange(server: SocketAddr, question: &Query, by_tcp: bool) -> io::Result<Message> {
    send(server, &request(question.clone(), true), by_tcp).await
}

/// Sends a prepared request. The caller enforces the timeout.
pub async fn send(server: SocketAddr, request: &Message, by_tcp: bool) -> io::Result<Message> {
    if by_tcp {
        return over_tcp(server, request).await;
    }
    let answer = over_udp(server, None, request).await?;
    if !answer.metadata.truncation {
        return Ok(answer);
    }
    match over_tcp(server, request).await {
        // If only UDP is allowed, a truncated response is better than none.
        Err(_) if !answer.answers.is_empty() => Ok(answer),
        whole => whole,
    }
}

/// A request with a random ID.
pub fn request(question: Query, recursion_desired: bool) -> Message {
    let mut request = Message::query();
    request.metadata.recursion_desired = recursion_desired;
    request.add_query(question);
    request
}

/// Opens a UDP socket that has a random port and receives only from `server`.
pub async fn open_udp(server: SocketAddr, source: Option<IpAddr>) -> io::Result<UdpSocket> {
    let any = match server {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let socket = UdpSocket::bind(source.map_or(any, |ip| SocketAddr::new(ip, 0))).await?;
    socket.connect(server).await?;
    Ok(socket)
}

/// Sends one datagram and waits for the response, which may be truncated.
pub async fn over_udp(
    server: SocketAddr,
    source: Option<IpAddr>,
    request: &Message,
) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let socket = open_udp(server, source).await?;
    socket.send(&bytes).await?;
    let mut room = vec![0; DATAGRAM_MAX];
    loop {
        let length = socket.recv(&mut room).await?;
        // A response to a different query is late or forged.
        if let Ok(answer) = Message::from_vec(&room[..length])
            && is_response_to(&answer, request)
        {
            return Ok(answer);
        }
    }
}

/// Over TCP, each message has a length prefix.
async fn over_tcp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let framed = [&length.to_be_bytes()[..], &bytes[..]].concat();
    stream.write_all(&framed).await?;
    stream.flush().await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; length.into()];
    stream.read_exact(&mut answer).await?;
    let answer = Message::from_vec(&answer).map_err(io::Error::other)?;
    if is_response_to(&answer, request) {
        Ok(answer)
    } else {
        Err(io::Error::other("the response does not match the query"))
    }
}

/// Whether the response matches the request. Some servers omit the question from errors.
pub fn is_response_to(answer: &Message, request: &Message) -> bool {
    answer.metadata.id == request.metadata.id
        && answer.metadata.message_type == MessageType::Response
        && (answer.queries == request.queries || answer.queries.is_empty())
}
