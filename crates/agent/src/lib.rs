//! Runs one [`health`] node: its event loop, storage, HTTP API and web UI.
//!
//! Start reading at `driver.rs`. The `health` crate schedules checks and decides their status; this
//! crate performs the I/O. Each module imports only from the layers below it:
//!
//! 1. `run`: startup, signals and shutdown.
//! 2. `driver` (the event loop), [`web`] (API and UI) and `discover` (target discovery).
//! 3. [`handle`]: the state that the driver publishes and the requests that it accepts.
//! 4. [`storage`] and [`telemetry`].

mod discover;
mod driver;
pub mod handle;
mod run;
pub mod storage;
pub mod telemetry;
pub mod web;

pub use run::{
    DATA_DIR, EarlySignals, RunError, RunOptions, TOKEN_FILE, check, check_complete, run,
};
