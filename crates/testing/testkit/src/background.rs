//! Threads that observe or disturb a run from beginning to end.

use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A thread that repeats one step until this is dropped, and the state that it shares.
#[derive(Debug)]
pub struct Background<T> {
    state: Arc<Mutex<T>>,
    thread: JoinHandle<()>,
    /// The thread has only a weak reference.
    is_running: Arc<()>,
}

impl<T: Default + Send + 'static> Background<T> {
    /// Sleeps for `pause` before each step. A step locks the state itself, so that it can be slow
    /// without blocking [`Self::state`].
    pub fn repeat(pause: Duration, mut step: impl FnMut(&Mutex<T>) + Send + 'static) -> Self {
        let (state, is_running) = (Arc::default(), Arc::new(()));
        let (shared, owner) = (Arc::clone(&state), Arc::downgrade(&is_running));
        let thread = thread::spawn(move || {
            thread::sleep(pause);
            while owner.strong_count() > 0 {
                step(&shared);
                thread::sleep(pause);
            }
        });
        Self {
            state,
            thread,
            is_running,
        }
    }

    pub fn state(&self) -> MutexGuard<'_, T> {
        self.state.lock().expect("no panic")
    }

    /// Waits for the current step, and returns the state. Panics if a step has panicked.
    pub fn end(self) -> T {
        drop(self.is_running);
        self.thread.join().expect("no panic");
        std::mem::take(&mut self.state.lock().expect("no panic"))
    }
}
