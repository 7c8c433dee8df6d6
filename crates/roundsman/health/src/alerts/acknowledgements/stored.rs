//! Names an alert, and stores its acknowledgement as a silence.
//!
//! The silence's matchers store which alert it is for:
//!
//! - The acknowledgement of a target's outage has only the matcher `target="NAME"`, and
//!   [`Silence::suppresses`] applies it.
//! - That of any other kind of alert adds `__alert__="KIND"`.
//! - An inherited one adds `__cause__="KIND/NAME"`.
//!
//! No alert has those two labels, so the acknowledgement never applies as an ordinary silence.

use std::fmt;
use std::sync::Arc;

use base::{Duration, Wall};
use model::alerting::{
    Kind, Matcher, Quieting, STEPS, Silence, Subject, after, fault_id, node_id, zone_as_node,
};

use super::OpenAlert;

/// How long an acknowledgement lasts, so that a forgotten incident is notified again.
const ACKNOWLEDGEMENT_LASTS: Duration = Duration::from_hours(7 * 24);
const KIND_LABEL: &str = "__alert__";
const CAUSE_LABEL: &str = "__cause__";

/// What an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertKind {
    /// A target is down, or flaps.
    Outage,
    /// No node can check a target.
    Gap,
    /// A node is lost.
    Node,
    /// All nodes of a zone are lost.
    Zone,
    /// A warning about a target, or a fault of a node.
    Warning(Kind),
}

impl AlertKind {
    pub(in crate::alerts) const fn of(subject: &Subject, kind: Kind) -> Self {
        match kind {
            Kind::Outage if subject.is_zone => Self::Zone,
            Kind::Outage if subject.is_node => Self::Node,
            Kind::Outage if subject.is_unchecked => Self::Gap,
            Kind::Outage => Self::Outage,
            warning => Self::Warning(warning),
        }
    }

    /// The name in the API and in the store.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::Gap => "gap",
            Self::Node => "node",
            Self::Zone => "zone",
            Self::Warning(kind) => kind.name(),
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        let warnings = Kind::ALL.iter().copied().map(Self::Warning);
        let mut all = [Self::Outage, Self::Gap, Self::Node, Self::Zone]
            .into_iter()
            .chain(warnings);
        all.find(|kind| kind.name() == name)
    }

    /// The kind of the incident, and of its delivery records.
    #[must_use]
    pub const fn incident(self) -> Kind {
        match self {
            Self::Outage | Self::Gap | Self::Node | Self::Zone => Kind::Outage,
            Self::Warning(kind) => kind,
        }
    }

    /// Whether the alert warns that a certificate or a domain expires.
    pub(super) fn is_expiry_warning(self) -> bool {
        self.incident().asset().is_some()
    }

    /// Whether the alert is about a target.
    #[must_use]
    pub const fn is_of_target(self) -> bool {
        !matches!(
            self,
            Self::Node | Self::Zone | Self::Warning(Kind::Fault(_))
        )
    }
}

/// Identifies an alert among those that are open. It is written as `KIND/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AlertId {
    /// What the alert reports.
    pub kind: AlertKind,
    /// The name of the target, node or zone.
    pub name: Arc<str>,
}

impl AlertId {
    /// Reads `KIND/NAME`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once('/')?;
        Some(Self {
            kind: AlertKind::from_name(kind)?,
            name: name.into(),
        })
    }

    /// The id under which the state machine tracks the alert's target, node or zone.
    pub(in crate::alerts) fn subject(&self) -> Arc<str> {
        match self.kind {
            AlertKind::Node => node_id(&self.name),
            AlertKind::Zone => node_id(&zone_as_node(&self.name)),
            AlertKind::Warning(Kind::Fault(fault)) => fault_id(&self.name, fault),
            AlertKind::Outage | AlertKind::Gap | AlertKind::Warning(_) => Arc::clone(&self.name),
        }
    }
}

impl fmt::Display for AlertId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.name(), self.name)
    }
}

/// What an acknowledgement suppresses.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The acknowledged alert.
    pub alert: AlertId,
    /// When the acknowledged incident began, or when the certificate or domain expires.
    pub began: Wall,
    /// For an inherited acknowledgement, the dependency or zone that the operator has acknowledged.
    pub cause: Option<AlertId>,
}

impl Scope {
    /// Reads the scope from the matchers that [`OpenAlert::acknowledgement`] has written. Returns
    /// `None` unless `silence` is an acknowledgement that this release understands.
    #[must_use]
    pub fn of(silence: &Silence) -> Option<Self> {
        let Quieting::Acknowledgement(began) = silence.kind else {
            return None;
        };

        // The first matcher names the target, node or zone. The kind defaults to an outage.
        let (target, further) = silence.of.split_first()?;
        let mut alert = AlertId {
            kind: AlertKind::Outage,
            name: Arc::from(&*target.value),
        };

        let mut cause = None;
        for matcher in further {
            match &*matcher.name {
                KIND_LABEL => alert.kind = AlertKind::from_name(&matcher.value)?,
                CAUSE_LABEL => cause = Some(AlertId::parse(&matcher.value)?),
                _ => return None,
            }
        }

        Some(Self {
            alert,
            began,
            cause,
        })
    }

    /// Whether the target's status alone decides if the acknowledgement applies.
    #[must_use]
    pub fn follows_status(&self) -> bool {
        self.alert.kind == AlertKind::Outage && !self.is_inherited()
    }

    /// Whether the alert was acknowledged only as a dependent of another one.
    pub(in crate::alerts) const fn is_inherited(&self) -> bool {
        self.cause.is_some()
    }
}

impl OpenAlert {
    /// The silence that acknowledges this alert. It gets the ID `id`, the author `by` and the
    /// comment `why`.
    #[must_use]
    pub fn acknowledgement(&self, id: Arc<str>, by: &str, why: &str, now: Wall) -> Silence {
        let mut matchers = vec![Matcher::equal("target", &self.id.name)];
        if self.id.kind != AlertKind::Outage {
            matchers.push(Matcher::equal(KIND_LABEL, self.id.kind.name()));
        }
        if let Some(cause) = &self.cause {
            matchers.push(Matcher::equal(CAUSE_LABEL, &cause.to_string()));
        }

        Silence {
            id,
            of: matchers.into(),
            from: now,
            until: self.acknowledgement_end(now),
            by: by.into(),
            why: why.into(),
            kind: Quieting::Acknowledgement(self.began),
            updated: now,
        }
    }

    /// When an acknowledgement that is made `now` ends: after [`ACKNOWLEDGEMENT_LASTS`], or at the
    /// next repeat of an expiry warning if that is sooner.
    fn acknowledgement_end(&self, now: Wall) -> Wall {
        let latest_end = after(now, ACKNOWLEDGEMENT_LASTS);
        let Some(expiry) = self.expiry() else {
            return latest_end;
        };

        // The warning is repeated 14, 7, 3 and 1 days (`STEPS`) before the expiry. Stopping at the
        // next repeat keeps one acknowledgement from hiding all remaining warnings.
        let days_before_expiry =
            |days: u64| Wall(expiry.0.saturating_sub_unsigned(days * 86_400_000));
        let repeats = STEPS.map(days_before_expiry);
        repeats
            .into_iter()
            .filter(|at| *at > now)
            .fold(latest_end, Wall::min)
    }

    /// When the certificate or domain expires, if this is a warning about that. Such a warning
    /// keeps that time in `began`.
    fn expiry(&self) -> Option<Wall> {
        self.id.kind.is_expiry_warning().then_some(self.began)
    }
}
