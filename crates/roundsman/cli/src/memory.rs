//! The allocator, and the return of free memory to the system.

use std::ops::Deref;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// See the root `Cargo.toml` for the reason.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

const RELEASE_EVERY: Duration = Duration::from_secs(10);

/// Returns the memory of a reload or a mass outage to the system soon after it is freed.
///
/// mimalloc does that only while threads allocate new pages, which a node in its steady state does not.
pub(crate) fn release_periodically() {
    let release = || {
        loop {
            thread::sleep(RELEASE_EVERY);
            mimalloc::collect(true);
        }
    };
    let _ = thread::Builder::new().name("memory".into()).spawn(release);
}

/// A value that is freed by the thread that called [`lend`].
pub(crate) struct Loan<T> {
    // Fields are dropped in this order, so the lender's reference is the last one.
    value: Arc<T>,
    _wakes_lender: mpsc::Sender<()>,
}

impl<T> Deref for Loan<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Passes `value` to another thread with `send`, blocks until that thread drops the loan, and then frees it.
///
/// With mimalloc, a large block can stay resident unless the thread that allocated it also frees it.
pub(crate) fn lend<T>(value: T, send: impl FnOnce(Loan<T>)) {
    let value = Arc::new(value);
    let (sender, dropped) = mpsc::channel();
    send(Loan {
        value: Arc::clone(&value),
        _wakes_lender: sender,
    });
    let _ = dropped.recv();
}

#[cfg(test)]
mod tests {
    use super::*;

    struct ReportsDrop(mpsc::Sender<thread::ThreadId>);

    impl Drop for ReportsDrop {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[test]
    fn a_lent_value_is_freed_by_the_lender() {
        let (sender, freed_by) = mpsc::channel();
        lend(ReportsDrop(sender), |loan| {
            thread::spawn(move || {
                thread::sleep(Duration::from_millis(50));
                drop(loan);
            });
        });
        assert_eq!(freed_by.recv().unwrap(), thread::current().id());
    }
}
