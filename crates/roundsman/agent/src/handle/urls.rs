//! The URLs at which browsers reach the web UI and the status pages.

use std::sync::Arc;

use config::public_paths::{self, base_url};
use config::status_page::StatusPage;

use super::NodeHandle;
use super::public_host::is_internal;

impl NodeHandle {
    /// The UI's base URL, without a trailing slash.
    #[must_use]
    pub fn page(&self) -> Arc<str> {
        if let Some(url) = self.url() {
            return base_url(&url).into();
        }
        let address = self.identity.address;
        let scheme = match self.settings().secured {
            Some(_) => "https",
            None => "http",
        };
        if address.ip().is_unspecified() {
            format!("{scheme}://{}:{}", self.identity.name, address.port()).into()
        } else {
            format!("{scheme}://{address}").into()
        }
    }

    /// The UI's path prefix behind a reverse proxy, such as `/checks`; empty without one.
    #[must_use]
    pub fn prefix(&self) -> String {
        public_paths::prefix(self.url().as_deref().unwrap_or_default()).to_owned()
    }

    /// The base URL at which visitors reach `/status`, without a trailing slash.
    #[must_use]
    pub fn public_page(&self) -> Arc<str> {
        let page = self.status_page();
        page.url
            .as_deref()
            .map_or_else(|| self.page(), |url| base_url(url).into())
    }

    /// The URL at which visitors reach `page`, without a trailing slash.
    pub fn url_of(&self, page: &StatusPage) -> String {
        match (&page.name, &page.url, &page.host) {
            (Some(_), Some(url), _) => url.to_string(),
            (_, None, Some(host)) => format!("https://{host}"),
            _ => format!("{}{}", self.public_page(), page.path),
        }
    }

    /// The address of a page for links that leave it, as in mails and feeds. `None` unless a configured one is
    /// meant for visitors. That of the web UI is not if it is internal, or if pages have a listener of their own.
    #[must_use]
    pub fn public_url(&self, page: &StatusPage) -> Option<String> {
        let is_stated =
            page.host.is_some() || page.url.is_some() || self.status_page().url.is_some();
        let is_shared = !self.settings().has_public_listener
            && self.url().is_some_and(|url| !is_internal(&url));
        (is_stated || is_shared).then(|| self.url_of(page))
    }
}
