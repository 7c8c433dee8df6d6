//! Tests the API and the UI with a fake node: responses against `openapi.json`, metrics with
//! promtool, and pages in a real browser.

mod access;
mod account;
mod browser;
mod changes;
mod editor;
mod fake;
mod forms;
mod hints;
mod import;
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
mod probe;
mod public;
mod random;
mod reports;
mod roles;
mod routes;
mod schema;
mod sessions;
mod settings;
mod sockets;
mod target;
mod tokens;
mod uptime;
mod user;
mod zones;
