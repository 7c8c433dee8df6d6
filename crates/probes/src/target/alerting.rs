//! The `warn` and `depends_on` keys of a target.

use std::sync::Arc;

use config_reader::{Decoder, Fields, Object, escape, put, put_duration, put_object};
use model::{Alerting, check_name};

/// Returns `None` if neither key is set.
pub(crate) fn read(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Box<Alerting>> {
    let mut alerting = Alerting::default();
    if let Some(node) = fields.take("warn")
        && let Some(mut warn) = decoder.fields("'warn'", node)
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
    if !alerting.depends_on.is_empty() {
        let names = alerting.depends_on.iter().map(|name| escape(name));
        let names: Vec<serde_json::Value> = names.map(|name| name.as_ref().into()).collect();
        put(out, "depends_on", names);
    }
}
