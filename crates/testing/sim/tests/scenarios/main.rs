//! The simulator's tests. They share one executable, because each extra executable needs its own linker run
//! and its own copy of the generic code. Only `memory` is separate, because it replaces the allocator.

mod allowances;
mod defect_list;
mod defects;
mod domains;
mod files;
mod forecast;
mod generated;
mod holds;
mod incident_kinds;
mod incidents;
mod items;
mod jobs;
mod journal;
mod links;
mod listed;
mod machines;
mod model;
mod pages;
mod paths;
mod recency;
mod retries;
mod rings;
mod scale;
mod script;
mod streaks;
mod warnings;

/// The program's allocator, with which simulations take less time than with glibc's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
