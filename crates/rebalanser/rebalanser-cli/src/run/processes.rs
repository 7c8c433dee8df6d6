//! Finds the processes that a command has started, after their guard is gone.
//!
//! Each guard has a [`Mark`] that its descendants inherit in two ways. One is an environment variable, which `env -i`
//! and programs that set their process title remove. The other is the soft limit `RLIMIT_LOCKS`, which Linux has not
//! enforced since 2.4.25. It survives `exec`, `setsid` and a change of user, and `/proc` shows it to every user.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::process::{Pid, getpid};

/// The variable that carries a [`Mark`].
pub(crate) const MARK_VARIABLE: &str = "REBALANSER_MARK";

/// Identifies this `run` process in its marks. It is below 2^31, so that a mark is a positive `i64`.
pub(crate) static RUN_ID: LazyLock<u32> = LazyLock::new(|| {
    let random = RandomState::new().hash_one(0);
    (random >> 33).max(1) as u32
});

/// Identifies one guard: the [`RUN_ID`] in the upper half, and a serial number in the lower half.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark(pub(crate) u64);

impl Mark {
    pub(crate) fn next() -> Self {
        static SERIAL: AtomicU32 = AtomicU32::new(0);
        Self(u64::from(*RUN_ID) << 32 | u64::from(SERIAL.fetch_add(1, Ordering::Relaxed)))
    }

    pub(crate) fn run_id(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// Marks this process and its future descendants. If the hard limit is finite, only the variable marks them.
    pub(crate) fn apply(self) {
        #[cfg(target_os = "linux")]
        {
            use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
            let current = Some(self.0);
            let maximum = getrlimit(Resource::Locks).maximum;
            let _ = setrlimit(Resource::Locks, Rlimit { current, maximum });
        }
    }
}

/// A process as `/proc` shows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) group: i32,
    /// In clock ticks since boot.
    pub(crate) start_time: u64,
    /// It has exited and has not been reaped. That lasts forever in a container whose PID 1 reaps nothing.
    pub(crate) is_zombie: bool,
}

impl Process {
    pub(crate) fn read(pid: Pid) -> Option<Self> {
        let stat = file(pid, "stat");
        // The program's name may contain anything, including parentheses.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        Some(Self {
            pid,
            group: fields.get(2)?.parse().ok()?,
            start_time: fields.get(19)?.parse().ok()?,
            // A process whose main thread has exited has this state while its other threads still run.
            is_zombie: fields[0] == "Z" && matches!(fields[17], "0" | "1"),
        })
    }

    /// The mark in its limits and the mark in its environment. They are normally equal.
    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> + use<> {
        let limits = file(self.pid, "limits");
        let limit = limits.split_once("Max file locks");
        let limit = limit.and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
        let variable = self.variable(MARK_VARIABLE);
        let variable = variable.and_then(|mark| mark.parse().ok());
        limit.into_iter().chain(variable).map(Mark)
    }

    /// A variable of the environment that it started with.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let environment = file(self.pid, "environ");
        let mut entries = environment.split('\0');
        let value = entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
        value.map(str::to_owned)
    }

    pub(crate) fn is_guard(&self) -> bool {
        file(self.pid, "cmdline").starts_with("rebalanser\0guard\0")
    }
}

/// Empty if the process is gone or the file is not readable.
fn file(pid: Pid, name: &str) -> String {
    let bytes = persistently(|| fs::read(format!("/proc/{}/{name}", pid.as_raw_pid())));
    String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
}

/// Retries while descriptors or memory are exhausted, because that must not look like the absence of a process.
fn persistently<T>(read: impl Fn() -> io::Result<T>) -> Option<T> {
    loop {
        match read().map_err(|error| Errno::from_io_error(&error)) {
            Err(Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) => {
                thread::sleep(Duration::from_millis(20))
            }
            result => return result.ok(),
        }
    }
}

/// Whether `/proc` is mounted and belongs to this process's PID namespace.
pub(crate) fn are_visible() -> bool {
    let own = getpid().as_raw_pid().to_string();
    fs::read_link("/proc/self").is_ok_and(|link| link.as_os_str() == own.as_str())
}

/// The children of a process, including the orphans that it has adopted.
pub(crate) fn children_of(parent: Pid) -> Vec<Pid> {
    // The ids in the `/proc` of another PID namespace would refer to other processes here.
    if !are_visible() {
        return Vec::new();
    }

    let tasks = fs::read_dir(format!("/proc/{}/task", parent.as_raw_pid()));
    let tasks = tasks.into_iter().flatten().flatten();
    let lists = tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
    let all = lists.collect::<Vec<_>>().join(" ");

    all.split_whitespace()
        .filter_map(|pid| Pid::from_raw(pid.parse().ok()?))
        .collect()
}

/// The live processes that match, without this one. Reads all of `/proc`, so call it on a blocking thread.
pub(crate) fn find(matches: impl Fn(&Process) -> bool) -> Vec<Process> {
    if !are_visible() {
        return Vec::new();
    }
    let scan = || -> Vec<Process> {
        let entries = persistently(|| fs::read_dir("/proc"))
            .into_iter()
            .flatten()
            .flatten();
        entries
            .filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
            .filter(|pid| *pid != getpid())
            .filter_map(Process::read)
            .filter(|process| !process.is_zombie && matches(process))
            .collect()
    };
    // One scan can miss a process that forks and exits while the scan runs.
    let found = scan();
    if found.is_empty() { scan() } else { found }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_process_is_found_until_it_is_a_zombie() {
        let mark = Mark::next();
        assert_eq!(mark.run_id(), *RUN_ID);
        let mut command = std::process::Command::new("sleep");
        command.arg("60").env(MARK_VARIABLE, mark.0.to_string());
        let mut child = command.spawn().unwrap();
        let count_becomes = |count: usize| {
            (0..1_000).any(|_| {
                thread::sleep(Duration::from_millis(5));
                find(|process| process.marks().any(|own| own == mark)).len() == count
            })
        };
        assert!(count_becomes(1));
        child.kill().unwrap();
        assert!(count_becomes(0));
        child.wait().unwrap();
    }
}
