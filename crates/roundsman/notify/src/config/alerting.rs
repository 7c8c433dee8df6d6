//! The parsed `alerts` and `maintenance` sections.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Wall};
use model::alerting::{Answer, Message, Plan, Sink};
use net::http_client::HttpClient;

use crate::Origin;
use crate::config::maintenance::MaintenanceWindow;
use crate::message::bulletin::Bulletin;
use crate::message::samples::is_test;
use crate::sinks::parser::NO_STATES;
use crate::sinks::{Channel, carries_bulletins};

/// The `alerts` and `maintenance` sections of the config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alerting {
    pub sinks: Vec<SinkConfig>,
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
    pub(super) template_warnings: BTreeSet<&'static str>,
    pub(super) quoted_syntax: Option<&'static str>,
}

impl SinkConfig {
    /// How its templates may differ from what their author intends.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let warnings = self.template_warnings.iter();
        warnings.map(|it| self.with_name(it)).collect()
    }

    /// The warning if its body has syntax of the content type in an expression, where it is escaped.
    #[must_use]
    pub fn quoted_syntax(&self) -> Option<String> {
        self.quoted_syntax.map(|it| self.with_name(it))
    }

    fn with_name(&self, warning: &str) -> String {
        format!("{warning} the sink '{}'", self.sink.name)
    }

    /// Like [`Channel::deliver`], but a sink with `alerts: false` gets a test without links and names, because
    /// customers read it.
    pub async fn deliver(
        &self,
        message: &Message,
        origin: &Origin,
        client: &Arc<HttpClient>,
    ) -> Answer {
        if self.sink.subscriptions == NO_STATES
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
