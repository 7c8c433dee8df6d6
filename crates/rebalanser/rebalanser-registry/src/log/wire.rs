//! The messages of the log and their framing: a 4-byte length, then postcard.
//!
//! Both sides begin with [`HELLO`], and close the connection on any other version and on an unknown request. Bytes
//! after a message are ignored, so additions travel as trailers. The trailers of the greeting are required.

use std::convert::Infallible;
use std::io;

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::snapshot::{Chunk, Mismatch};
use super::{LogId, Types, Vote};
use crate::{Event, Key, Op, Reply, Revision};

/// The last byte is the protocol version.
pub(super) const HELLO: [u8; 8] = *b"rebalog\x01";
/// What a TLS server sends to a client that connects without TLS.
pub(super) const TLS_REQUIRED: [u8; 8] = *b"rebalogT";
/// Frames are read incrementally, so a wrong length allocates nothing.
const MAX_FRAME: u32 = 256 << 20;

/// Append new variants at the end: a variant's position is its number on the wire.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote {
        vote: Vote,
        last_entry: Option<LogId>,
    },
    Snapshot(Chunk),
    /// The first request on a connection, and the ping.
    Greet {
        /// `None` from a program that is [too old](TOO_OLD).
        #[serde(skip)]
        caller: Option<Caller>,
    },
    /// Adds a server to the log, or changes its address.
    Join {
        id: u64,
        address: String,
    },
    Submit(Op),
    Watch {
        prefix: Key,
        after: Revision,
    },
    /// Removes the server at an address.
    Remove(String),
}

/// Append new variants at the end, and send them only in response to new requests.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Response {
    Append(Appended),
    Vote(VoteResponse<Types>),
    /// The receiver's vote.
    Snapshot(Result<Vote, Mismatch>),
    Greeted(Greeting),
    Joined,
    Reply(Reply),
    /// A watch's events up to a revision; also sent periodically without events.
    Events {
        upto: Revision,
        events: Vec<Event>,
    },
    /// Events were lost.
    Gap,
    /// The request was not executed; the leader may be at this address.
    Elsewhere(Option<String>),
    /// The request may or may not have been executed.
    Failed(String),
    Removed,
    /// The removal was not executed, and repeating it will not help.
    Rejected(String),
    /// The leader did not execute the write. Travels as `Elsewhere` with a trailer.
    #[serde(skip)]
    Overloaded(String),
}

/// The result of a [`Request::Append`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Appended {
    All,
    Upto(Option<LogId>),
    /// The follower lacks the entry that precedes the request's entries.
    Conflict {
        /// A trailer with some entries of the follower's log, which saves the leader a binary search.
        #[serde(skip)]
        hint: Option<Vec<LogId>>,
    },
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for Appended {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::All,
            Err(AppendError::Conflict { hint, .. }) => Self::Conflict {
                hint: hint.map(|hint| hint.log_ids),
            },
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// A server's description of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Greeting {
    /// Random, and stored with the server's data: a server that lost its disk has a new one.
    pub(super) id: u64,
    /// Whether it belongs to a log.
    pub(super) formed: bool,
    /// The sorted addresses with which it would form a log, including its own.
    pub(super) wanted: Vec<String>,
    #[serde(skip)]
    pub(super) status: Status,
}

/// The trailer of a [`Greeting`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Status {
    /// The log's identity.
    pub(super) log: Option<u128>,
    pub(super) leader: Option<u64>,
    /// Whether it can execute or forward requests now.
    pub(super) is_ready: bool,
    /// Whether it would oppose an election.
    pub(super) has_live_leader: bool,
    /// Only kept current while there is no live leader.
    pub(super) last_entry: Option<LogId>,
    /// The log entry that [`Self::servers`] comes from.
    pub(super) membership: Option<LogId>,
    pub(super) servers: Vec<Listed>,
    /// The sorted ids of the servers in its join list.
    pub(super) named: Vec<u64>,
    /// Why it is not part of a working log, with the remedy.
    pub(super) problem: Option<String>,
    #[serde(skip)]
    pub(super) disk: Box<DiskStatus>,
}

/// The trailer of a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct DiskStatus {
    /// Whether the current or the previous fsync has stalled.
    pub(super) was_stalled: bool,
    pub(super) warnings: Vec<String>,
}

/// A member of the log, as one server sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) id: u64,
    pub(super) address: String,
    pub(super) is_voter: bool,
    pub(super) is_reachable: bool,
}

/// The trailer of a [`Request::Greet`]. Clients send the default value, with id 0.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Caller {
    pub(super) id: u64,
    pub(super) log: Option<u128>,
    /// The address that the caller connected to.
    pub(super) dialed: String,
    pub(super) servers: Vec<Listed>,
}

type EncodeError = postcard::SerializerError<Infallible, Infallible>;
type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// A request or a response.
pub(super) trait Message: Serialize + DeserializeOwned {
    /// The message that precedes the trailer.
    fn body(&self) -> &Self {
        self
    }
    fn write_trailer(&self, frame: &mut Vec<u8>) -> Result<(), EncodeError>;
    fn read_trailer(&mut self, trailer: &[u8]) -> io::Result<()>;
}

impl Message for Request {
    fn write_trailer(&self, frame: &mut Vec<u8>) -> Result<(), EncodeError> {
        match self {
            Self::Greet { caller: Some(it) } => postcard::to_extend(it, frame),
            _ => Ok(()),
        }
    }

    fn read_trailer(&mut self, trailer: &[u8]) -> io::Result<()> {
        if let Self::Greet { caller } = self {
            *caller = take(trailer)?.map(|it| it.0);
        }
        Ok(())
    }
}

impl Message for Response {
    fn body(&self) -> &Self {
        static ELSEWHERE: Response = Response::Elsewhere(None);
        match self {
            Self::Overloaded(_) => &ELSEWHERE,
            _ => self,
        }
    }

    fn write_trailer(&self, frame: &mut Vec<u8>) -> Result<(), EncodeError> {
        match self {
            Self::Greeted(it) => postcard::to_extend(&(&it.status, &it.status.disk), frame),
            Self::Append(Appended::Conflict { hint: Some(it) }) => postcard::to_extend(it, frame),
            Self::Overloaded(why) => postcard::to_extend(why, frame),
            _ => Ok(()),
        }
    }

    fn read_trailer(&mut self, trailer: &[u8]) -> io::Result<()> {
        match self {
            Self::Greeted(Greeting { status, .. }) => {
                let too_old = || invalid(format!("the server {TOO_OLD}"));
                let rest;
                (*status, rest) = take(trailer)?.ok_or_else(too_old)?;
                (status.disk, _) = take(rest)?.ok_or_else(too_old)?;
            }
            Self::Append(Appended::Conflict { hint }) => *hint = take(trailer)?.map(|it| it.0),
            Self::Elsewhere(_) => {
                if let Some((why, _)) = take(trailer)? {
                    *self = Self::Overloaded(why);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Decodes a trailer, if there is one, and also returns the bytes after it.
fn take<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<Option<(T, &[u8])>> {
    let decoded = (!bytes.is_empty()).then(|| postcard::take_from_bytes(bytes));
    decoded.transpose().map_err(undecodable)
}

impl Response {
    /// The error for a response that does not fit its request.
    pub(super) fn into_error(self) -> io::Error {
        io::Error::other(match self {
            Self::Failed(why) | Self::Rejected(why) | Self::Overloaded(why) => why,
            Self::Elsewhere(_) => NO_LEADER.to_owned(),
            _ => "unexpected response".to_owned(),
        })
    }
}

pub(super) const NO_LEADER: &str =
    "the server has no leader; check that a majority of the servers is running";

/// The predicate of an error about a program whose greeting is incomplete.
pub(super) const TOO_OLD: &str = "runs a release that is too old; upgrade all servers and members to 0.5.0 first, \
     or stop them all and start them with this release";

/// Whether two identities are both known and differ.
pub(super) fn differ(one: Option<u128>, other: Option<u128>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// Reads and checks the other side's first bytes.
pub(super) async fn receive_hello(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut theirs = [0; 8];
    stream.read_exact(&mut theirs).await?;
    Err(invalid(match theirs {
        HELLO => return Ok(()),
        TLS_REQUIRED => "the server requires TLS; specify cacert, cert and key".to_owned(),
        [0x16, 0x03, ..] => {
            "the client uses TLS, but this server was started without cacert, cert and key"
                .to_owned()
        }
        _ if theirs[..7] == HELLO[..7] => format!(
            "the peer uses version {} of the log protocol, but this program uses version {}",
            theirs[7], HELLO[7]
        ),
        _ => "the peer does not use the protocol of a rebalanser log".to_owned(),
    }))
}

/// An error that shows that the two sides are incompatible, rather than that the network failed.
pub(super) fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

fn undecodable(error: DecodeError) -> io::Error {
    invalid(format!("cannot decode the message ({error})"))
}

pub(super) fn encode(message: &impl Message) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; 4];
    postcard::to_extend(message.body(), &mut frame).map_err(io::Error::other)?;
    message
        .write_trailer(&mut frame)
        .map_err(io::Error::other)?;

    let length = u32::try_from(frame.len() - 4).unwrap_or(u32::MAX);
    if length > MAX_FRAME {
        return Err(io::Error::other("the message exceeds 256 MiB"));
    }
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Writes and flushes, because TLS buffers.
pub(super) async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

pub(super) async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Message,
) -> io::Result<()> {
    write(stream, &encode(message)?).await
}

pub(super) async fn receive<T: Message>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let length = stream.read_u32().await?;
    if length > MAX_FRAME {
        return Err(invalid("the message exceeds 256 MiB"));
    }
    let mut frame = Vec::with_capacity(length.min(4096) as usize);
    let mut body = stream.take(u64::from(length));
    if body.read_to_end(&mut frame).await? < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let (mut message, trailer) = postcard::take_from_bytes::<T>(&frame).map_err(undecodable)?;
    message.read_trailer(trailer)?;
    Ok(message)
}

#[cfg(test)]
mod tests;
