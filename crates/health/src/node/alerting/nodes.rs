//! Alerts about nodes, and publication of the sinks that this node knows.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};

use super::Node;
use crate::alerts::{self, Able, Key, Subject, node_id};

/// The grace period before a node alert, long enough for a restart.
const NODE_IS_LOST: Duration = Duration::from_secs(20);

impl Node {
    /// Once a second: publishes what other nodes need to know to send alerts.
    pub(in crate::node) fn publish_alert_state(&mut self) {
        self.say_which_sinks_it_knows();
        if self.alerting.is_watching {
            self.say_whether_it_is_isolated();
        }
    }

    /// Once a second: raises and resolves alerts about nodes and zones.
    pub(in crate::node) fn mind_the_nodes(&mut self) {
        if !self.alerting.is_watching {
            return;
        }
        let deferred = std::mem::take(&mut self.alerting.deferred);
        self.alerting.touched.extend(deferred);
        if self.alerting.settled_at == Time::ZERO {
            self.alerting.settled_at = self.now + NODE_IS_LOST;
        }
        let wall = self.clock.wall(self.now);
        let troubles = self.nodes_in_trouble();
        let before = std::mem::take(&mut self.alerting.lost);
        // Alerts that were raised before this process started need no grace period.
        let told = self.alerting.core.unknown_nodes();
        for (name, why) in &troubles {
            let since = before.get(name).copied().unwrap_or(wall);
            self.alerting.lost.insert(Arc::clone(name), since);
            let (id, lasted) = (node_id(name), alerts::after(since, NODE_IS_LOST));
            let is_lost = wall >= lasted || told.contains(&id);
            if is_lost && !self.alerting.core.is_in_trouble(&id) {
                let subject = Arc::new(Subject::lost_node(name, since, why));
                self.tell_alerts(alerts::Input::Subject(id, Some(subject)));
            }
        }
        let is_new_here = self.now < self.alerting.settled_at;
        let told = told.iter().filter_map(|id| id.strip_prefix('\u{1}'));
        let told = told.filter(|_| !is_new_here).map(Arc::<str>::from);
        let gone: BTreeSet<Arc<str>> = before.keys().cloned().chain(told).collect();
        for name in gone.iter().filter(|name| !troubles.contains_key(*name)) {
            let cluster = &self.cluster;
            let zone = alerts::node_as_zone(name);
            let is_back = zone.map_or(cluster.living(name).is_some(), |it| self.zoning.is_live(it));
            // A minority does not list dead members as in trouble, but must not resolve their
            // alerts either.
            let is_it = |m: &membership::Member| m.name == *name;
            let is_dead = |m: &membership::Member| m.state == membership::State::Dead;
            let is_missing = cluster.membership.members().any(|m| is_it(m) && is_dead(m));
            let is_missing = zone.map_or(is_missing, |zone| self.is_zone_needed(zone));
            let id = node_id(name);
            if is_missing && !is_back {
                if self.alerting.core.is_in_trouble(&id) {
                    // The alert must still be resolved when the member returns.
                    let since = before.get(name).copied().unwrap_or(wall);
                    self.alerting.lost.insert(Arc::clone(name), since);
                }
                continue;
            }
            let subject = match is_back {
                true => Subject::returned_node(name, wall),
                false => Subject::forgotten(&id, wall),
            };
            self.tell_alerts(alerts::Input::Subject(id, Some(Arc::new(subject))));
        }
    }

    fn say_which_sinks_it_knows(&mut self) {
        let (cluster, me) = (&self.cluster, Arc::clone(&self.cluster.name));
        let said = self.alerting.able.get(&me);
        if !cluster.is_ready() || !self.alerting.is_watching && said.is_none() {
            return;
        }
        let life = cluster.membership.me().incarnation.0;
        let able = Able::new(life, self.alerting.core.sinks());
        if !said.is_some_and(|said| said.says(&able)) {
            self.keep_entry(Key::Able(me), Some(able.encode()));
        }
    }

    fn say_whether_it_is_isolated(&mut self) {
        let (me, is_isolated) = (Arc::clone(&self.cluster.name), self.isolation.is_isolated());
        if is_isolated != self.alerting.isolated.contains(&me)
            && self.cluster.is_ready() | is_isolated
        {
            self.keep_entry(Key::Isolation(me), is_isolated.then(Vec::new));
        }
    }

    /// Live members that are late or isolated and, unless this node is in a minority, dead members.
    /// A zone that targets need and that has no live node takes the place of its members.
    fn nodes_in_trouble(&self) -> BTreeMap<Arc<str>, Cow<'static, str>> {
        let cluster = &self.cluster;
        let lives = |name: &Arc<str>| cluster.living(name).is_some();
        let dead = cluster
            .membership
            .members()
            .filter(|member| member.state == membership::State::Dead && !lives(&member.name));
        let mut dead: Vec<&membership::Member> = dead.collect();
        let mut troubles = BTreeMap::new();
        let late = self.untold.late_owners().map(|id| cluster.name_of(id));
        for name in late.filter(lives) {
            troubles.insert(name, "the node's checks are overdue".into());
        }
        for name in self.alerting.isolated.iter().filter(|name| lives(name)) {
            let why = "the node cannot reach any target; other nodes have taken over its checks";
            troubles.insert(Arc::clone(name), why.into());
        }
        if self.is_offline() {
            // Withheld failures make the checks of the site's own nodes overdue.
            troubles.clear();
        }
        if self.zoning.is_used() && self.is_cut_off() {
            return troubles;
        }
        let is_minority = cluster.membership.living() < dead.len();
        for zone in self.unreachable_zones() {
            dead.retain(|member| member.meta.zone != *zone);
            troubles.insert(
                alerts::zone_as_node(zone),
                self.why_unreachable(zone).into(),
            );
        }
        for member in dead.into_iter().filter(|_| !is_minority) {
            let why = "the node does not respond to other nodes";
            troubles.insert(Arc::clone(&member.name), why.into());
        }
        troubles
    }
}
