//! Describes what each sink makes of an open alert: whether it is due, waits or is muted, and why.

use agent::handle::{NodeHandle, NodeRequest};
use health::Audience;
use health::alerting::{
    AlertQuery, Decision, Mute, Occasion, Quieting, Silence, Wait, node_as_zone,
};
use net::text::rfc3339;

/// The decisions about the open alerts of one target. A visitor gets none, because the search runs on the
/// event loop, and names sinks and silences.
pub async fn of_target(handle: &NodeHandle, name: &str, audience: Audience) -> Vec<api::Route> {
    if audience == Audience::Visitor {
        return Vec::new();
    }
    // The rest of an explanation is useful without them, so an overloaded node still responds.
    let query = AlertQuery::Explained(vec![name.into()]);
    let found = handle
        .call(|reply| NodeRequest::OpenAlerts(query, reply))
        .await;

    let mut described = Vec::new();
    for (alert, routes) in found.unwrap_or_default().routes {
        // The search also returns the target's dependents, and a node of the same name.
        let is_own = *alert.name == *name && alert.kind.is_of_target();
        let own = routes.iter().filter(|_| is_own);
        described.extend(own.map(|route| api::Route {
            alert: alert.kind.name().into(),
            sink: route.sink.to_string(),
            decision: code(&route.decision).into(),
            text: text(handle, &route.decision),
        }));
    }
    described
}

const fn code(decision: &Decision) -> &'static str {
    match decision {
        Decision::Due(_) => "due",
        Decision::Sent | Decision::Wait(Wait::Reminder(_)) => "sent",
        Decision::Wait(_) => "waiting",
        Decision::Muted(_) => "muted",
    }
}

/// A decision in words, such as "muted by the silence 'deploy'".
pub fn text(handle: &NodeHandle, decision: &Decision) -> String {
    match decision {
        Decision::Sent => "sent".into(),
        Decision::Due(occasion) => due_text(*occasion).into(),
        Decision::Wait(wait) => wait_text(*wait),
        Decision::Muted(mute) => mute_text(handle, mute),
    }
}

const fn due_text(occasion: Occasion) -> &'static str {
    match occasion {
        Occasion::First => "due, but not delivered yet",
        Occasion::Retry => "due, and its delivery is not confirmed yet",
        Occasion::Worse => "due again, because it has become more severe",
        Occasion::Reminder => "sent, and a reminder is due",
        Occasion::MissedRecipients => "due for the recipients that it has missed",
    }
}

fn wait_text(wait: Wait) -> String {
    match wait {
        Wait::Check => "waits for a check to confirm it".into(),
        Wait::Hours => "waits for the sink's hours".into(),
        Wait::Reminder(at) => format!("sent; the next reminder is due at {}", rfc3339(at)),
        Wait::After(at) => format!("waits for the sink's delay, until {}", rfc3339(at)),
        Wait::Silences => "waits until the silences have been matched".into(),
    }
}

fn mute_text(handle: &NodeHandle, mute: &Mute) -> String {
    match mute {
        Mute::NotRouted => "not sent, because neither 'match' nor 'notify' selects it".into(),
        Mute::NotSubscribed => "not sent, because the sink's 'states' leave it out".into(),
        Mute::PlannedOutages => "muted, because the outages were planned".into(),
        Mute::Outage => "muted, because the alert about the outage covers it".into(),
        Mute::Dependency(id) => format!("muted by the alert about {}", cause_name(handle, id)),
        Mute::Silence(silence) => silence_text(silence),
    }
}

/// What users call the target, node or zone with this subject id.
fn cause_name(handle: &NodeHandle, id: &str) -> String {
    let Some(node) = id.strip_prefix('\u{1}') else {
        let view = handle.view();
        return format!("'{}'", view.get(id).map_or(id, |row| row.title()));
    };
    match node_as_zone(node) {
        Some(zone) => format!("the zone '{zone}'"),
        None => format!("the node '{node}'"),
    }
}

fn silence_text(silence: &Silence) -> String {
    let title = silence.title();
    match silence.kind {
        Quieting::Silence => format!("muted by the silence '{title}'"),
        Quieting::Acknowledgement(_) => "muted by an acknowledgement".into(),
        Quieting::Window(_) | Quieting::UnannouncedWindow(_) => {
            format!("muted by the maintenance window '{title}'")
        }
    }
}
