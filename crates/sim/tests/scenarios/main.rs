//! The simulator's tests, in one executable because each further one costs a link and its own
//! copy of the generic code. `memory` is separate: it replaces the allocator.

mod alerts;
mod files;
mod fleet;
mod fleet_defects;
mod groups;
mod groups_defects;
mod history;
mod jobs;
mod links;
mod lone;
mod lone_defects;
mod lone_scenarios;
mod membership;
mod membership_defects;
mod membership_scenarios;
mod sites;
mod store;
mod store_defects;
mod store_promises;
mod store_spread;
