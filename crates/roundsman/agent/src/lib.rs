//! Runs one [`health`] node: its event loop, storage and telemetry.
//!
//! Start reading at `driver.rs`. The `health` crate schedules checks and decides their status; this
//! crate performs the I/O. Each module imports only from the layers below it:
//!
//! 1. [`driver`] (the event loop) and [`discover`] (target discovery), which the binary starts after the
//!    [migrations](storage::migrations) of the data directory.
//! 2. [`handle`]: the state that the driver publishes and the requests that it accepts.
//! 3. [`storage`], [`telemetry`] and [`upgrade`].

pub mod discover;
pub mod driver;
pub mod handle;
pub mod storage;
pub mod telemetry;
pub mod upgrade;
