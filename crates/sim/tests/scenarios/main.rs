//! The simulator's tests, in one executable because each further one costs a link and its own
//! copy of the generic code. `memory` is separate: it replaces the allocator.

mod alerts;
mod files;
mod fleet;
mod fleet_defects;
mod jobs;
mod links;
mod lone;
mod lone_defects;
mod lone_scenarios;
mod sites;
