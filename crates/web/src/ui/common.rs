//! What all pages are built from. Nothing here imports a page.

pub(super) mod assets;
mod banners;
pub(super) mod coverage;
pub(super) mod document;
pub(super) mod form;
pub(super) mod format;
pub(super) mod layout;
pub(super) mod parts;
pub(super) mod period;
pub(super) mod picker;
pub(super) mod timeline;
pub(super) mod viewer;
pub(super) mod yaml;
