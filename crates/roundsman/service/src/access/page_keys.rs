//! The random, replicated keys that sign the cookies of status pages with a password.

use std::sync::LazyLock;

use agent::handle::NodeHandle;
use config_reader::Secret;
use ring::hmac;

use crate::items::records::{PAGE_KEYS, PageKey};
use crate::random::fresh_secret;

/// The key that this process offers to the cluster, and uses until one is stored.
static OWN_KEY: LazyLock<Secret> = LazyLock::new(fresh_secret);

/// The keys with which a valid cookie may be signed.
pub fn all(handle: &NodeHandle) -> Vec<hmac::Key> {
    let items = handle.items();
    let stored = PAGE_KEYS
        .items(&items)
        .filter_map(|(_, item)| PAGE_KEYS.read(item));
    let texts = stored.map(|it| it.key).chain([OWN_KEY.expose().to_owned()]);
    texts
        .map(|text| hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes()))
        .collect()
}

/// The key for a new cookie. The first visitor with a right password makes this node replicate its own.
pub async fn for_signing(handle: &NodeHandle) -> hmac::Key {
    if PAGE_KEYS.items(&handle.items()).next().is_none() {
        let key = OWN_KEY.expose().to_owned();
        let node = &*handle.identity().name;
        // If the disk is full, the cookie works on this node, and the next visitor tries again.
        drop(PAGE_KEYS.put(handle, node, PageKey { key }, node).await);
    }
    all(handle).swap_remove(0)
}
