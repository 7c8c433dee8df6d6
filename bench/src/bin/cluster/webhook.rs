//! Receives the nodes' notifications and counts the alerts in them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use roundsman_bench::wire::is_in_tenths;
use serde::Deserialize;
use testkit::http;

use crate::scenario::{FAILING_TENTHS, TARGET_PREFIX};

#[derive(Debug)]
pub(crate) struct Webhook {
    pub(crate) address: SocketAddr,
    alerts: Arc<Mutex<Alerts>>,
}

impl Webhook {
    pub(crate) fn start() -> Self {
        let alerts = Arc::new(Mutex::new(Alerts::default()));
        let shared = Arc::clone(&alerts);
        let address = http::serve(Ipv4Addr::LOCALHOST, move |request| {
            let mut alerts = shared.lock().expect("the lock is not poisoned");
            http::empty(alerts.add(request.body.as_bytes()).map_or(400, |()| 200))
        });
        Self { address, alerts }
    }

    pub(crate) fn alerts(&self) -> MutexGuard<'_, Alerts> {
        self.alerts.lock().expect("the lock is not poisoned")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    /// Problem alerts about the targets that fail in an outage, including repeated ones.
    pub(crate) of_failing: u64,
    /// Problem alerts about other targets and about nodes.
    pub(crate) of_others: u64,
    /// The failing targets that had a problem alert.
    pub(crate) down: BTreeSet<u32>,
    /// The failing targets that had a recovery alert.
    pub(crate) recovered: BTreeSet<u32>,
}

#[derive(Deserialize)]
struct Notification {
    event: String,
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    name: String,
}

impl Alerts {
    fn add(&mut self, body: &[u8]) -> serde_json::Result<()> {
        let notification: Notification = serde_json::from_slice(body)?;
        for item in notification.items {
            let index = item.name.strip_prefix(TARGET_PREFIX);
            let index = index.and_then(|index| index.parse().ok());
            let failing = index.filter(|&index| is_in_tenths(index, FAILING_TENTHS));
            match (notification.event == "problem", failing) {
                (true, Some(index)) => {
                    self.of_failing += 1;
                    self.down.insert(index);
                }
                (true, None) => self.of_others += 1,
                (false, _) => self.recovered.extend(failing),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_alert_counts_twice_for_one_target() {
        let mut alerts = Alerts::default();
        for body in [
            r#"{"event":"problem","items":[{"name":"host-0000010"},{"name":"host-0000002"}]}"#,
            r#"{"event":"problem","items":[{"name":"host-0000010"},{"name":"host-0000003"}]}"#,
            r#"{"event":"problem","count":1,"items":[{"name":"n2","kind":"node"}]}"#,
            r#"{"event":"recovery","items":[{"name":"host-0000002"},{"name":"n2"}]}"#,
        ] {
            alerts.add(body.as_bytes()).unwrap();
        }
        assert_eq!((alerts.of_failing, alerts.of_others), (3, 2));
        assert_eq!(alerts.down, [2, 10].into());
        assert_eq!(alerts.recovered, [2].into());
    }
}
