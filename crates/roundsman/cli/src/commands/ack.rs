//! `ack`: stops the reminders and the escalation of open alerts.

use api::{Acknowledged, AcknowledgementRequest};
use clap::Args;

use crate::client::Client;
use crate::commands::silence::current_user;
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

const UNTIL_RECOVERY: &str = "no further notifications will be sent until it recovers";
/// How many other alerts of a group are named.
const REST_SHOWN: usize = 5;

/// Arguments of `ack`.
#[derive(Debug, Args)]
pub(crate) struct Ack {
    /// Names of targets, nodes or zones
    #[arg(value_name = "NAME", required_unless_present = "key")]
    names: Vec<String>,

    /// Also acknowledge everything that was notified together with NAME
    #[arg(long)]
    together: bool,

    /// Acknowledge all alerts with this key, as shown by a webhook or pager
    #[arg(long, conflicts_with_all = ["names", "together"])]
    key: Option<String>,

    /// Comment to attach to the acknowledgement
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,

    /// Your name. With a named token, the author is recorded as "TOKEN (NAME)" [default: $USER]
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
}

pub(crate) fn run(node: &Client, ack: &Ack) -> Result<(), Failure> {
    let request = AcknowledgementRequest {
        names: ack.names.clone(),
        together: ack.together,
        key: ack.key.clone(),
        by: ack.by.clone().unwrap_or_else(current_user),
        why: ack.why.clone().unwrap_or_default(),
    };
    let response: Acknowledged = node.post_json("/v1/ack", &request)?;
    print(&response);
    if response.more {
        return Err(Failure::Other(
            "further alerts are not acknowledged yet; run the command again".into(),
        ));
    }
    Ok(())
}

fn print(response: &Acknowledged) {
    for alert in &response.items {
        let effect = match (&alert.depends_on, alert.kind.as_str()) {
            (Some(cause), _) => format!("no notifications will be sent until {cause} recovers"),
            (None, "certificate" | "domain") => {
                "the warning will be repeated closer to the expiry".to_owned()
            }
            (None, "gap") => {
                "no further notifications will be sent until it is checked again".to_owned()
            }
            (None, _) => UNTIL_RECOVERY.to_owned(),
        };
        out::print_line(plain(&format!("acknowledged {}: {effect}", alert.text)));
    }

    if response.already_acknowledged > 0 {
        out::print_line(format!(
            "already acknowledged: {}",
            response.already_acknowledged
        ));
    }
    for name in &response.without_alert {
        out::print_line(format!("{} has no alert to acknowledge", plain(name)));
    }

    let rest = &response.rest_of_group;
    if !rest.is_empty() {
        let mut names: Vec<_> = rest
            .iter()
            .take(REST_SHOWN)
            .map(|it| plain(&it.text))
            .collect();
        if rest.len() > REST_SHOWN {
            names.push(format!("and {} more", rest.len() - REST_SHOWN));
        }
        out::print_line(format!(
            "notified together, but not acknowledged: {}; to include them, add --together",
            names.join(", ")
        ));
    }
}
