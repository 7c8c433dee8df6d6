//! The allocator, and the return of free memory to the system.

use std::thread;
use std::time::Duration;

/// See the root `Cargo.toml` for the reason.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

const RELEASE_EVERY: Duration = Duration::from_secs(10);

/// Returns the memory of a reload or a mass outage to the system soon after it is freed.
///
/// mimalloc does that only while threads allocate new pages or exit, and a node in its steady state
/// does neither. Its function for this purpose needs `unsafe`, so a short-lived thread triggers it.
pub(crate) fn release_periodically() {
    let release = || {
        loop {
            thread::sleep(RELEASE_EVERY);
            let allocate = || drop(std::hint::black_box(Box::new(0_u8)));
            // Without a thread, the memory only stays resident for longer.
            let _ = thread::Builder::new()
                .spawn(allocate)
                .map(thread::JoinHandle::join);
        }
    };
    let _ = thread::Builder::new().name("memory".into()).spawn(release);
}
