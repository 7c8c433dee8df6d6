//! The types of alerts, sinks and silences.

mod course;
mod dependencies;
mod flapping;
mod hours;
mod kind;
mod matcher;
mod message;
mod plan;
mod quiet;
mod reason;
mod subject;
mod warning;

pub use course::{IncidentKind, RecentOutages};
pub use dependencies::Graph;
pub use flapping::Flapping;
pub use hours::Hours;
pub use kind::{Condition, Fault, Kind};
pub use matcher::{Labels, Matcher, Patterns, alert_name, label_name};
pub use message::{Act, Answer, End, Item, Message};
pub use plan::{Plan, Sink, Subscriptions};
pub use quiet::{Quiet, Quieting, Silence};
pub use reason::{AlertReason, LostPath};
pub use subject::{
    CERTAIN, Incident, PENDING, Subject, UNCERTAIN, after, fault_id, is_node, node_as_zone,
    node_id, node_of_fault, outage, zone_as_node,
};
pub use warning::{FLAPS, FLAPS_FOR, STEPS, Warning, flaps};
