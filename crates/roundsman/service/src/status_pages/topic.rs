//! The documents of a page. They differ only in the query, so they need no paths and no rules in a proxy.

use url::form_urlencoded::{byte_serialize, parse};

/// The document that a query selects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Topic {
    /// The main page.
    Overview,
    /// The notice with this ID.
    Incident(String),
    /// A page of the resolved notices, from 1.
    History(usize),
    /// The days of the service with this public name.
    Service(String),
    /// The ways to subscribe.
    Updates,
}

impl Topic {
    /// Other parameters are ignored, because links from other sites add their own.
    pub fn of(query: Option<&str>) -> Self {
        let mut pairs = parse(query.unwrap_or_default().as_bytes());
        let known = pairs.find_map(|(key, value)| match &*key {
            "incident" => Some(Self::Incident(value.into_owned())),
            "history" => Some(Self::History(value.parse::<usize>().unwrap_or(1).max(1))),
            "service" => Some(Self::Service(value.into_owned())),
            "updates" => Some(Self::Updates),
            _ => None,
        });
        known.unwrap_or(Self::Overview)
    }

    /// The query with its question mark; empty for the overview.
    pub fn link(&self) -> String {
        let encoded = |text: &str| String::from_iter(byte_serialize(text.as_bytes()));
        match self {
            Self::Overview => String::new(),
            Self::Incident(id) => format!("?incident={}", encoded(id)),
            Self::History(number) => format!("?history={number}"),
            Self::Service(name) => format!("?service={}", encoded(name)),
            Self::Updates => "?updates".to_owned(),
        }
    }
}
