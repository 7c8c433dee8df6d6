//! Finds out why a join address yields no member, by opening a stream to it.

use std::io::ErrorKind;
use std::net::SocketAddr;

use base::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::Sender;
use crate::frame::{Frame, GREETING, Position};
use crate::outbound::connect;

/// For the connection, and again for the greeting.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A node rejects a hello by closing the connection, and does not acknowledge a valid one.
const REJECTION_WITHIN: Duration = Duration::from_millis(1_500);

/// Why a join address does not lead to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JoinCause {
    Unresolved,
    Refused,
    Timeout,
    /// There is no route.
    Unreachable,
    /// The listener sent no valid greeting.
    Protocol,
    /// The node closed the connection after this node's hello.
    Rejected,
    /// The node accepted this node's hello.
    NoResponse,
}

impl JoinCause {
    /// The name in the API, metrics and logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unresolved => "unresolved",
            Self::Refused => "refused",
            Self::Timeout => "timeout",
            Self::Unreachable => "unreachable",
            Self::Protocol => "protocol",
            Self::Rejected => "rejected",
            Self::NoResponse => "no_response",
        }
    }

    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Unresolved => "the name cannot be resolved",
            Self::Refused => "connection refused; check that a node listens on that port",
            Self::Timeout => "connection timed out; check the address and the firewall",
            Self::Unreachable => "no route to the address from cluster.listen",
            Self::Protocol => "the listener is not the cluster port of a running node",
            Self::Rejected => "wrong key or label; compare cluster.key_file and cluster.label",
            Self::NoResponse => {
                "the node accepts the connection but does not respond; check its log, and that \
                 it can reach this node's advertised address"
            }
        }
    }
}

impl Sender {
    /// Tests a connection to `to`, which has not responded to a join. Sends no message.
    pub async fn diagnose(&self, to: SocketAddr) -> JoinCause {
        let port = &self.port;
        let mut stream = match timeout(TIMEOUT, connect(port, to, false)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                return JoinCause::Refused;
            }
            Ok(Err(_)) => return JoinCause::Unreachable,
            Err(_) => return JoinCause::Timeout,
        };

        let mut greeting = [0; GREETING];
        let read = timeout(TIMEOUT, stream.read_exact(&mut greeting)).await;
        let (Ok(Ok(_)), Ok(mut position)) = (read, Position::greeted(&greeting)) else {
            return JoinCause::Protocol;
        };

        let hello = Frame::Hello(**port.advertised.load());
        let mut sealed = Vec::new();
        port.seal
            .close(&position.step(), &mut sealed, |out| hello.encode(out));
        let length = u32::try_from(sealed.len()).expect("a hello is short");
        let exchange = async {
            stream.write_u32(length).await?;
            stream.write_all(&sealed).await?;
            stream.read_u8().await
        };
        match timeout(REJECTION_WITHIN, exchange).await {
            Ok(Err(_)) => JoinCause::Rejected,
            Ok(Ok(_)) | Err(_) => JoinCause::NoResponse,
        }
    }
}
