//! A browser without scripts, which submits forms as they are shown.

use std::collections::BTreeMap;

use crate::support::client::{Response, TOKEN, request};
use crate::support::node::Node;

/// A session of an administrator.
pub(super) struct Browser<'a> {
    node: &'a Node,
    cookie: String,
}

impl<'a> Browser<'a> {
    pub(super) fn sign_in(node: &'a Node) -> Self {
        let response = request(
            "POST",
            &node.url("/sign-in"),
            &[],
            &format!("token={TOKEN}"),
        );
        let cookie = response.cookie();

        Self { node, cookie }
    }

    pub(super) fn open(&self, path: &str) -> String {
        self.send("GET", path, "").text
    }

    /// Submits the main form of `page` to `path`, with these fields changed. An empty value clears a checkbox.
    /// Returns the next page.
    pub(super) fn submit(&self, page: &str, path: &str, changes: &[(&str, &str)]) -> String {
        let mut fields = fields_of(page);
        for &(name, value) in changes {
            fields.insert(name.to_owned(), value.to_owned());
        }
        fields.retain(|_, value| !value.is_empty());

        let pairs = fields.iter().map(|(name, value)| {
            let [name, value] = [name, value].map(|text| encoded(text));
            format!("{name}={value}")
        });
        let response = self.send("POST", path, &Vec::from_iter(pairs).join("&"));
        match response.status {
            303 => self.open(response.header("location")),
            _ => response.text,
        }
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let headers = [("cookie", &*self.cookie)];
        request(method, &self.node.url(path), &headers, body)
    }
}

fn encoded(text: &str) -> String {
    let bytes = text.bytes().map(|byte| format!("%{byte:02X}"));
    Vec::from_iter(bytes).concat()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text
        .split_once(start)
        .and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_default().0
}

fn unescaped(html: &str) -> String {
    let text = html.replace("&quot;", "\"").replace("&lt;", "<");
    text.replace("&gt;", ">").replace("&amp;", "&")
}

/// The values that a browser would submit for the inputs and text areas of a page.
fn fields_of(page: &str) -> BTreeMap<String, String> {
    let main = between(page, "<main", "</main>");
    let mut fields = BTreeMap::new();

    for rest in main.split("<input").skip(1) {
        let tag = between(rest, "", ">");
        let is_box = tag.contains("\"checkbox\"") || tag.contains("\"radio\"");
        if tag.contains(" disabled") || is_box && !tag.contains(" checked") {
            continue;
        }

        let value = match between(tag, " value=\"", "\"") {
            "" if is_box => "on",
            value => value,
        };
        fields.insert(unescaped(between(tag, " name=\"", "\"")), unescaped(value));
    }

    for rest in main.split("<textarea").skip(1) {
        let name = between(rest, " name=\"", "\"");
        fields.insert(
            name.to_owned(),
            unescaped(between(rest, ">", "</textarea>")),
        );
    }
    fields
}
