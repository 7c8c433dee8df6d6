//! Proves that the previous process with this member's name is gone, so that this one can replace it at once.
//!
//! A member stores its [`Identity`] in the registry. The proof requires the same boot of the same machine, the same PID
//! and time namespaces and the same user, that the process has exited, and that none of its descendants is alive.
//! Without a proof the name is free after the TTL, or with `--silence wait` after `rebalanser forget`.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use rebalanser::Group;
use rebalanser::protocol::SessionId;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, getuid, kill_process, test_kill_process};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::processes::{self, Mark, Process, RUN_ID};

/// How often the registry is read while the name is taken.
const READ_INTERVAL: Duration = Duration::from_secs(3);
/// How often the local processes are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a proof may delay the first attempt to join.
const FIRST_ATTEMPT: Duration = Duration::from_secs(1);

/// One process among all that any machine ever runs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Identity {
    /// The boot id, the PID namespace, the user id, and the time namespace, which shifts the start times that `/proc`
    /// shows. A process id and its start time mean nothing outside them.
    scope: String,
    /// See [`RUN_ID`].
    run_id: u32,
    pid: Pid,
    start_time: u64,
}

/// This process's identity, for the registry. `None` without a usable `/proc`.
pub(crate) fn own() -> Option<String> {
    if !processes::are_visible() {
        return None;
    }
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let pids = fs::read_link("/proc/self/ns/pid").ok()?;
    // Kernels before 5.6 have no time namespaces.
    let time = fs::read_link("/proc/self/ns/time").unwrap_or_else(|_| "-".into());
    let scope = format!("{} {} {}", boot.trim(), pids.display(), getuid().as_raw());
    let pid = getpid().as_raw_pid();
    let start_time = Process::read(getpid())?.start_time;
    let (time, run_id) = (time.display(), *RUN_ID);
    Some(format!("{scope} {time} {run_id} {pid} {start_time}"))
}

impl Identity {
    fn parse(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.split(' ').collect();
        let [_, _, _, _, run_id, pid, start_time] = fields[..] else {
            return None;
        };
        Some(Self {
            scope: fields[..4].join(" "),
            run_id: run_id.parse().ok()?,
            pid: Pid::from_raw(pid.parse().ok().filter(|pid| *pid > 0)?)?,
            start_time: start_time.parse().ok()?,
        })
    }

    /// The identity in `text`, if this process can observe that one.
    fn local(text: &str) -> Option<Self> {
        let theirs = Self::parse(text)?;
        let ours = Self::parse(&own()?)?;
        (theirs.scope == ours.scope).then_some(theirs)
    }

    fn has_exited(&self) -> bool {
        if test_kill_process(self.pid) == Err(Errno::SRCH) {
            return true;
        }
        // A different start time means that another process has the id now.
        Process::read(self.pid)
            .is_some_and(|process| process.is_zombie || process.start_time != self.start_time)
    }

    /// Whether no descendant is alive. Those that have a guard get their time to stop; the others are killed.
    fn clean_up(&self) -> bool {
        let mark = |process: &Process| process.marks().find(|mark| mark.run_id() == self.run_id);
        let alive = processes::find(|process| mark(process).is_some());
        let guards = alive.iter().filter(|process| process.is_guard());
        let guarded: BTreeSet<Mark> = guards.filter_map(mark).collect();

        for process in &alive {
            if mark(process).is_some_and(|mark| !guarded.contains(&mark))
                && kill_process(process.pid, Signal::KILL).is_ok()
            {
                let pid = process.pid.as_raw_pid();
                warn!(
                    event = "orphan_killed",
                    pid, "killed a process that the previous run left behind"
                );
            }
        }

        alive.is_empty()
    }
}

/// The name of a member, and where it is registered.
#[derive(Clone, Debug)]
pub(crate) struct Predecessor {
    pub(crate) group: Group,
    pub(crate) name: String,
}

impl Predecessor {
    /// As [`Self::gone`], but returns `None` unless the proof takes only a moment, as it does after a crash.
    pub(crate) async fn gone_now(&self) -> Option<SessionId> {
        let proof = async {
            let (session, identity) = self.holder().await?;
            self.await_exit(identity?).await;
            Some(session)
        };
        timeout(FIRST_ATTEMPT, proof).await.ok()?
    }

    /// Returns the session that holds the name, other than `known`, once its process and all descendants are provably
    /// gone. Keeps trying while the registry is unreachable.
    pub(crate) async fn gone(&self, known: Option<SessionId>) -> SessionId {
        let mut reported = None;
        loop {
            let holder = self
                .holder()
                .await
                .filter(|(session, _)| Some(*session) != known);
            let Some((session, identity)) = holder else {
                sleep(READ_INTERVAL).await;
                continue;
            };

            if reported.replace(session) != Some(session) {
                report(&self.name, identity.as_ref());
            }

            let Some(identity) = identity else {
                sleep(READ_INTERVAL).await;
                continue;
            };
            if timeout(READ_INTERVAL, self.await_exit(identity))
                .await
                .is_ok()
            {
                return session;
            }
        }
    }

    /// The other session that holds the name, and its process if that is a local one.
    async fn holder(&self) -> Option<(SessionId, Option<Identity>)> {
        let view = self.group.view().await.ok()?;
        let record = &view.cards.get(self.name.as_str())?.value;
        let process = record.process.as_deref();
        if process.is_some() && process == own().as_deref() {
            return None;
        }
        Some((record.life?, process.and_then(Identity::local)))
    }

    async fn await_exit(&self, identity: Identity) {
        loop {
            let identity = identity.clone();
            let check = move || identity.has_exited() && identity.clean_up();
            if spawn_blocking(check).await.unwrap_or(false) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn report(member: &str, identity: Option<&Identity>) {
    match identity {
        Some(identity) => info!(
            event = "predecessor_running",
            member,
            pid = identity.pid.as_raw_pid(),
            "waiting for the local process with this name, and its commands, to exit"
        ),
        None => warn!(
            event = "predecessor_unknown",
            member,
            "this member's name is held by a process that cannot be inspected (another \
                 machine, container or user, or before a reboot); if that process is gone, \
                 the name is released after its TTL, or by `rebalanser forget` if it used \
                 --silence wait"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This process's identity with some fields replaced.
    fn identity(changes: &[(usize, &str)]) -> Option<Identity> {
        let own = own().unwrap();
        let mut fields: Vec<&str> = own.split(' ').collect();
        for (at, value) in changes {
            fields[*at] = value;
        }
        Identity::local(&fields.join(" "))
    }

    #[test]
    fn only_a_process_in_the_same_boot_namespaces_and_user_is_local() {
        assert!(identity(&[]).is_some());
        for field in 0..4 {
            assert_eq!(identity(&[(field, "other")]), None, "field {field}");
        }
        assert_eq!(identity(&[(5, "-1")]), None);
        assert_eq!(Identity::local("nonsense"), None);
    }

    #[test]
    fn a_process_has_exited_if_its_id_is_free_or_reused() {
        assert!(!identity(&[]).unwrap().has_exited());
        assert!(identity(&[(6, "1")]).unwrap().has_exited());
        let mut child = std::process::Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let pid = child.id().to_string();
        assert!(identity(&[(5, &pid)]).unwrap().has_exited());
    }
}
