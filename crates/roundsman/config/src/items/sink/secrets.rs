//! Hides the secrets of a sink from the API, and puts them back into edited settings.
//!
//! Only values that are known to be harmless are shown. Unlike in a config file, no path of a URL is
//! harmless, because a user cannot move it to a variable.

use config_reader::{Decoder, Kind, Message, Node, Position, message, quote_key};
use model::redact::HIDDEN;
use notify::config::kinds;
use serde_json::Value;
use url::Url;

use super::{kind_of, long_form, main_key};
use crate::replicated::literals::is_harmless;
use crate::schema::Mark;
use crate::secrets::{Place, walk};
use crate::section_names::ALERTS;
use crate::tree::node_of;

/// The settings with `***` in place of each secret.
pub(crate) fn hidden(settings: &Value) -> Value {
    let mut shown = settings.clone();
    walk(Place::section(ALERTS), &mut shown, &mut hide);
    if is_user_secret(settings) {
        shown["mail"]["user"] = HIDDEN.into();
    }
    shown
}

/// Some mail services, such as Postmark, use one token as both the user name and the password.
fn is_user_secret(settings: &Value) -> bool {
    let mail = &settings["mail"];
    !mail["user"].is_null() && mail["user"] == mail["password"]
}

fn hide(place: Place<'_>, value: &mut Value) {
    if place.is_public() {
        return;
    }
    let shown = match (place.mark, &*value) {
        (Mark::Template, _) => None,
        (Mark::Host, _) | (_, Value::Null) => return,
        (Mark::Proxy, Value::String(text)) if text == "none" => return,
        (Mark::Url | Mark::Proxy, Value::String(text)) => server_of(text),
        _ => None,
    };
    *value = shown.as_deref().unwrap_or(HIDDEN).into();
}

/// A URL with `***` in place of all but its scheme, host and port.
fn server_of(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let place = &url[url::Position::BeforeHost..url::Position::AfterPort];
    let server = format!("{}://{place}", url.scheme());
    // Some services put the secret in a generated host name.
    (url.has_host() && is_harmless(Mark::Url, &server)).then(|| {
        if text.strip_suffix('/').unwrap_or(text) == server {
            text.to_owned()
        } else {
            format!("{server}/{HIDDEN}")
        }
    })
}

/// Replaces each placeholder with the value at the same place of the `stored` settings. It is an
/// error if there is none, or if the secret would be sent to another destination.
pub(super) fn restore(decoder: &mut Decoder<'_>, root: &mut Node<'_>, stored: Option<&Value>) {
    let real = long_form(stored.unwrap_or(&Value::Null));
    let mut restored = Vec::new();
    let mut visitor = Restorer {
        decoder,
        restored: &mut restored,
    };
    visitor.visit("", "", root, (&hidden(&real), &real));

    let new = long_form(&root.clone().into_value());
    // Beside another password, the restored user name would be shown.
    if is_user_secret(&real) && !is_user_secret(&new) {
        let user = quote_key("user");
        for (at, key) in restored.iter().filter(|it| it.1 == user) {
            let message = message!(
                "{}: the password was changed; enter the user name in place of {HIDDEN}",
                key
            );
            decoder.error(*at, message);
        }
    }

    if destination(&new) != destination(&real) {
        for (at, key) in restored {
            let message = message!(
                "{}: the destination was changed, and a stored secret is not sent to a new one; \
                 enter it again in place of {HIDDEN}",
                key
            );
            decoder.error(at, message);
        }
    }
}

/// The values that decide who receives the secrets. Servers can be shared, so the path, the TLS server
/// name and the `Host` header count too.
fn destination(settings: &Value) -> Vec<&Value> {
    let own = &settings[kind_of(settings)];
    let headers = own["headers"].as_object().into_iter().flatten();
    let hosts = headers.filter(|(name, _)| name.eq_ignore_ascii_case("host"));
    let mut all = vec![
        &own["url"],
        &own["server"],
        &own["tls"],
        &settings["proxy"],
        &settings["tls"],
    ];
    all.extend(hosts.map(|(_, value)| value));
    all
}

struct Restorer<'a, 'e> {
    decoder: &'a mut Decoder<'e>,
    /// The position and quoted key of each restored value.
    restored: &'a mut Vec<(Position, Message)>,
}

impl Restorer<'_, '_> {
    /// `before` is the stored value at this place, as it is shown and as it is.
    fn visit(&mut self, parent: &str, key: &str, node: &mut Node<'_>, before: (&Value, &Value)) {
        // These templates are never hidden, and asterisks are markup in them.
        if (parent, key) == ("", "message") {
            return;
        }

        let is_short = parent.is_empty() && kinds().any(|kind| kind == key);
        let (shown, real) = match &node.kind {
            Kind::Scalar { text, .. } if is_short => {
                let main = main_key(key, text);
                (&before.0[main], &before.1[main])
            }
            Kind::List(_) if is_short => (&before.0["url"], &before.1["url"]),
            _ => before,
        };

        match &mut node.kind {
            Kind::Scalar { text, .. } => {
                let is_bare = text.trim() == HIDDEN;
                // Asterisks are markup in a template.
                let is_template = parent == "body" || key == "body";
                if !is_bare && (is_template || !text.contains(HIDDEN)) {
                    return;
                }
                let name = quote_key(key);
                if real.is_string() && *shown == **text || is_bare && !real.is_null() {
                    node.kind = node_of(real).kind;
                    self.restored.push((node.at, name));
                } else {
                    let message = message!(
                        "{}: no stored secret matches this value with {HIDDEN}; enter the whole value",
                        name
                    );
                    self.decoder.error(node.at, message);
                }
            }
            Kind::Map(pairs) => {
                let outer = if parent == "body" { parent } else { key };
                for (inner, value) in pairs {
                    let inner = &*inner.text;
                    self.visit(outer, inner, value, (&shown[inner], &real[inner]));
                }
            }
            Kind::List(items) => {
                // The items are not short forms themselves.
                let outer = if is_short { key } else { parent };
                for (at, item) in items.iter_mut().enumerate() {
                    // A list of one equals its item.
                    let [shown, real] = [shown, real].map(|it| match it {
                        Value::String(_) if at == 0 => it,
                        _ => &it[at],
                    });
                    self.visit(outer, key, item, (shown, real));
                }
            }
            Kind::Refused => {}
        }
    }
}
