//! Tests the API and the UI with a fake node: responses against `openapi.json`, metrics with
//! promtool, and pages in a real browser.

mod access;
mod browser;
mod bulk_change;
mod editor;
mod fake;
mod incidents;
mod layers;
mod maintenance;
mod metrics;
mod named_pages;
mod notices;
mod notifications;
mod observed;
mod openapi;
mod overview;
mod page;
mod page_settings;
mod pickers;
mod probe;
mod public;
mod random;
mod reports;
mod roles;
mod routes;
mod schema;
mod sessions;
mod sockets;
mod target;
mod tokens;
mod uptime;
mod user;
mod zones;
