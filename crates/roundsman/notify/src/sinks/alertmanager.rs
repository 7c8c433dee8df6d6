//! Alertmanager's API v2.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Wall};
use config_reader::yaml::{Kind, Node};
use config_reader::{message, term};
use jiff::tz::TimeZone;
use model::alerting::{Act, Answer, Item, alert_name, label_name};
use net::text::rfc3339;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::Origin;
use crate::message::layout::{links, text};
use crate::message::wording::{link, noun, since, title};
use crate::sinks::endpoint::{self, BAD_SINK, Endpoint, Response};
use crate::sinks::kind::{Delivery, SinkKind};
use crate::sinks::parser::Parser;

const PATH: &str = "/api/v2/alerts";
/// How often active alerts are sent again.
const REPEAT: Duration = Duration::from_mins(1);
/// An alert that is not repeated expires after this many milliseconds.
const EXPIRY: i64 = 4 * 60_000;
/// How long the other instances have once one has accepted the alerts.
const STRAGGLERS: Duration = Duration::from_secs(10);
/// How long a recovery waits for them before they count as having missed it.
const RECOVERY_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Alertmanager(Vec<Endpoint>);

impl SinkKind for Alertmanager {
    const NAME: &'static str = "alertmanager";

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        parser.sink.repeat = Some(REPEAT);
        let mut instances = if matches!(node.kind, Kind::Map(_)) {
            vec![Endpoint::parse(parser, node, None, |_| Ok(()))?.0]
        } else {
            let nodes = parser.decoder.one_or_more(Self::NAME, node)?;
            let url = |node| endpoint::url(parser.decoder, Self::NAME, node);
            let urls = nodes.iter().filter_map(url);
            let all = Vec::from_iter(urls.map(|url| Endpoint::new(url, &parser.route)));
            all.iter().for_each(|endpoint| parser.connects_to(endpoint));
            all
        };

        if instances.is_empty() {
            let message = message!("{} needs at least one valid URL", term::key("alertmanager"));
            parser.decoder.error(parser.at, message);
        }

        for instance in &mut instances {
            if !instance.url.path().trim_end_matches('/').ends_with(PATH) {
                if instance.url.path().contains("/api/v") {
                    parser
                        .warn("/api/v2/alerts is appended to the URL; remove the API's path from");
                }
                instance.append_path(PATH);
            }
        }
        Some(Self(instances))
    }

    /// Posts to all instances at once, because they do not share alerts. An instance that missed an
    /// alert gets the next repeat. Recoveries are not repeated, so they are tracked per instance.
    async fn send(&self, delivery: Delivery<'_>) -> Answer {
        let message = delivery.message;
        let origin = delivery.origin;
        let alerts = message
            .items
            .iter()
            .map(|item| alert(item, origin, &delivery.style.zone));
        let alerts: Value = alerts.collect();

        let mut requests = JoinSet::new();
        for (endpoint, instance) in self.0.iter().zip(1_u64..) {
            if message.reached.contains(&instance) {
                continue;
            }
            let request = endpoint.json(&alerts);
            let secrets = endpoint.secrets();
            let client = Arc::clone(delivery.client);
            let sink = Arc::clone(&message.sink);
            requests.spawn(async move {
                let wrong_url = |r: &Response| matches!(r.status, 404 | 410).then_some(BAD_SINK);
                let answer = endpoint::send(&client, &request, &secrets, wrong_url).await;
                if answer != Answer::Delivered {
                    tracing::warn!(
                        event = "alertmanager_failed",
                        sink = &*sink,
                        instance,
                        ?answer,
                        "an Alertmanager did not accept the alerts"
                    );
                }
                (instance, answer)
            });
        }

        let mut reached = message.reached.clone();
        let mut failures = Vec::new();
        let mut wait = Duration::MAX;
        while let Ok(Some(result)) = tokio::time::timeout(wait, requests.join_next()).await {
            match result {
                Ok((instance, Answer::Delivered)) => {
                    reached.push(instance);
                    wait = RECOVERY_WAIT;
                    if message.act != Act::Ends {
                        break;
                    }
                }
                Ok((_, answer)) => failures.push(answer),
                Err(_) => failures.push(Answer::Lost("internal error".into())),
            }
        }

        let missed = failures.len() + requests.len();
        tokio::spawn(tokio::time::timeout(STRAGGLERS, requests.join_all()));
        if !reached.is_empty() {
            if missed == 0 || message.act != Act::Ends {
                return Answer::Delivered;
            }
            let why = format!(
                "{missed} of {} Alertmanagers missed the recovery",
                self.0.len()
            );
            return Answer::Partial(reached, why.into());
        }

        // A possible delivery counts most, and a failure is permanent only if it is so everywhere.
        let failure = failures.into_iter().min_by_key(|answer| match answer {
            Answer::Lost(_) => 0,
            Answer::Rejected(_) => 2,
            _ => 1,
        });
        failure.unwrap_or_else(|| Answer::Refused("'alertmanager' has no URL".into()))
    }
}

fn alert(item: &Item, origin: &Origin, zone: &TimeZone) -> Value {
    let subject = &item.subject;
    // Labels identify the alert, so they must not depend on the sending node.
    let mut labels: BTreeMap<String, &str> = BTreeMap::new();
    for (key, value) in &subject.labels {
        labels.insert(label_name(key), value);
    }
    if let Some(group) = &subject.group {
        labels.insert("group".to_owned(), group);
    }
    labels.insert(noun(subject).to_owned(), &subject.name);
    labels.insert("alertname".to_owned(), alert_name(subject, item.kind));
    labels.retain(|_, value| !value.is_empty());

    let until = match item.ended {
        Some(_) => origin.now,
        None => Wall(origin.now.0 + EXPIRY),
    };

    // Repeats are not reminders: Alertmanager sends those itself.
    let one = [Item {
        times: 0,
        ..item.clone()
    }];
    let mut annotations = json!({
        "summary": title(&one, origin.now),
        "description": text(&one, origin.now, zone),
        "node": &*origin.node,
    });
    if !subject.address.is_empty() {
        annotations["address"] = Value::from(&*subject.address);
    }
    if let Some((_, url)) = links(subject).find(|(key, _)| key.starts_with("runbook")) {
        annotations["runbook_url"] = url.into();
    }

    json!({
        "labels": labels,
        "annotations": annotations,
        "startsAt": rfc3339(since(item, origin.now)),
        "endsAt": rfc3339(until),
        "generatorURL": link(&one, origin),
    })
}
