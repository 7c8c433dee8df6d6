//! The `warn`, `depends_on` and `notify` keys of a target.

use std::collections::BTreeSet;
use std::sync::Arc;

use config_reader::yaml::Kind;
use config_reader::{
    Decoder, Fields, Object, escape, message, put, put_duration, put_object, term,
};
use model::alerting::Sink;
use model::{Alerting, check_name};

/// Returns `None` if no key has a value. `inherited` applies without `notify`.
pub(crate) fn read(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    inherited: &[Arc<str>],
) -> Option<Box<Alerting>> {
    let mut alerting = Alerting {
        notify: notify(decoder, fields).unwrap_or_else(|| inherited.into()),
        ..Alerting::default()
    };

    if let Some(node) = fields.take("warn")
        && let Some(mut warn) = decoder.fields(term::key("warn"), node)
    {
        alerting.latency = warn.read(decoder, "latency", Decoder::duration);
        alerting.cert_valid_for = warn.read(decoder, "cert_valid_for", Decoder::duration_or_off);
        alerting.domain_valid_for = warn.read(decoder, "domain_valid_for", Decoder::duration);
        warn.finish(decoder, &[]);
    }

    if let Some(node) = fields.take("depends_on") {
        let at = node.at;
        let mut names: Vec<Arc<str>> = Vec::new();
        for item in decoder.one_or_more("depends_on", node).unwrap_or_default() {
            if let Some(name) = decoder.expanded("depends_on", &item) {
                let checked = check_name(&name).map_err(|error| error.to_string());
                decoder.value(item.at, checked);
                names.push(name.into());
            }
        }
        decoder.at_most(
            at,
            "depends_on",
            names.len(),
            "targets",
            Alerting::DEPENDS_MAX,
        );
        alerting.depends_on = names.into();
    }

    (alerting != Alerting::default()).then(|| Box::new(alerting))
}

/// An empty list is allowed, because it overrides a default.
pub(super) fn notify(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
) -> Option<Box<[Arc<str>]>> {
    let node = fields.take("notify")?;
    let at = node.at;
    let items = match node.kind {
        Kind::List(items) => items,
        _ => decoder.one_or_more("notify", node)?,
    };
    decoder.at_most(
        at,
        "notify",
        items.len(),
        message!("{}s", term::sink()),
        Alerting::NOTIFY_MAX,
    )?;

    let mut names = BTreeSet::new();
    for item in items {
        let name = decoder.expanded("notify", &item)?;
        if !Sink::is_valid_name(&name) {
            let limit = Sink::NAME_MAX;
            let message = message!(
                "each name in {} must have 1 to {limit} bytes and no control characters",
                term::key("notify")
            );
            return decoder.fail(item.at, message);
        }
        names.insert(decoder.intern(&name));
    }
    Some(names.into_iter().collect())
}

pub(crate) fn export(out: &mut Object, alerting: &Alerting) {
    let mut warn = Object::new();
    put_duration(&mut warn, "latency", alerting.latency);
    if alerting.cert_valid_for.is_some_and(|it| it.is_zero()) {
        put(&mut warn, "cert_valid_for", "off");
    } else {
        put_duration(&mut warn, "cert_valid_for", alerting.cert_valid_for);
    }
    put_duration(&mut warn, "domain_valid_for", alerting.domain_valid_for);
    put_object(out, "warn", warn);
    for (key, names) in [
        ("depends_on", &alerting.depends_on),
        ("notify", &alerting.notify),
    ] {
        if !names.is_empty() {
            let names = names.iter().map(|name| escape(name));
            put(out, key, serde_json::Value::from_iter(names));
        }
    }
}
