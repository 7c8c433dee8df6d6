//! The simulator's tests, in one executable because each further one costs a link and its own
//! copy of the generic code. `memory` is separate: it replaces the allocator.

mod defect_list;
mod defects;
mod files;
mod forecast;
mod generated;
mod incidents;
mod jobs;
mod links;
mod listed;
mod machines;
mod model;
mod recency;
mod scale;
mod script;
mod streaks;
