//! The names of the cluster-wide sections. That of `maintenance` is in [`model::section`].

pub const ALERTS: &str = "alerts";
pub const DISCOVER: &str = "discover";
pub const STATUS_PAGE: &str = "status_page";
pub const STATUS_PAGES: &str = "status_pages";
