//! Records traces of the real state machines in a directory, for `cargo xtask specs` to check.
//!
//! The specs must accept the `good_…` traces and reject the `bad_…` ones, which have a defect.

use std::path::PathBuf;
use std::{env, fs, io};

use sim_protocols::membership::EdgeDefect;
use sim_protocols::spec_trace;
use store::Defect as Rule;

/// The store defects that are visible in a trace.
const DEFECTS: [(&str, Rule); 6] = [
    ("truncated", Rule::TruncateAndAdvance),
    ("no_collapse", Rule::NoCollapse),
    ("floor_ignored", Rule::FloorIgnored),
    ("cleared_early", Rule::ContextClearedEarly),
    ("counter_rolled_back", Rule::CounterRolledBack),
    ("deletes_without_dots", Rule::DeletesWithoutDots),
];

fn main() -> io::Result<()> {
    let mut arguments = env::args().skip(1);
    let folder = PathBuf::from(
        arguments
            .next()
            .unwrap_or_else(|| "target/specs/recorded".into()),
    );
    let seeds: u64 = arguments
        .next()
        .and_then(|word| word.parse().ok())
        .unwrap_or(3);

    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder)?;

    for seed in 0..seeds {
        let trace = spec_trace::membership(seed, None);
        fs::write(folder.join(format!("good_membership_{seed}.trace")), trace)?;
        let trace = spec_trace::store(seed, None);
        fs::write(folder.join(format!("good_store_{seed}.trace")), trace)?;
    }

    let trace = spec_trace::membership(0, Some(EdgeDefect::ForgetsDeadSoon));
    fs::write(folder.join("bad_membership_forgets_dead_soon.trace"), trace)?;
    for (name, rule) in DEFECTS {
        let trace = spec_trace::store(0, Some(rule));
        fs::write(folder.join(format!("bad_store_{name}.trace")), trace)?;
    }
    Ok(())
}
