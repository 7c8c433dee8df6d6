//! The public status pages, and the pages that configure them and post their notices.

pub(super) mod notices;
pub(super) mod page_settings;
pub(super) mod public;
