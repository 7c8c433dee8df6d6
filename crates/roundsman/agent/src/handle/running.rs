//! The running config, and the rules that decide whether a new one can replace it.
//!
//! Both a reload and its preview, `POST /v1/config/diff`, use these rules.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use config::{Config, Outline, SharedSections};
use health::section::{Item, Section};
use transport::Address;

use super::Identity;
use super::items::ApiItems;

/// This node's config file as it was last loaded, and the cluster's sections.
#[derive(Clone, Debug, Default)]
pub struct Running {
    pub file: Arc<LoadedFile>,
    pub has_file: bool,
    /// The settings that the node started with.
    pub fixed: RestartSettings,
    /// The sections in effect, by name.
    pub sections: BTreeMap<Arc<str>, Arc<Section>>,
    /// The hash of the text of the cluster's targets. A standalone node has none.
    pub targets_written: Option<u64>,
}

impl Running {
    /// The items of a section that come from config files and are in effect.
    pub fn items<'a>(
        &'a self,
        section: &'a str,
        stored: &'a ApiItems,
    ) -> impl Iterator<Item = &'a Item> {
        let items = self
            .sections
            .get(section)
            .into_iter()
            .flat_map(|section| &section.items);
        items.filter(move |item| !self.file.yields((section, item), &self.sections, stored))
    }
}

/// The parts of a [`Config`] that are kept for comparison.
#[derive(Debug, Default)]
pub struct LoadedFile {
    pub outline: Outline,
    pub shared: SharedSections,
    /// The hash of the text of the file's targets.
    pub targets_written: Option<u64>,
}

impl LoadedFile {
    /// Whether `item`, which comes from any node's file, yields to the API's item of that name. An export
    /// has placeholders for secrets, and must not replace the working items that it was made from.
    pub(crate) fn yields(
        &self,
        (section, item): (&str, &Item),
        in_effect: &BTreeMap<Arc<str>, Arc<Section>>,
        stored: &ApiItems,
    ) -> bool {
        if stored.get(section, &item.name).is_none() {
            return false;
        }

        // Only a node that has the item in its file can tell whether its variables are set.
        let lacking = if self.shared.items(section).contains(item) {
            Some(self.shared.lacking_secrets())
        } else {
            let reported = in_effect.get(section);
            reported.map(|section| &section.lacking_secrets)
        };
        lacking.is_some_and(|ids| ids.contains(&item.id()))
    }
}

/// Settings that change only with a restart. `None` means that a flag overrides the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestartSettings {
    /// `cluster.listen`.
    pub listen: Option<Option<Address>>,
    /// `cluster.advertise`.
    pub advertise: Option<Option<Address>>,
    /// `cluster.join`.
    pub join: Option<Vec<Address>>,
    /// `cluster.forget_unlisted_after`.
    pub forget_unlisted_after: Option<base::Duration>,
    /// `cluster.label`.
    pub label: Box<str>,
    /// `node.name`.
    pub name: Option<Arc<str>>,
    /// `api.listen`.
    pub api: Option<SocketAddr>,
    /// `api.public_listen`, which has no flag.
    pub public: Option<SocketAddr>,
}

impl RestartSettings {
    /// The keys of `config` that take effect only after a restart.
    pub fn pending(&self, identity: &Identity, config: &Config) -> Vec<&'static str> {
        let node = &config.node;
        let is_renamed = self.name.as_ref().is_some_and(|name| *name != node.name);
        let is_moved = self.api.is_some_and(|api| api != config.api.listen);
        let keys = [
            is_renamed.then_some("node.name"),
            (node.zone != identity.zone).then_some("node.zone"),
            (node.weight != identity.weight).then_some("node.weight"),
            is_moved.then_some("api.listen"),
            (self.public != config.api.public_listen).then_some("api.public_listen"),
        ];
        let keys = keys.into_iter().flatten();
        keys.chain(self.changed(&config.cluster)).collect()
    }

    /// The `cluster` keys whose values in `file` differ from those in effect.
    fn changed(&self, file: &config::Cluster) -> Vec<&'static str> {
        let listen = self.listen.as_ref().is_some_and(|it| *it != file.listen);
        let advertise = self
            .advertise
            .as_ref()
            .is_some_and(|it| *it != file.advertise);
        let join = self.join.as_ref().is_some_and(|join| *join != file.join);
        let forgets = self.forget_unlisted_after != file.forget_unlisted_after;
        let label = self.label != file.label;
        let keys = [
            listen.then_some("cluster.listen"),
            advertise.then_some("cluster.advertise"),
            join.then_some("cluster.join"),
            forgets.then_some("cluster.forget_unlisted_after"),
            label.then_some("cluster.label"),
        ];
        keys.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_cluster_keys_are_listed_unless_a_flag_overrides_them() {
        let address = |text: &str| text.parse::<Address>().unwrap();
        let file = config::Cluster {
            listen: Some(address("127.0.0.1:7718")),
            label: "prod".into(),
            ..config::Cluster::default()
        };
        let mut fixed = RestartSettings {
            listen: Some(file.listen.clone()),
            advertise: Some(None),
            join: Some(file.join.clone()),
            label: file.label.clone(),
            forget_unlisted_after: None,
            name: None,
            api: None,
            public: None,
        };
        assert!(fixed.changed(&file).is_empty());
        let other = config::Cluster {
            listen: None,
            advertise: Some(address("a:1")),
            join: vec!["127.0.0.1:9".parse().unwrap()],
            label: "test".into(),
            ..file
        };
        let all = [
            "cluster.listen",
            "cluster.advertise",
            "cluster.join",
            "cluster.label",
        ];
        assert_eq!(fixed.changed(&other), all);
        (fixed.listen, fixed.advertise, fixed.join) = (None, None, None);
        assert_eq!(fixed.changed(&other), ["cluster.label"]);
    }
}
