//! The random, replicated keys that sign the cookies of status pages with a password.

use std::sync::LazyLock;

use agent::handle::NodeHandle;
use config_reader::Secret;
use ring::hmac;
use serde_json::json;

use crate::items::store;
use crate::random::fresh_secret;

/// The section of the items with the keys. Each is named after the node that made it, so that two nodes
/// cannot overwrite each other's.
const KEYS: &str = "status_page_keys";
/// The key that this process offers to the cluster, and uses until one is stored.
static OWN_KEY: LazyLock<Secret> = LazyLock::new(fresh_secret);

/// The keys with which a valid cookie may be signed.
pub fn all(handle: &NodeHandle) -> Vec<hmac::Key> {
    let items = handle.items.load();
    let stored = items
        .section(KEYS)
        .filter_map(|(_, item)| item.settings["key"].as_str());
    let key_of = |text: &str| hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes());
    stored.chain([OWN_KEY.expose()]).map(key_of).collect()
}

/// The key for a new cookie. The first visitor with a right password makes this node replicate its own.
pub async fn for_signing(handle: &NodeHandle) -> hmac::Key {
    if handle.items.load().section(KEYS).next().is_none() {
        let item = json!({ "key": OWN_KEY.expose() });
        let node = &*handle.identity.name;
        // If the disk is full, the cookie works on this node, and the next visitor tries again.
        drop(store(handle, KEYS, node, Some((&item, node))).await);
    }
    all(handle).swap_remove(0)
}
