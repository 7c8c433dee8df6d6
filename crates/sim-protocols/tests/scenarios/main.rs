//! All tests are in one executable, because each further one costs a link.

mod groups;
mod groups_defects;
mod history;
mod membership;
mod membership_defects;
mod membership_scenarios;
mod store;
mod store_defects;
mod store_spread;
