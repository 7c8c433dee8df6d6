//! Notification sinks, their templates, and maintenance windows.
//!
//! Each kind of sink is one file in `sinks/` and one entry in the list in `sinks.rs`. [`config`]
//! reads the keys that all sinks share, and [`Channel::deliver`] sends one notification. The caller
//! decides when to notify and when to retry.

pub mod config;
pub mod length;
mod message;
pub mod patterns;
mod redact;
mod sinks;
mod template;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Wall};
use model::alerting::{Answer, Message, Plan, Sink};
use net::http_client::HttpClient;

pub use config::maintenance::MaintenanceWindow;
pub use config::preview::{Preview, has_message, preview};
pub use message::bulletin::{Bulletin, carries_bulletins};
pub use message::samples::{is_test, recovery_of, test_message};
pub use message::wording::{Origin, format_duration};
pub use patterns::pattern_matches;
pub use sinks::Channel;

/// The keys of `alerts` and `maintenance` for `roundsman schema`.
pub const SCHEMA: &str = include_str!("schema.yaml");

/// The `alerts` and `maintenance` sections of the config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alerting {
    /// The sinks.
    pub sinks: Vec<SinkConfig>,
    /// The maintenance windows.
    pub windows: Vec<MaintenanceWindow>,
}

/// One entry of `alerts`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkConfig {
    /// Which alerts the sink receives, and when.
    pub sink: Sink,
    /// Where its notifications go.
    pub channel: Channel,
    /// The ping interval, if the sink is a dead man's switch.
    pub every: Option<Duration>,
    /// The hosts of its servers and of a configured proxy.
    pub hosts: Vec<String>,
    /// Whether it was created through the API, and therefore needs a restricted client.
    pub is_restricted: bool,
    /// The name of the sink follows each message.
    template_warnings: BTreeSet<&'static str>,
}

impl SinkConfig {
    /// How its templates may differ from what their author intends. Incomplete for a sink from the store,
    /// whose templates are not rendered.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let name = &self.sink.name;
        let complete = |message| format!("{message} the sink '{name}'");
        self.template_warnings.iter().map(complete).collect()
    }

    /// Like [`Channel::deliver`], but a sink with `alerts: false` gets a test without links and names, because
    /// customers read it.
    pub async fn deliver(
        &self,
        message: &Message,
        origin: &Origin,
        client: &Arc<HttpClient>,
    ) -> Answer {
        if self.sink.subscriptions == config::NO_STATES
            && carries_bulletins(self.channel.kind())
            && message.items.iter().any(is_test)
        {
            let to = (Arc::clone(&message.sink), Vec::new());
            let test = Bulletin::test(origin.now);
            return self.channel.publish(to, &test, origin, client).await;
        }
        self.channel.deliver(message, origin, client).await
    }
}

impl Alerting {
    /// The alerting plan, with the current and upcoming windows. `is_new` marks a config change.
    pub fn plan(&self, now: Wall, is_new: bool) -> Plan {
        Plan {
            is_new,
            elsewhere: Vec::new(),
            sinks: self
                .sinks
                .iter()
                .map(|config| config.sink.clone())
                .collect(),
            windows: self.windows.iter().flat_map(|w| w.silences(now)).collect(),
        }
    }
}
