//! A list of resources that a member declares.

use std::collections::BTreeMap;
use std::sync::Arc;

use registry::{Error, Refusal};

use super::record::{NAME, Name};

/// The resources that a group should have, with their weights; see
/// [`Group::with_resources`](crate::Group::with_resources).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceList {
    digest: u64,
    weights: Arc<BTreeMap<Name, u32>>,
}

impl ResourceList {
    /// Creates a list of resources with the default weight. Order and duplicates do not matter.
    pub fn new<R: AsRef<str>>(names: impl IntoIterator<Item = R>) -> Result<Self, Error> {
        Self::weighted(names.into_iter().map(|name| (name, 1)))
    }

    /// Creates a list of resources with weights. Fails if a name is invalid or has two different weights.
    pub fn weighted<R: AsRef<str>>(
        resources: impl IntoIterator<Item = (R, u32)>,
    ) -> Result<Self, Error> {
        let mut weights = BTreeMap::new();
        for (name, weight) in resources {
            let name = checked_name(name.as_ref())?;
            let earlier_weight = weights.insert(Name::from(name), weight);
            if let Some(other) = earlier_weight
                && other != weight
            {
                let why = format!("the resource {name} has two weights, {other} and {weight}");
                return Err(Refusal::Invalid(why).into());
            }
        }
        Ok(Self {
            digest: digest(&weights),
            weights: Arc::new(weights),
        })
    }

    pub(crate) fn weights(&self) -> &BTreeMap<Name, u32> {
        &self.weights
    }

    /// A hash by which members find out whether their lists are equal.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }
}

pub(crate) fn checked_name(name: &str) -> Result<&str, Refusal> {
    let bytes = name.len();
    NAME.contains(&bytes).then_some(name).ok_or_else(|| {
        Refusal::Invalid(format!(
            "invalid resource name: its length is {bytes} bytes (allowed: 1 to 1024)"
        ))
    })
}

/// FNV-1a. Members of different versions compare the result, so it must never change.
fn digest(weights: &BTreeMap<Name, u32>) -> u64 {
    // The byte 0xff does not occur in UTF-8, so it ends a name.
    let bytes = weights
        .iter()
        .flat_map(|(name, weight)| name.bytes().chain([0xff]).chain(weight.to_be_bytes()));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}
