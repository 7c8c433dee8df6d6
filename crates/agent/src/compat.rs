//! Everything that this crate does for older releases.
//!
//! A feature that an older member would ignore or misread is refused until all members support it.
//! [`Feature`] lists these features, and [`require`] is the only check.

use std::sync::Arc;

use config::Config;
use config::items::settings_of;
use config::replicated::{ALERTS, DISCOVER};
use config::status_page::StatusPage;
use config_reader::{Message, message};
use health::MemberState;
use health::section::{Item, MAINTENANCE};
use health::{Definition, Locations, MemberView, View, split_zone};
use probes::target::defaults::Defaults;
use serde_json::Value;

/// Something that not every release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// A target whose probe and settings need this wire version. An older member would neither notify
    /// about it nor vote on it, and would report its owner as down.
    Target(u8),
    /// Pauses. An older member would keep checking.
    Pauses,
    /// Sinks, windows, status pages and tokens from the API. An older member would ignore them.
    Items,
    /// The settings of the Access page. An older member would leave reads open.
    AccessSettings,
    /// The declaration of a member's credentials. An older member may have an API token that no other knows of.
    Declarations,
    /// The newer keys of a status page. An older member would serve the page without its password.
    PageSettings,
    /// The newer keys of a sink, such as `hours`, and the filter `urlencode`. An older member would send nothing to that sink.
    SinkSettings,
    /// Outages that do not count. An older member would show other figures.
    Exclusions,
    /// The keys of a status page that release 0.3.0 lacks. It would refuse all visitors of that page.
    PageLayout,
    /// `notify` of a discovery source, and `match: none` or `default` of a sink. An older member would skip that item.
    Routing,
    /// `retry_interval` of a discovery source or its `defaults`. An older member would skip that source.
    Retries,
    /// The passwords of people. An older member would accept the sessions that a change of password has ended.
    Passwords,
    /// Changing the role of a person. An older member would grant the previous role.
    Roles,
}

impl Feature {
    /// The first wire version that supports the feature.
    const fn wire(self) -> u8 {
        match self {
            // Up to version 3, it is enough not to assign a target to older members.
            Self::Target(..=3) => 1,
            Self::Target(wire) => wire,
            Self::Pauses => 4,
            Self::Items => 5,
            Self::AccessSettings | Self::Declarations | Self::PageSettings | Self::SinkSettings => {
                6
            }
            Self::Exclusions | Self::PageLayout | Self::Routing => 7,
            Self::Retries => Definition::RETRY_WIRE,
            Self::Passwords => 8,
            Self::Roles => 9,
        }
    }
}

/// The keys of [`Feature::SinkSettings`].
const SINK_SETTINGS: [&str; 4] = ["/alerts", "/hours", "/unchecked", "/telegram/topic"];

/// The keys of a discovery source that not every release can read.
const SOURCE_SETTINGS: [(&str, Feature); 2] = [
    ("notify", Feature::Routing),
    ("retry_interval", Feature::Retries),
];

/// The newest wire version of a member. Of one that this node has only remembered since a restart, just the
/// release is known.
fn wire_of(member: &MemberView) -> u8 {
    match member.wire {
        0 => wire_of_release(&member.release),
        wire => wire,
    }
}

/// Members did not state their release before 0.2.0.
fn wire_of_release(release: &str) -> u8 {
    match release {
        "" => 4,
        "0.2.0" => 5,
        "0.3.0" => 6,
        "0.4.0" => 7,
        "0.5.0" => 8,
        _ => health::WIRE,
    }
}

/// The members that lack `feature`. A dead member counts, because it may be behind a partition.
pub fn lacking(view: &View, feature: Feature) -> impl Iterator<Item = &MemberView> {
    let counts = |member: &&MemberView| match member.state {
        MemberState::Dead => !view
            .cluster_view()
            .is_some_and(|it| it.is_alive(&member.name)),
        state => state != MemberState::Left,
    };
    let members = view.members().iter();
    members
        .filter(move |it| wire_of(it) < feature.wire())
        .filter(counts)
}

/// Fails if a member lacks `feature`. `subject` names its use, such as `this token`.
pub fn require(view: &View, feature: Feature, subject: &str) -> Result<(), Message> {
    let Some(member) =
        lacking(view, feature).min_by_key(|it| (wire_of(it), it.state == MemberState::Dead))
    else {
        return Ok(());
    };
    let name = &member.name;
    let wire = wire_of(member);
    let remedy = match member.state {
        MemberState::Dead => {
            format!(", or run `roundsman forget {name}` if that node is gone for good")
        }
        _ => String::new(),
    };
    Err(
        message!("{subject} is not supported by node '{name}' (wire version {wire})")
            .with_advice(format!("upgrade all nodes before you use it{remedy}")),
    )
}

/// Fails for the first of `definitions` that a member cannot decode.
pub fn require_targets<'d>(
    view: &View,
    definitions: impl IntoIterator<Item = &'d Arc<Definition>>,
) -> Result<(), Message> {
    let members = lacking(view, Feature::Target(health::WIRE));
    let Some(oldest) = members.map(wire_of).min() else {
        return Ok(());
    };

    let feature = |target: &Definition| Feature::Target(target.wire_version());
    let Some(target) = definitions
        .into_iter()
        .find(|it| feature(it).wire() > oldest)
    else {
        return Ok(());
    };

    let part = unsupported_part(target, oldest);
    let (name, _) = split_zone(&target.name);
    require(view, feature(target), &format!("{part} of target '{name}'"))
}

/// Names a part of `target` that a member with the version `wire` lacks. There must be one.
fn unsupported_part(target: &Definition, wire: u8) -> &'static str {
    let is_too_new = |from: &Locations| from.wire_version() > wire;
    let is_probe_known = health::probe_wire_version(target.probe.tag()) <= Some(wire);

    if target.retry_interval.is_some() && wire < Feature::Retries.wire() {
        "'retry_interval'"
    } else if target.from.as_ref().is_some_and(is_too_new)
        && (is_probe_known || target.node().is_none())
    {
        "'from'"
    } else if !target.notify().is_empty() && wire < Feature::Routing.wire() {
        "'notify'"
    } else {
        "the probe"
    }
}

/// Fails if a member cannot read a key in the settings of the sink `name`.
pub fn require_sink(view: &View, name: &str, settings: &Value) -> Result<(), Message> {
    if settings["match"].is_string() {
        require(
            view,
            Feature::Routing,
            &format!("'match: none' of sink '{name}'"),
        )?;
    }
    if settings.get("default").is_some() {
        require(
            view,
            Feature::Routing,
            &format!("'default' of sink '{name}'"),
        )?;
    }
    if uses_urlencode(settings) {
        let subject = format!("the filter 'urlencode' of sink '{name}'");
        require(view, Feature::SinkSettings, &subject)?;
    }

    let Some(pointer) = SINK_SETTINGS
        .iter()
        .find(|it| settings.pointer(it).is_some())
    else {
        return Ok(());
    };
    let key = pointer[1..].replace('/', ".");
    require(
        view,
        Feature::SinkSettings,
        &format!("'{key}' of sink '{name}'"),
    )
}

/// Whether a template among `settings` applies the filter `urlencode`.
fn uses_urlencode(settings: &Value) -> bool {
    match settings {
        Value::String(text) => text.match_indices("urlencode").any(|(start, _)| {
            let before = text[..start].trim_end();
            before.ends_with('|') || before.ends_with("filter")
        }),
        Value::Array(items) => items.iter().any(uses_urlencode),
        Value::Object(keys) => keys.values().any(uses_urlencode),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Fails if a member cannot read a key of a status page.
pub fn require_page(view: &View, page: &StatusPage) -> Result<(), Message> {
    let subject = format!("a setting of the status page '{}'", page.id());
    if page.has_layout_settings() {
        return require(view, Feature::PageLayout, &subject);
    }
    if page.has_newer_settings() {
        return require(view, Feature::PageSettings, &subject);
    }
    Ok(())
}

/// Fails if a member cannot read a part of a config file.
pub fn require_config(view: &View, config: &Config) -> Result<(), Message> {
    require_targets(view, &config.targets)?;
    for source in config.shared.items(DISCOVER) {
        require_source(view, source)?;
    }

    // The containers of `--docker-sd` inherit `defaults` too, although they are in no source.
    if config
        .defaults
        .as_ref()
        .is_some_and(Defaults::has_retry_interval)
    {
        require(view, Feature::Retries, "'retry_interval' of 'defaults'")?;
    }

    let mut pages = config.status_page.iter().chain(&config.status_pages);
    pages.try_for_each(|page| require_page(view, page))?;
    require_sinks(view, config.shared.items(ALERTS))
}

/// Fails if a member cannot read a key of a discovery source, or of the `defaults` that are
/// replicated with it.
fn require_source(view: &View, source: &Item) -> Result<(), Message> {
    let settings = settings_of(DISCOVER, source);
    for (key, feature) in SOURCE_SETTINGS {
        if settings.get(key).is_some() || settings["defaults"].get(key).is_some() {
            let subject = format!("'{key}' of the discovery source '{}'", source.name);
            require(view, feature, &subject)?;
        }
    }
    Ok(())
}

/// Fails for the first of a file's sinks that a member cannot read.
pub(crate) fn require_sinks(view: &View, sinks: &[Item]) -> Result<(), Message> {
    let mut sinks = sinks.iter();
    sinks.try_for_each(|sink| require_sink(view, &sink.name, &settings_of(ALERTS, sink)))
}

/// Follows the JSON of a window in place of `announce: false`. Release 0.2.0 would refuse the key and send
/// alerts during the window, but it skips white space.
const UNANNOUNCED: &[u8] = b"\n";

/// The stored content of an item with these settings.
#[must_use]
pub fn encode_item(section: &str, settings: &Value) -> Vec<u8> {
    if section != MAINTENANCE || settings.get("announce") != Some(&Value::Bool(false)) {
        return settings.to_string().into_bytes();
    }
    let mut rest = settings.clone();
    rest.as_object_mut().and_then(|it| it.remove("announce"));
    [rest.to_string().as_bytes(), UNANNOUNCED].concat()
}

/// The reverse of [`encode_item`]. Content that is not JSON becomes null.
pub(crate) fn decode_item(section: &str, content: &[u8]) -> Value {
    let mut settings: Value = serde_json::from_slice(content).unwrap_or_default();
    if section == MAINTENANCE && content.ends_with(UNANNOUNCED) && settings.is_object() {
        settings["announce"] = false.into();
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::wire_of_release;

    #[test]
    fn a_remembered_member_has_the_wire_version_that_the_manual_gives_for_its_release() {
        let manual = include_str!("../../../docs/reference/compatibility.md");
        let (_, section) = manual.split_once("\n## Releases\n").unwrap();
        let rows = section.lines().skip_while(|it| !it.starts_with("| 0."));
        let mut releases = Vec::new();
        for row in rows.take_while(|it| !it.starts_with("| 0.1.0")) {
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let release = cells[1].split(' ').next().unwrap();
            let wire = wire_of_release(release).to_string();
            assert_eq!(wire, cells[2], "add {release} to `wire_of_release`");
            releases.push(release);
        }
        assert_eq!(releases.first(), Some(&env!("CARGO_PKG_VERSION")));
        assert_eq!(releases.last(), Some(&"0.2.0"));
    }
}
