//! How long a node's work takes, in proportion to the items that it processes.

use base::Duration;
use health::{Input, Output};

const fn micros(count: usize, each: u64) -> Duration {
    Duration::from_micros(count as u64 * each)
}

/// The time that the event loop spends on an input, apart from its outputs.
pub(super) fn of_input(input: &Input) -> Duration {
    let items = match input {
        Input::Restored(records) => micros(records.len(), 5),
        Input::Received(.., bytes) => micros(bytes.len() / 32, 1),
        _ => Duration::ZERO,
    };
    items + micros(1, 5)
}

/// The time that the event loop spends on producing and executing an output.
pub(super) fn of_output(output: &Output) -> Duration {
    match output {
        Output::Persist { writes, .. } => micros(writes.len(), 12),
        Output::Send(.., bytes) => micros(2 + bytes.len() / 128, 1),
        Output::Define(..) | Output::Undefine(_) => micros(1, 7),
        Output::Probe(_) | Output::Event(_) | Output::ZoneEvent(_) => micros(1, 5),
        _ => micros(1, 1),
    }
}

/// The time that the disk thread spends on records, apart from the commit.
pub(super) const fn of_records(count: usize) -> Duration {
    micros(count, 10)
}
