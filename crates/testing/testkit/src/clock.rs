//! Runs programs at another time.

use std::path::Path;
use std::process::Command;

/// Makes the wall clock of `command` start at `time` in UTC, with the library of the program `faketime`.
///
/// # Panics
/// If `faketime` fails.
pub fn set_clock(command: &mut Command, faketime: &Path, time: &str) {
    // `faketime` would run the program as its child, where signals do not reach it.
    // It refuses to start if a killed process with the same ID has left its semaphore behind.
    let script = "rm -f /dev/shm/sem.faketime_sem_$$ /dev/shm/faketime_shm_$$; \
        exec \"$0\" -m -f +0 printenv LD_PRELOAD";
    let library = crate::run(Command::new("sh").args(["-c", script]).arg(faketime));
    command
        .env("LD_PRELOAD", library.trim())
        .env("FAKETIME", format!("@{time}"))
        .envs([("FAKETIME_DONT_FAKE_MONOTONIC", "1"), ("TZ", "UTC")]);
}
