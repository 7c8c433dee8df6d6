//! The names of the cluster-wide sections. That of `maintenance` is in [`model::section`].

/// The name of the `alerts` section.
pub const ALERTS: &str = "alerts";
/// The name of the `discover` section.
pub const DISCOVER: &str = "discover";
/// The name of the `status_page` section.
pub const STATUS_PAGE: &str = "status_page";
/// The name of the `status_pages` section.
pub const STATUS_PAGES: &str = "status_pages";
