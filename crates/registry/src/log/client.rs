//! How a program uses a log: it asks any member, and follows to the one that leads.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::wire::{self, Request, Response};
use crate::feed::{self, Feed};
use crate::{Answer, Error, Key, Op, Refusal, Registry, Reply, Revision, Watch};

/// A request ends within this time.
const WITHIN: Duration = Duration::from_secs(4);
/// Members repeat themselves every half second when nothing happens.
const SILENCE: Duration = Duration::from_secs(3);
const AGAIN: Duration = Duration::from_millis(50);
/// A member that has not answered by then may hang.
const SLOW: Duration = Duration::from_secs(1);
/// For a while it then gets only this long to greet: waiting for it twice would use up a group member's lease.
const BRIEF: Duration = Duration::from_millis(300);

/// A registry kept by the members of a log. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Log {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// Members to begin with.
    members: Vec<String>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    leader: Option<String>,
    /// Connections to the leader that nobody uses just now.
    idle: Vec<TcpStream>,
    /// Which of `members` is asked next.
    next: usize,
    /// The member that may hang, and until when that is assumed.
    slow: Option<(String, Instant)>,
}

impl Log {
    /// Uses the log of which these are members, as `HOST:PORT`. One suffices while it lives; nothing is connected yet.
    pub fn new(members: impl IntoIterator<Item = String>) -> Self {
        let members = members.into_iter().collect();
        Self {
            shared: Arc::new(Shared {
                members,
                known: Mutex::default(),
            }),
        }
    }
}

impl Shared {
    fn known<T>(&self, ask: impl FnOnce(&mut Known) -> T) -> T {
        ask(&mut self.known.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whom to ask, and a connection if there is one.
    fn whom(&self) -> (String, Option<TcpStream>) {
        self.known(|known| {
            // One that the other side has closed would make an outcome unknown for nothing.
            while let Some(idle) = known.idle.pop() {
                if matches!(idle.try_read(&mut [0]), Err(error) if error.kind() == io::ErrorKind::WouldBlock)
                    && let Some(leader) = &known.leader
                {
                    return (leader.clone(), Some(idle));
                }
            }
            if let Some(leader) = &known.leader {
                return (leader.clone(), None);
            }
            known.next += 1;
            let at = known.next % self.members.len().max(1);
            (self.members.get(at).cloned().unwrap_or_default(), None)
        })
    }

    fn follow(&self, leader: Option<String>) {
        self.known(|known| {
            if known.leader != leader {
                known.idle.clear();
                known.leader = leader;
            }
        });
    }

    /// Waits for a member until then. If it is slow, other requests look for another leader meanwhile.
    async fn wait<T>(
        &self,
        address: &str,
        until: Instant,
        asked: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let mut asked = std::pin::pin!(timeout_at(until, asked));
        if let Ok(answer) = timeout(SLOW, &mut asked).await {
            return answer?;
        }
        self.follow(None);
        self.known(|known| known.slow = Some((address.to_owned(), Instant::now() + WITHIN)));
        let answer = asked.await??;
        self.known(|known| known.slow.take_if(|(slow, _)| slow == address));
        Ok(answer)
    }

    async fn connect(&self, address: &str, mut until: Instant) -> io::Result<TcpStream> {
        let (slow, now) = (self.known(|known| known.slow.clone()), Instant::now());
        if slow.is_some_and(|(slow, end)| slow == address && now < end) {
            until = until.min(now + BRIEF);
        }
        self.wait(address, until, wire::connect(address)).await
    }

    async fn submit(&self, op: Op) -> Result<Reply, Error> {
        op.check()?;
        let until = Instant::now() + WITHIN;
        let reads = matches!(op, Op::Read { .. });
        let request = Request::Submit(op);
        let mut why = "no member was given".to_owned();
        while Instant::now() < until {
            let (address, idle) = self.whom();
            let connected = match idle {
                Some(stream) => Ok(stream),
                None => self.connect(&address, until).await,
            };
            let mut stream = match connected {
                Ok(stream) => stream,
                Err(error) => {
                    why = format!("{address}: {error}");
                    self.follow(None);
                    sleep(AGAIN).await;
                    continue;
                }
            };
            let answer = self.wait(&address, until, wire::ask(&mut stream, &request));
            let unknown = match answer.await {
                Ok(Response::Reply(reply)) => {
                    self.keep(address, stream);
                    return Ok(reply);
                }
                Ok(Response::Elsewhere(leader)) => {
                    why = format!("{address} knows no leader; is a majority of the members up?");
                    if leader.is_none() {
                        sleep(AGAIN).await;
                    }
                    self.follow(leader);
                    continue;
                }
                Ok(Response::Failed(why)) => format!("{address}: {why}"),
                Ok(other) => format!("{address} answered {other:?}"),
                Err(error) => format!("{address}: {error}"),
            };
            self.follow(None);
            if !reads {
                return Err(Error::Unknown(unknown));
            }
            why = unknown;
        }
        Err(Refusal::Unreachable(why).into())
    }

    fn keep(&self, address: String, stream: TcpStream) {
        self.follow(Some(address));
        self.known(|known| {
            if known.idle.len() < 8 {
                known.idle.push(stream);
            }
        });
    }

    /// Connects again and again, from where it was. Returns when events were lost.
    async fn feed(&self, prefix: Key, mut after: Revision, feed: Feed) {
        loop {
            let (address, _) = self.whom();
            let request = Request::Watch {
                prefix: prefix.clone(),
                after,
            };
            match listen(&address, &request, &mut after, &feed).await {
                Ok(Response::Elsewhere(leader)) => self.follow(leader),
                Ok(_) => return,
                Err(_) => self.follow(None),
            }
            sleep(AGAIN).await;
        }
    }
}

/// Passes on what one member tells, until it says something else.
async fn listen(
    address: &str,
    request: &Request,
    after: &mut Revision,
    feed: &Feed,
) -> io::Result<Response> {
    let mut stream = wire::connect(address).await?;
    wire::send(&mut stream, request).await?;
    loop {
        match timeout(SILENCE, wire::receive(&mut stream)).await?? {
            Response::Told { upto, events } => {
                *after = upto;
                if !feed.events(events).await {
                    return Ok(Response::Gap);
                }
            }
            other => return Ok(other),
        }
    }
}

impl Registry for Log {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(self.shared.submit(op))
    }

    /// The old leader's lease, and an election timeout.
    fn failover(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        let shared = self.shared.clone();
        feed::fed(after, |feed| async move {
            shared.feed(prefix, after, feed).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Member, Settings};
    use super::*;

    #[tokio::test]
    async fn a_leader_that_hangs_is_waited_for_once() {
        let folder = tempfile::tempdir().unwrap();
        let settings = Settings {
            listen: "127.0.0.1:0".to_owned(),
            join: Vec::new(),
            folder: folder.path().to_owned(),
        };
        let member = Member::start(settings).await.unwrap();
        member.ready().await;
        let hangs = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let log = Log::new([member.address().to_string()]);
        let read = || {
            log.shared
                .follow(Some(hangs.local_addr().unwrap().to_string()));
            log.submit(Op::Read { prefix: "k".into() })
        };
        read().await.unwrap();
        // A greeting alone may take 2 s.
        timeout(Duration::from_millis(1_900), read())
            .await
            .unwrap()
            .unwrap();
    }
}
