//! Builds the definitions of targets that Kubernetes annotations or Docker labels control.

use config_reader::{Decoder, Env, Node};
use model::Definition;

use super::{Address, Defined, Relabeling};
use crate::item::Discovery;
use crate::parts::{Annotated, ListedTarget, MODULE, NO_NODE, RESTRICTED, Template};
use crate::source::{Listing, Source};

impl Discovery {
    /// Adds the targets of the annotated objects. An object is accepted or rejected as a whole.
    pub(super) fn define_annotated(&self, listing: &Listing, env: Env<'_>, defined: &mut Defined) {
        let Source::Kubernetes(source) = &self.source else {
            return;
        };

        // Variables are for the source's own keys; annotations that contain one are rejected.
        let mut decoder = Decoder::without_files(env);
        let rules = Relabeling::new(&self.template, &self.name);
        for object in &listing.annotated {
            let id = object.id();
            let define = |target: Annotated| {
                let name = format!("{id}/{}", target.name);
                self.annotated(&mut decoder, name, target, &rules)
                    .transpose()
            };
            let targets = source.annotated(object).map(Vec::into_iter);
            match targets.and_then(|it| it.filter_map(define).collect::<Result<Vec<_>, _>>()) {
                Ok(targets) => {
                    let named = targets.into_iter().map(|it| (it.name.clone(), it));
                    defined.targets.extend(named);
                }
                Err(error) => {
                    defined.errors.push(format!("annotation of {id}: {error}"));
                    defined.invalid_objects.insert(id);
                }
            }
        }
    }

    /// Returns `None` if the relabeling rules drop the target. `name` follows the source's name.
    pub(super) fn annotated(
        &self,
        decoder: &mut Decoder<'_>,
        name: String,
        target: Annotated,
        rules: &Relabeling<'_>,
    ) -> Result<Option<Definition>, String> {
        let Some(found) = rules.apply(&target.listed)? else {
            return Ok(None);
        };
        // Otherwise an annotation could direct probes into the networks of other zones.
        if target.keys.iter().any(|(key, _)| *key == "from") && self.zones().is_some() {
            return Err(
                "'from' is set by the discovery source or 'defaults'; remove it".to_owned(),
            );
        }

        let mut template = self.template.with_keys(target.keys);
        template.probe = Some(target.probe);
        let mut public = ListedTarget {
            address: name,
            labels: found.labels.clone(),
        };
        let (label, value) = RESTRICTED;
        public.labels.insert(label.to_owned(), value.to_owned());

        let definition = template.target(decoder, &self.name, &public, &Address::of(&found))?;
        if definition.node().is_some() {
            return Err(NO_NODE.to_owned());
        }
        let networks = self.networks.clone();
        Ok(Some(Definition {
            networks,
            ..definition
        }))
    }
}

impl Template {
    /// The template with these keys in place of its own.
    pub(super) fn with_keys(&self, keys: Vec<(&'static str, Node<'static>)>) -> Self {
        let mut template = self.clone();
        for (key, node) in keys {
            template.keys.retain(|(own, _)| *own != key);
            template.keys.push((key, node));
        }
        template
    }
}

/// Whether the target's address or module would differ without the annotations of its objects.
/// `rewrites` are the relabeling rules other than filters, and `actual` is their result.
pub(super) fn is_directed(
    listed: &ListedTarget,
    actual: &ListedTarget,
    rewrites: &Relabeling<'_>,
) -> bool {
    let is_annotation = |label: &str| {
        let kind = label.strip_prefix("__meta_kubernetes_");
        let kind = kind.and_then(|rest| rest.split('_').nth(1));
        kind.is_some_and(|kind| kind.starts_with("annotation"))
    };
    if !listed.labels.keys().any(|label| is_annotation(label)) {
        return false;
    }
    let mut plain = listed.clone();
    plain.labels.retain(|label, _| !is_annotation(label));
    rewrites.apply(&plain).ok().flatten().is_none_or(|plain| {
        Address::of(&plain) != Address::of(actual)
            || plain.labels.get(MODULE) != actual.labels.get(MODULE)
    })
}
