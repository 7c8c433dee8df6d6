//! What all pages are built from. Nothing here imports a page.

pub(super) mod assets;
pub(super) mod banners;
mod config_advice;
pub(super) mod coverage;
pub(super) mod document;
pub(super) mod form;
pub(super) mod format;
pub(super) mod history;
pub(super) mod labels;
pub(super) mod layout;
mod navigation;
pub(super) mod parts;
pub(crate) mod password;
pub(super) mod picker;
pub(super) mod review;
pub(super) mod timeline;
pub(super) mod undo;
pub(super) mod units;
pub(super) mod untouched;
pub(super) mod viewer;

pub(super) use service::targets::wording as failure;
