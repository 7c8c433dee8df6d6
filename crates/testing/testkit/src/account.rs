//! Reads a process's resource usage from `/proc`.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};

/// CPU time of process `pid` so far, in seconds; zero when it is gone. Resolution: one tick, 10 ms.
#[must_use]
pub fn cpu_seconds(pid: u32) -> f64 {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let ticks = ticks(&text).unwrap_or(0);
    ticks as f64 / rustix::param::clock_ticks_per_second() as f64
}

/// User and system ticks: fields 14 and 15, counted after the name, which may contain any character.
fn ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// Resident memory of process `pid` in KiB.
#[must_use]
pub fn rss_kib(pid: u32) -> u64 {
    read_field(&format!("/proc/{pid}/status"), "VmRSS:").unwrap_or(0)
}

/// The highest resident memory of process `pid` since it started or since [`reset_peak`], in KiB.
#[must_use]
pub fn peak_kib(pid: u32) -> u64 {
    read_field(&format!("/proc/{pid}/status"), "VmHWM:").unwrap_or(0)
}

/// Sets the peak resident memory of process `pid` to its current resident memory.
pub fn reset_peak(pid: u32) -> Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5").context("cannot reset the peak memory")
}

/// The memory that the machine can still provide, in KiB.
pub fn available_kib() -> Result<u64> {
    read_field("/proc/meminfo", "MemAvailable:")
}

/// The bytes that process `pid` has sent to the block layer.
pub fn bytes_written(pid: u32) -> Result<u64> {
    read_field(&format!("/proc/{pid}/io"), "write_bytes:")
}

fn read_field(path: &str, key: &str) -> Result<u64> {
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
    field(&text, key).with_context(|| format!("{path} has no {key}"))
}

/// The first number on the line that starts with `key`.
fn field(text: &str, key: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[derive(Debug)]
pub struct Thread {
    /// The kernel's thread id.
    pub id: u32,
    /// The thread's name, cut to 15 bytes.
    pub name: String,
    schedstat: File,
}

impl Thread {
    /// The current threads of process `pid`, ordered by id.
    #[must_use]
    pub fn all_of(pid: u32) -> Vec<Self> {
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter();
        let open = |task: fs::DirEntry| {
            let name = fs::read_to_string(task.path().join("comm")).ok()?;
            Some(Self {
                id: task.file_name().to_str()?.parse().ok()?,
                name: name.trim_end().to_owned(),
                schedstat: File::open(task.path().join("schedstat")).ok()?,
            })
        };
        let mut threads: Vec<Self> = tasks.flatten().flatten().filter_map(open).collect();
        threads.sort_by_key(|thread| thread.id);
        threads
    }

    /// Its CPU time so far, in nanoseconds, or `None` if it has ended.
    #[must_use]
    pub fn cpu_ns(&self) -> Option<u64> {
        self.counter(0)
    }

    /// How long it has waited for a CPU so far, in nanoseconds, or `None` if it has ended.
    #[must_use]
    pub fn waited_ns(&self) -> Option<u64> {
        self.counter(1)
    }

    fn counter(&self, nth: usize) -> Option<u64> {
        let mut buffer = [0; 64];
        let read = self.schedstat.read_at(&mut buffer, 0).ok()?;
        let text = str::from_utf8(&buffer[..read]).ok()?;
        text.split_whitespace().nth(nth)?.parse().ok()
    }
}

/// How long core `core` was busy so far, in seconds, by all processes.
#[must_use]
pub fn core_busy_seconds(core: u32) -> f64 {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let name = format!("cpu{core} ");
    let line = text.lines().find_map(|line| line.strip_prefix(&name));
    let fields: Vec<u64> = line
        .unwrap_or_default()
        .split_whitespace()
        .take(8)
        .map(|field| field.parse().unwrap_or(0))
        .collect();
    let idle: u64 = fields.iter().skip(3).take(2).sum();
    let busy = fields.iter().sum::<u64>() - idle;
    busy as f64 / rustix::param::clock_ticks_per_second() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_may_contain_spaces_and_brackets() {
        let stat = "12 (a) b) c) S 1 12 12 0 -1 4194560 100 0 0 0 30 12 0 0 20 0 1";
        assert_eq!(ticks(stat), Some(42));
        assert_eq!(ticks(""), None);
    }

    #[test]
    fn a_field_is_found_by_the_start_of_its_line() {
        let io = "cancelled_write_bytes: 7\nwrite_bytes: 4096\nVmRSS:\t  12 kB\n";
        assert_eq!(field(io, "write_bytes:"), Some(4_096));
        assert_eq!(field(io, "VmRSS:"), Some(12));
        assert_eq!(field(io, "VmHWM:"), None);
    }

    #[test]
    fn the_main_thread_is_listed_with_its_cpu_time() {
        let pid = std::process::id();
        let threads = Thread::all_of(pid);
        let main = threads.iter().find(|thread| thread.id == pid).unwrap();
        assert!(main.cpu_ns().is_some());
    }

    #[test]
    fn this_process_uses_memory() {
        assert!(rss_kib(std::process::id()) > 0);
    }
}
