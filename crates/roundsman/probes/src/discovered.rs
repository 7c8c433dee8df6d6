//! Points the probe settings of a discovery source at one discovered target.

use std::borrow::Cow;

use config_reader::{Key, Kind, Node, Position};

use crate::KINDS;

/// The parts of a discovered address, escaped for the config parser, and the source's settings.
pub struct Discovered<'a> {
    /// The scheme, if the address is a URL.
    pub scheme: Option<String>,
    /// Credentials with their `@`, or empty.
    pub userinfo: String,
    /// The host; an IPv6 address is in brackets.
    pub host: String,
    pub port: Option<String>,
    /// The path in the address, or empty.
    pub path: String,
    /// The query with its `?`, or empty.
    pub query: String,
    /// The name for the `Host` header and for TLS, like blackbox_exporter's `hostname` parameter.
    pub hostname: Option<String>,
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
            match entry.name {
                "http" => self.adapt_http(at, &value)?,
                "tcp" if self.setting("tls").is_some_and(|tls| tls != "false") => {
                    self.name_server(at);
                }
                "tcp" if self.setting("starttls").is_some() => self.name_server(at),
                _ => {}
            }
            self.settings.push(pair(at, key, scalar(value)));
        }
        let kind = Kind::Map(self.settings);
        Ok(Node { at, kind })
    }

    /// The text of a setting, which is empty for a list or a mapping.
    fn setting(&self, key: &str) -> Option<&str> {
        match &self.settings.iter().find(|(it, _)| it.text == key)?.1.kind {
            Kind::Scalar { text, .. } => Some(text),
            Kind::List(_) | Kind::Map(_) | Kind::Refused => Some(""),
        }
    }

    fn adapt_http(&mut self, at: Position, url: &str) -> Result<(), String> {
        if let Some(hostname) = self.hostname.clone()
            && !self.nest(at, "headers", "Host", &hostname)
        {
            return Err("'__param_hostname' differs from the probe's 'Host' header".to_owned());
        }
        if url.to_ascii_lowercase().starts_with("https://") {
            self.name_server(at);
        } else if self.setting("follow_redirects") == Some("false") {
            // A list may mix schemes, and these settings are for its other entries.
            self.settings.retain(|(key, _)| key.text != "tls");
        }
        Ok(())
    }

    /// Uses the `hostname` for TLS, unless the probe has a `server_name`.
    fn name_server(&mut self, at: Position) {
        if let Some(hostname) = self.hostname.clone() {
            let name = hostname.split_once(':').map_or(&*hostname, |it| it.0);
            self.nest(at, "tls", "server_name", name);
        }
    }

    /// Adds `key` to the mapping `setting`. Returns false if the key exists with another value.
    fn nest(
        &mut self,
        at: Position,
        setting: &'static str,
        key: &'static str,
        value: &str,
    ) -> bool {
        let old = self.settings.iter().position(|(it, _)| it.text == setting);
        let mut pairs = match old.map(|index| self.settings.remove(index).1.kind) {
            Some(Kind::Map(pairs)) => pairs,
            _ => Vec::new(),
        };
        let own = pairs.iter().find(|it| it.0.text.eq_ignore_ascii_case(key));
        let is_same =
            own.map(|it| matches!(&it.1.kind, Kind::Scalar { text, .. } if text == value));
        if is_same.is_none() {
            pairs.push(pair(at, key, scalar(value.to_owned())));
        }
        self.settings.push(pair(at, setting, Kind::Map(pairs)));
        is_same != Some(false)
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
        let scheme = self.take("scheme");
        let path = self.take("path");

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
            "" => path.as_deref().unwrap_or("/"),
            own => own,
        };
        let userinfo = &self.userinfo;
        let query = if path.contains('?') {
            self.query.replacen('?', "&", 1)
        } else {
            self.query.clone()
        };

        if userinfo.contains(['/', '?', '#']) {
            return Err("percent-encode '/', '?' and '#' in its password".to_owned());
        }
        Ok((
            "url",
            format!("{scheme}://{userinfo}{authority}{path}{query}"),
        ))
    }
}

fn pair<'a>(at: Position, key: &'static str, kind: Kind<'a>) -> (Key<'a>, Node<'a>) {
    let text = Cow::Borrowed(key);
    (Key { at, text }, Node { at, kind })
}

fn scalar<'a>(text: String) -> Kind<'a> {
    let text = Cow::Owned(text);
    let plain = false;
    Kind::Scalar { text, plain }
}
