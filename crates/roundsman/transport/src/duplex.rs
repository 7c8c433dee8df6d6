//! Two-way connections, which carry the router's frames in both directions.
//!
//! The handshake is that of a stream, with additional fields in the hello. The listener
//! responds with its own hello.

use std::net::SocketAddr;

use base::{Duration, Way};
use links::{Connection, Input, OVERHEAD_MAX};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::Sender;
use crate::frame::{DuplexHello, FRAME_MAX, Frame, HELLO_MAX, Position};
use crate::inbound::{deliver, read_frame};
use crate::outbound::{self, Queued, write_frame};
use crate::traffic::reason::Reason;

/// Covers three round trips and one lost packet.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long frames are still read after this end has closed the connection.
const LINGER: Duration = Duration::from_secs(2);

/// An authenticated connection.
struct Established {
    stream: TcpStream,
    peer: SocketAddr,
    instance: u64,
    /// The cluster address in the other end's hello.
    address: SocketAddr,
    is_dialed: bool,
    reading: Position,
    writing: Position,
}

/// Opens a connection to `to` and serves it. A failure is reported only to the router, because it
/// is the normal result for a peer behind NAT.
pub(crate) async fn dial(sender: Sender, instance: u64, to: SocketAddr, is_narrow: bool) {
    let handshake = handshake(&sender, instance, to, is_narrow);
    if let Ok(_slot) = sender.outbound.slot()
        && let Ok(Ok(established)) = timeout(DIAL_TIMEOUT, handshake).await
    {
        return serve(&sender, established).await;
    }
    sender.route(Input::DialFailed(to));
}

async fn handshake(
    sender: &Sender,
    instance: u64,
    to: SocketAddr,
    is_narrow: bool,
) -> Result<Established, Reason> {
    let port = &sender.port;
    let hello = DuplexHello::fresh(**port.advertised.load(), instance);
    let (mut stream, writing) =
        outbound::handshake(port, to, &Frame::DuplexHello(hello), is_narrow).await?;

    let mut reading = Position::returning(&hello);
    let frame = read_frame(port, &mut stream, HELLO_MAX, None, &|| ()).await?;
    let (mut sealed, _) = frame.ok_or(Reason::Truncated)?;
    let content = port.seal.open(&reading.step(), &mut sealed)?;
    let Frame::DuplexHello(response) = Frame::decode(content)? else {
        return Err(Reason::Malformed);
    };

    Ok(Established {
        stream,
        peer: to,
        instance: response.instance,
        address: response.address,
        is_dialed: true,
        reading,
        writing,
    })
}

/// Responds to the `hello` of an inbound connection, and serves the connection.
pub(crate) async fn accept(
    sender: &Sender,
    instance: u64,
    mut stream: TcpStream,
    hello: DuplexHello,
    reading: Position,
) {
    let port = &sender.port;
    let mut writing = Position::returning(&hello);
    let response = Frame::DuplexHello(DuplexHello::fresh(**port.advertised.load(), instance));
    let sent = write_frame(port, &mut stream, &mut writing, &response);
    if sent.await.is_ok() && stream.set_nodelay(true).is_ok() {
        let established = Established {
            stream,
            peer: hello.address,
            instance: hello.instance,
            address: hello.address,
            is_dialed: false,
            reading,
            writing,
        };
        serve(sender, established).await;
    }
}

/// Transfers frames until either end closes the connection. The other direction is then drained, so
/// that replacing or closing a working connection loses no message.
async fn serve(sender: &Sender, established: Established) {
    let (connection, queue) = sender.outbound.register(established.peer);
    sender.route(Input::Opened {
        connection,
        instance: established.instance,
        address: established.address,
        is_dialed: established.is_dialed,
    });

    let (reader, writer) = established.stream.into_split();
    let reading = async {
        let end = read_frames(sender, connection, reader, established.reading).await;
        // A connection that breaks in the middle of a frame is replaced, which needs no warning.
        if let Err(reason) = end
            && !matches!(reason, Reason::Truncated | Reason::Slow)
        {
            sender.port.dropped(Way::Stream, reason, connection.peer);
        }
    };
    let writing = write_frames(sender, writer, established.writing, queue);
    tokio::pin!(reading, writing);

    let is_read = tokio::select! {
        () = &mut reading => true,
        () = &mut writing => false,
    };

    sender.route(Input::Closed(connection));
    sender.outbound.close(connection);
    let _ = if is_read {
        timeout(LINGER, writing).await
    } else {
        timeout(LINGER, reading).await
    };
}

async fn read_frames(
    sender: &Sender,
    connection: Connection,
    mut reader: OwnedReadHalf,
    mut position: Position,
) -> Result<(), Reason> {
    let port = &sender.port;
    let limit = FRAME_MAX + OVERHEAD_MAX;
    let progress = || drop(sender.route(Input::Progress(connection)));

    while let Some((mut sealed, _permit)) =
        read_frame(port, &mut reader, limit, Some(&sender.frames), &progress).await?
    {
        let content = port.seal.open(&position.step(), &mut sealed)?;
        let Frame::Routed(bytes) = Frame::decode(content)? else {
            return Err(Reason::Malformed);
        };
        let input = Input::Frame(connection, bytes.to_vec());
        drop(sealed);

        match sender.route(input) {
            Some(arrival) if arrival.way == Way::Stream => deliver(port, arrival).await?,
            Some(arrival) => (port.sink)(arrival).unwrap_or_else(|_| {
                port.dropped(Way::Stream, Reason::Queue, connection.peer);
            }),
            None => {}
        }
        port.traffic.of(Way::Stream).messages_in.add(1);
    }
    Ok(())
}

async fn write_frames(
    sender: &Sender,
    mut writer: OwnedWriteHalf,
    mut position: Position,
    mut queue: mpsc::Receiver<Queued>,
) {
    let port = &sender.port;
    while let Some(queued) = queue.recv().await {
        let frame = Frame::Routed(&queued.bytes);
        let written = write_frame(port, &mut writer, &mut position, &frame);
        if written.await.is_err() {
            return;
        }
        port.traffic.of(Way::Stream).messages_out.add(1);
    }
    let _ = writer.shutdown().await;
}
