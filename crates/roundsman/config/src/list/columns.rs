//! The known columns of a spreadsheet, and what each becomes.
//!
//! Any other column is dropped, because it may hold secrets and anyone with read access sees labels.

use super::{Effect, Warning};
use crate::status_page::{GROUP_LABEL, LABEL};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Address,
    Name,
    Group,
    Kind,
    Protocol,
    Port,
    Path,
    Method,
    ExpectedStatus,
    Status,
    Keyword,
    KeywordType,
    KeywordCase,
    Forbidden,
    Interval,
    Timeout,
    Paused,
    Enabled,
    Expires,
    Tags,
    Label,
    Dropped,
}

/// Each role with its effect, and its headers as [`fold`] writes them, in order of preference.
#[rustfmt::skip]
const KNOWN: [(Role, &str, &str); 21] = [
    (Role::Address, "the address",
        "address addresses url urls uri endpoint website ipaddress ip host hostname server domain target \
         urlip monitorurl websiteurl siteurl fqdn link"),
    (Role::Name, "the name",
        "name friendlyname service target hostname host server monitorname checkname displayname sitename websitename"),
    (Role::Group, "the group", "group groupname"),
    (Role::Kind, "the kind of check", "type kind monitortype checktype testtype"),
    (Role::Protocol, "the kind of check", "protocol scheme"),
    (Role::Port, "the port", "port"),
    (Role::Path, "the path of the URL", "path urlpath healthpath healthcheckpath"),
    (Role::Method, "the HTTP method", "method httpmethod requestmethod"),
    (Role::ExpectedStatus, "the expected HTTP status",
        "expectedstatus expectedstatuscode expectedstatuscodes expectedcode expectstatus acceptedstatuscodes"),
    (Role::Status, "a pause if it is 'paused', or the expected HTTP status if it is a code", "status statuscode httpstatus"),
    (Role::Keyword, "text to search for in the response",
        "keyword keywordvalue contains mustcontain shouldcontain expectedtext expectedbody expectedkeyword expectedcontent searchstring findstring"),
    (Role::KeywordType, "the rule for the keyword; as in UptimeRobot, case is ignored by default, 'exists' fails if it is found, and 'not exists' if it is missing",
        "keywordtype alertwhen"),
    (Role::KeywordCase, "whether the case of the keyword matters", "keywordcase keywordcasetype"),
    (Role::Forbidden, "text that the response must not contain", "mustnotcontain shouldnotcontain notcontains"),
    (Role::Interval, "the interval", "interval checkinterval monitorinterval monitoringinterval frequency checkfrequency checkrate"),
    (Role::Timeout, "the timeout", "timeout requesttimeout"),
    (Role::Paused, "a pause if it is true", "paused disabled"),
    (Role::Enabled, "a pause if it is false", "enabled active"),
    (Role::Expires, "the manual expiry date of a domain", "expires"),
    (Role::Tags, "labels", "labels label tags tag"),
    (Role::Label, "the label",
        "team owner department env environment stage tier role service app application project category \
         site location region zone datacenter dc rack cluster priority severity criticality"),
];

/// The headers of dropped columns that only identify or describe a row. `#` folds to the empty one.
const REMARKS: &str = " id no nr number note notes comment comments description remark remarks";

/// The spellings of each unit of time.
const UNITS: [(&str, &str); 5] = [
    ("ms", "milliseconds millisecond msec ms"),
    ("s", "seconds second secs sec s"),
    ("m", "minutes minute mins min m"),
    ("h", "hours hour hrs hr h"),
    ("d", "days day d"),
];

impl Role {
    pub(super) fn headers(self) -> impl Iterator<Item = &'static str> + Clone {
        let rows = KNOWN.iter().filter(move |it| it.0 == self);
        rows.flat_map(|it| it.2.split(' '))
    }
}

#[derive(Debug)]
pub(super) struct Column {
    /// The header as it is written.
    pub(super) title: String,
    pub(super) role: Role,
    /// The unit of a duration that has none.
    pub(super) unit: &'static str,
}

impl Column {
    /// A column other than those of the addresses and names, which depend on the whole header.
    pub(super) fn of(title: &str) -> Self {
        let folded = fold(title);
        let unit_after = |role: Role, header: &str| match folded.strip_prefix(header)? {
            "" => Some("s"),
            rest if matches!(role, Role::Interval | Role::Timeout) => {
                unit(rest.trim_start_matches("in"))
            }
            _ => None,
        };
        let roles = KNOWN.iter().map(|it| it.0);
        let known = roles
            .filter(|role| !matches!(role, Role::Address | Role::Name))
            .find_map(|role| Some((role, role.headers().find_map(|it| unit_after(role, it))?)));
        // An inventory's "Status page" is no request to publish, so that label needs its exact name.
        let is_label =
            folded.starts_with("label:") || [LABEL, GROUP_LABEL].contains(&&*title.to_lowercase());
        let (role, unit) =
            known.unwrap_or((if is_label { Role::Label } else { Role::Dropped }, "s"));
        let title = title.to_owned();
        Self { title, role, unit }
    }

    pub(super) fn label(&self) -> String {
        let name = bare(&self.title).to_lowercase();
        name.trim_start_matches("label:").trim().replace(' ', "_")
    }

    pub(super) fn report(&self) -> String {
        let title = &self.title;
        let Some((_, effect, _)) = KNOWN.iter().find(|it| it.0 == self.role) else {
            return format!("the column '{title}' is dropped");
        };
        let detail = match self.role {
            Role::Label => format!(" '{}'", self.label()),
            Role::Interval | Role::Timeout => format!("; 5 means 5{}", self.unit),
            _ => String::new(),
        };
        format!("the column '{title}' becomes {effect}{detail}")
    }

    /// Whether a dropped column is known to hold no part of a check.
    pub(super) fn is_remark(&self) -> bool {
        let folded = fold(&self.title);
        REMARKS.split(' ').any(|header| header == folded)
    }

    pub(super) fn warning(&self) -> Warning {
        let folded = fold(&self.title);
        let has = |words: &str| words.split(' ').any(|it| folded.contains(it));
        let mut effect = if self.is_remark() {
            Effect::Changed
        } else {
            Effect::LostColumn
        };
        let remedy = if has("pass pwd secret token apikey credential auth user login") {
            "; if a check needs a login, set 'auth' in its target"
        } else if has(
            "alertcontact alertchannel alertto contactgroup notif recipient email slack webhook pagerduty telegram discord",
        ) || ["alert", "alerts"].contains(&&*folded)
        {
            effect = Effect::LostAlerts;
            ", so NO ALERT IS SENT to its recipients; add sinks for them"
        } else {
            " and does not change the check; to keep it as a label, which anyone with read access sees, name it label:NAME"
        };
        Warning {
            text: self.report() + remedy,
            effect,
        }
    }
}

fn bare(text: &str) -> &str {
    text.trim_matches(['#', ':', '*', '"', '?', ' '])
}

/// Removes the differences between spellings such as `URL / IP` and `url_ip`.
pub(super) fn fold(text: &str) -> String {
    bare(text)
        .to_lowercase()
        .replace([' ', '_', '-', '/', '(', ')', '[', ']'], "")
}

/// The unit of the config file for a word such as `minutes`.
pub(super) fn unit(word: &str) -> Option<&'static str> {
    let word = word.trim_end_matches('.');
    let found = UNITS.iter().find(|it| it.1.split(' ').any(|it| it == word));
    found.map(|it| it.0)
}
