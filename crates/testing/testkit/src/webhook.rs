//! A webhook receiver that records every notification.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::http::{empty, serve};

/// The messages that any of its listeners received.
#[derive(Default)]
pub struct Webhook(Arc<Mutex<Vec<Value>>>);

impl Webhook {
    pub fn start() -> (Self, SocketAddr) {
        let webhook = Self::default();
        let address = webhook.listen(Ipv4Addr::LOCALHOST);
        (webhook, address)
    }

    /// Adds a listener in this thread's network.
    pub fn listen(&self, ip: Ipv4Addr) -> SocketAddr {
        let messages = Arc::clone(&self.0);
        serve(ip, move |request| {
            let message = serde_json::from_str(&request.body).expect("a message is JSON");
            messages.lock().expect("no panic").push(message);
            empty(200)
        })
    }

    /// The messages so far, oldest first.
    pub fn messages(&self) -> Vec<Value> {
        self.0.lock().expect("no panic").clone()
    }

    /// Removes the messages, and returns each of their alerts as `SINK STATE: TEXT`.
    pub fn take(&self) -> Vec<String> {
        let mut alerts = Vec::new();
        for message in self.0.lock().expect("no panic").drain(..) {
            for item in message["items"].as_array().expect("items") {
                let [sink, state, text] = [&message["sink"], &item["state"], &item["text"]]
                    .map(|it| it.as_str().expect("text"));
                alerts.push(format!("{sink} {state}: {text}"));
            }
        }
        alerts
    }

    /// How often the start and the end of each incident were notified, by key.
    pub fn incidents(&self) -> BTreeMap<String, (u32, u32)> {
        let mut incidents = BTreeMap::<String, (u32, u32)>::new();
        for message in &*self.0.lock().expect("no panic") {
            for item in message["items"].as_array().expect("items") {
                let key = item["key"].as_str().expect("a key");
                let (starts, ends) = incidents.entry(key.to_owned()).or_default();
                if message["event"] == "problem" {
                    *starts += 1;
                } else {
                    *ends += 1;
                }
            }
        }
        incidents
    }

    /// How often the start and the end of a target's outages were notified.
    pub fn outages(&self, target: &str) -> (u32, u32) {
        let prefix = format!("target/{target}/outage/");
        let incidents = self.incidents().into_iter();
        let own = incidents.filter(|(key, _)| key.starts_with(&prefix));
        own.fold((0, 0), |sum, (_, it)| (sum.0 + it.0, sum.1 + it.1))
    }
}
