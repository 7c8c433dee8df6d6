//! Points the probe settings of a discovery source at one discovered target.

use std::borrow::Cow;

use config_reader::{Key, Kind, Node};

use crate::KINDS;

/// The parts of a discovered address, escaped for the config parser, and the source's settings.
pub struct Discovered<'a> {
    /// The scheme, if the address is a URL.
    pub scheme: Option<String>,
    /// Credentials with their `@`, or empty.
    pub userinfo: String,
    /// The host; an IPv6 address is in brackets.
    pub host: String,
    /// The port in the address.
    pub port: Option<String>,
    /// The path in the address, or empty.
    pub path: String,
    /// The query with its `?`, or empty.
    pub query: String,
    /// The probe's settings, without an address.
    pub settings: Vec<(Key<'a>, Node<'a>)>,
}

impl<'a> Discovered<'a> {
    /// The settings of a probe of this kind, as they would be written in `targets`.
    pub fn into_node(mut self, kind: &Key<'_>) -> Result<Node<'a>, String> {
        let at = kind.at;
        // The target's parser reports an unknown kind, with a suggestion.
        if let Some(entry) = KINDS.iter().find(|entry| entry.name == kind.text) {
            let (key, value) = (entry.from_discovered)(&mut self)?;
            let (text, plain) = (Cow::Owned(value), false);
            let (kind, text) = (Kind::Scalar { text, plain }, Cow::Borrowed(key));
            self.settings.push((Key { at, text }, Node { at, kind }));
        }
        let kind = Kind::Map(self.settings);
        Ok(Node { at, kind })
    }

    /// Removes a setting that only discovery sources have.
    fn take(&mut self, key: &str) -> Option<String> {
        let at = self.settings.iter().position(|(it, _)| it.text == key)?;
        match self.settings.remove(at).1.kind {
            Kind::Scalar { text, .. } => Some(text.into_owned()),
            Kind::List(_) | Kind::Map(_) | Kind::Refused => None,
        }
    }

    /// The host with its port, if it has one. The setting `port` overrides the address.
    pub(crate) fn authority(&mut self) -> String {
        self.port = self.take("port").or(self.port.take());
        match &self.port {
            Some(port) => format!("{}:{port}", self.host),
            None => self.host.clone(),
        }
    }

    /// `address: HOST:PORT`.
    pub(crate) fn address(&mut self) -> Result<(&'static str, String), String> {
        let authority = self.authority();
        match self.port {
            Some(_) => Ok(("address", authority)),
            None => Err("the address has no port; set 'port' in the probe".to_owned()),
        }
    }

    /// `url`, completed by the settings `scheme` and `path`. Port 443 defaults to `secure`.
    pub(crate) fn url(
        &mut self,
        plain: &str,
        secure: &str,
    ) -> Result<(&'static str, String), String> {
        let authority = self.authority();
        let (scheme, path) = (self.take("scheme"), self.take("path"));
        let usual = if self.port.as_deref() == Some("443") {
            secure
        } else {
            plain
        };
        let scheme = self
            .scheme
            .as_deref()
            .or(scheme.as_deref())
            .unwrap_or(usual);
        let path = match self.path.as_str() {
            "" | "/" => path.as_deref().unwrap_or("/"),
            own => own,
        };
        let Self {
            userinfo, query, ..
        } = &*self;
        if userinfo.contains(['/', '?', '#']) {
            return Err("percent-encode '/', '?' and '#' in its password".to_owned());
        }
        Ok((
            "url",
            format!("{scheme}://{userinfo}{authority}{path}{query}"),
        ))
    }
}
