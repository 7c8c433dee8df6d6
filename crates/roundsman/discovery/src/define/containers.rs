//! Decides which containers are targets, and builds their definitions.
//!
//! A container is known by its name, which survives its recreation. The stored targets are the only
//! record of which containers have been seen, so a crashed container stays a target across restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};
use config_reader::{Decoder, Env, Key, Kind, Node, duration_text};
use model::{CheckResult, Definition, InconclusiveReason, Locations, Subnet};
use probes::Probe;

use super::{Defined, Relabeling};
use crate::item::Discovery;
use crate::parts::{ListedTarget, literal};
use crate::source::docker::{
    Container, DockerSd, Label, NetworkConfig, Networks, PROJECT, Reader, Stage,
};
use crate::source::{Listing, Source};

/// How long Docker waits by default for a container to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the target of a removed container stays after it has gone down, or has got its warning.
const ALERT_FOR: Duration = Duration::from_mins(15);

/// Since when each container with a target has been removed or finished.
#[derive(Debug, Default)]
pub struct Departures(BTreeMap<String, Time>);

impl Departures {
    /// Whether no target is waiting to leave.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A stored target of the source on this node.
#[derive(Clone, Debug)]
pub struct StoredTarget {
    pub definition: Arc<Definition>,
    pub last_result: Option<CheckResult>,
    pub has_warning: bool,
}

impl StoredTarget {
    /// Whether its last check has neither passed nor found that the container is gone.
    fn is_in_doubt(&self) -> bool {
        let gone = CheckResult::Inconclusive(InconclusiveReason::Gone);
        self.last_result
            .is_some_and(|result| result != CheckResult::Passed && result != gone)
    }

    /// Whether its last check has failed, or has had no response from the daemon.
    const fn is_failing(&self) -> bool {
        matches!(
            self.last_result,
            Some(CheckResult::Failed(_) | CheckResult::Inconclusive(InconclusiveReason::Unable))
        )
    }
}

/// The stored targets of one container.
#[derive(Default)]
struct Stored<'a> {
    own: Option<&'a Definition>,
    /// Whether its own target is failing or has a warning.
    has_trouble: bool,
    /// See [`StoredTarget::is_in_doubt`].
    is_in_doubt: bool,
    checks: Vec<&'a Definition>,
}

struct Builder<'a> {
    discovery: &'a Discovery,
    source: &'a DockerSd,
    reader: &'a Reader,
    networks: Networks<'a>,
    rules: Relabeling<'a>,
    decoder: Decoder<'a>,
    defined: Defined,
}

impl Discovery {
    /// Converts the containers of a `docker_sd` source. `stored` holds the source's targets on this node.
    pub fn define_containers(
        &self,
        listing: &Listing,
        stored: &[StoredTarget],
        departures: &mut Departures,
        now: Time,
        env: Env<'_>,
    ) -> Defined {
        let subnets = net::subnets::of_this_machine();
        self.define_in(&subnets, listing, (stored, departures), now, env)
    }

    pub(crate) fn define_in(
        &self,
        subnets: &[Subnet],
        listing: &Listing,
        (stored, departures): (&[StoredTarget], &mut Departures),
        now: Time,
        env: Env<'_>,
    ) -> Defined {
        let Source::Docker(source) = &self.source else {
            return Defined::default();
        };
        let Some(reader) = &source.reader else {
            return Defined::default();
        };

        let mut builder = Builder {
            discovery: self,
            source,
            reader,
            networks: Networks::new(&listing.containers, source.host.as_deref(), subnets),
            rules: Relabeling::new(&self.template, &self.name),
            decoder: Decoder::without_files(env),
            defined: Defined {
                is_complete: true,
                ..Defined::default()
            },
        };
        let mut stored = builder.by_container(stored);
        for container in &listing.containers {
            let label = Label::of(&container.summary);
            let has_label = !matches!(label, Label::Absent);
            let known = stored.get(&*container.name);
            let is_in_doubt = known.is_some_and(|known| known.is_in_doubt);
            if container.stage == Stage::Finished && !has_label && !is_in_doubt {
                continue;
            }

            let known = stored.remove(&*container.name).unwrap_or_default();
            let is_new_target = container.is_lasting && container.stage != Stage::Stopped;
            let is_watched = has_label || known.own.is_some() || is_new_target;
            if is_watched && !matches!(label, Label::OptOut) {
                builder.add(container, &label, &known);
            }
        }

        // The remaining targets have no container that should run.
        departures.0.retain(|name, _| stored.contains_key(&**name));
        for (name, known) in stored {
            let since = *departures.0.entry(name.to_owned()).or_insert(now);
            if let Some(own) = known.own
                && now.since(since) < builder.stay_of(own, known.has_trouble)
            {
                builder.keep([own], Duration::ZERO);
                builder.keep(known.checks, builder.delay_of_checks(own));
            }
        }
        builder.defined
    }
}

impl<'a> Builder<'a> {
    /// Groups targets by the container in their names, `SOURCE/CONTAINER[:PORT][@NODE]`.
    fn by_container<'d>(&self, stored: &'d [StoredTarget]) -> BTreeMap<&'d str, Stored<'d>> {
        let mut all: BTreeMap<&str, Stored<'_>> = BTreeMap::new();
        for target in stored {
            let definition = &*target.definition;
            let Some((_, name)) = definition.name.split_once('/') else {
                continue;
            };
            let name = match name.split_once('@') {
                Some((name, node)) if *node == *self.reader.node => name,
                Some(_) => continue,
                None => name,
            };

            match name.split_once(':') {
                Some((container, _)) => all.entry(container).or_default().checks.push(definition),
                None => {
                    let known = all.entry(name).or_default();
                    known.own = Some(definition);
                    known.has_trouble = target.is_failing() || target.has_warning;
                    known.is_in_doubt = target.is_in_doubt();
                }
            }
        }
        all
    }

    /// How long a target outlasts its container. It goes down if the container has our label, or was
    /// removed after a crash.
    fn stay_of(&self, own: &Definition, has_trouble: bool) -> Duration {
        match Probe::of(own) {
            Probe::Docker(docker) if !docker.is_optional || has_trouble => {
                docker.grace + own.verdict_time() + ALERT_FOR
            }
            // After a reboot, one check begins the grace period, and another finds that it is over.
            _ => self.source.grace + own.interval * 2 + own.timeout,
        }
    }

    /// How long the checks of a container that does not run may fail. Its own target must go down first,
    /// so that its alert replaces theirs.
    fn delay_of_checks(&self, own: &Definition) -> Duration {
        self.source.grace + own.verdict_time() + own.interval * 2
    }

    fn add(&mut self, container: &Container, label: &Label, known: &Stored<'_>) {
        // A target keeps its name, and with it its history, when its node joins or leaves a cluster.
        let has_node = known
            .own
            .map_or(self.reader.is_member, |own| own.name.contains('@'));
        let suffix = if has_node {
            format!("@{}", self.reader.node)
        } else {
            String::new()
        };

        let error = match self.add_with(container, label, known, &suffix) {
            Ok(()) => return,
            Err(error) => error,
        };
        let name = &container.name;
        self.defined
            .errors
            .push(format!("container '{name}': {error}"));

        // A mistake in a label must not end the monitoring of its container. The previous label's
        // settings stay, but not a check whose address another container may have by now.
        let is_optional =
            |it: &&Definition| matches!(Probe::of(it), Probe::Docker(docker) if docker.is_optional);
        if let Some(own) = known.own.filter(|it| !is_optional(it)) {
            self.insert(own.clone(), Duration::ZERO);
            let is_valid =
                |it: &&Definition| self.networks.leads_to(Probe::of(it).address(), container);
            let checks = Vec::from_iter(known.checks.iter().copied().filter(is_valid));
            self.keep(checks, Duration::ZERO);
        } else if let Ok(Some(own)) = self.own_target(container, &Label::Invalid(error), &suffix) {
            self.insert(own, Duration::ZERO);
        }
    }

    /// Adds all targets of a container, or none.
    fn add_with(
        &mut self,
        container: &Container,
        label: &Label,
        known: &Stored<'_>,
        suffix: &str,
    ) -> Result<(), String> {
        if let Label::Invalid(error) = label {
            return Err(error.clone());
        }
        let Some(own) = self.own_target(container, label, suffix)? else {
            return Ok(());
        };
        match &container.network {
            Some(config) => self.add_checks(container, config, label, (&own, suffix))?,
            // Only a running container has addresses and ports.
            None if matches!(label, Label::Absent) => {}
            None => self.keep(known.checks.iter().copied(), self.delay_of_checks(&own)),
        }
        self.insert(own, Duration::ZERO);
        Ok(())
    }

    fn add_checks(
        &mut self,
        container: &Container,
        config: &NetworkConfig,
        label: &Label,
        (own, suffix): (&Definition, &str),
    ) -> Result<(), String> {
        let grace = match container.stage {
            Stage::Starting(limit) => limit,
            Stage::Running | Stage::Failing | Stage::Finished | Stage::Stopped => Duration::ZERO,
        };

        let mut checks = Vec::new();
        for check in label.checks(container, config, &self.networks)? {
            let name = format!("{}:{}{suffix}", container.name, check.name);
            let check = self
                .discovery
                .annotated(&mut self.decoder, name, check, &self.rules)?;
            checks.extend(check);
        }

        for mut check in checks {
            check.group.clone_from(&own.group);
            // When the container is down, its own alert says why.
            let alerting = check.alerting.get_or_insert_default();
            let parents = alerting.depends_on.iter().chain([&own.name]).cloned();
            alerting.depends_on = BTreeSet::from_iter(parents).into_iter().collect();
            self.insert(check, grace);
        }
        Ok(())
    }

    /// The target that judges the container's state; `None` if the relabeling rules drop it.
    fn own_target(
        &mut self,
        container: &Container,
        label: &Label,
        suffix: &str,
    ) -> Result<Option<Definition>, String> {
        let listed = label.listed(container, container.name.clone());
        let Some(relabeled) = self.rules.apply(&listed)? else {
            return Ok(None);
        };
        let found = ListedTarget {
            address: format!("{}{suffix}", container.name),
            labels: relabeled.labels,
        };

        let mut template = self.discovery.template.with_keys(label.keys());
        let at = template.at;
        if !template.keys.iter().any(|(key, _)| *key == "group") {
            let project = container.summary.labels.get(PROJECT);
            template
                .keys
                .extend(project.map(|it| ("group", literal(at, it))));
        }

        let grace = match self.source.grace {
            Duration::ZERO => "off".to_owned(),
            grace => duration_text(grace),
        };
        let settings = [
            ("container", container.name.clone()),
            ("daemon", self.source.daemon.to_string()),
            ("grace", grace),
            ("optional", matches!(label, Label::Absent).to_string()),
        ];
        let key = |text: &'static str| Key {
            at,
            text: text.into(),
        };
        let settings = settings.map(|(name, value)| (key(name), literal(at, &value)));
        let kind = Kind::Map(settings.into());
        let probe = (key("docker"), Node { at, kind });

        let tree = template.tree_with(&self.discovery.name, &found, probe);
        template.parse(&mut self.decoder, tree).map(Some)
    }

    fn keep<'d>(&mut self, stored: impl IntoIterator<Item = &'d Definition>, grace: Duration) {
        for definition in stored {
            self.insert(definition.clone(), grace);
        }
    }

    /// Adds a target for this node, which goes down only after it has failed for `grace`.
    fn insert(&mut self, mut definition: Definition, grace: Duration) {
        let checks = grace.as_millis().div_ceil(definition.interval.as_millis());
        let checks = u16::try_from(checks).unwrap_or(u16::MAX);
        if checks > definition.rule.fall {
            definition.rule.fall = checks;
            definition.rule.of = checks;
        }

        // A restart gets its grace only when the container has stopped and the list is next read.
        // Its port may have been closed since the stop began.
        let until_restart_is_seen = STOP_TIMEOUT + self.discovery.refresh * 2;
        spread_retries(&mut definition, grace.max(until_restart_is_seen));

        definition.from = Some(Locations::on_node(&self.reader.node));
        definition.networks.clone_from(&self.discovery.networks);
        self.defined
            .targets
            .insert(Arc::clone(&definition.name), definition);
    }
}

/// Lengthens a target's retry interval, at most to its interval, until it ignores a failure that is
/// shorter than `tolerated`. Raising `fall` instead would flood a container while it starts.
fn spread_retries(definition: &mut Definition, tolerated: Duration) {
    let retries = u128::from(definition.rule.fall.saturating_sub(1));
    let Some(retry_interval) = definition.retry_interval.filter(|_| retries > 0) else {
        return;
    };

    let least_ms = tolerated.as_millis().div_ceil(retries);
    let least = Duration::from_millis(u64::try_from(least_ms).unwrap_or(u64::MAX));
    definition.retry_interval = Some(retry_interval.max(least).min(definition.interval));
}
