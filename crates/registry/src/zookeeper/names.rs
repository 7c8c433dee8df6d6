//! Keys as ZooKeeper's nodes: one for everything up to the last `/`, one below it for the rest.
//!
//! Names of nodes take neither `/` nor what is not plain ASCII; such bytes become `~XX`.

/// Where all folders' logs stand.
pub(super) const LOGS: &str = "/rebalanser/log";

/// Splits a key into folder and name; the folder ends with the last `/`, if there is one.
pub(super) fn split(key: &str) -> (&str, &str) {
    key.split_at(key.rfind('/').map_or(0, |at| at + 1))
}

/// Where a key's value stands.
pub(super) fn node(key: &str) -> String {
    let (folder, name) = split(key);
    format!("{}/{}", keys(folder), encode(name))
}

/// Where a folder's keys stand.
pub(super) fn keys(folder: &str) -> String {
    format!("/rebalanser/keys/{}", encode(folder))
}

/// Where a folder's log stands.
pub(super) fn log(folder: &str) -> String {
    format!("/rebalanser/log/{}", encode(folder))
}

/// Where one record of it stands; ZooKeeper numbers them so.
pub(super) fn record(folder: &str, number: u64) -> String {
    format!("{}/{number:010}", log(folder))
}

fn encode(name: &str) -> String {
    // An empty name is no name, and ZooKeeper takes neither `.` nor `..`.
    if name.is_empty() {
        return "~".to_owned();
    }
    let dots = name.bytes().all(|byte| byte == b'.');
    let mut node = String::with_capacity(name.len());
    for byte in name.bytes() {
        match byte {
            b'/' => node.push(','),
            b'~' | b',' => node += &format!("~{byte:02X}"),
            b'.' if dots => node += "~2E",
            0x21..=0x7e => node.push(char::from(byte)),
            _ => node += &format!("~{byte:02X}"),
        }
    }
    node
}

/// The name of a node, unless somebody else made it.
pub(super) fn decode(node: &str) -> Option<String> {
    if node == "~" {
        return Some(String::new());
    }
    if !node.contains('~') && !node.contains(',') {
        return Some(node.to_owned());
    }
    let mut bytes = Vec::with_capacity(node.len());
    let mut rest = node.as_bytes().iter().copied();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b',' => b'/',
            b'~' => {
                let digits = [rest.next()?, rest.next()?];
                u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
            }
            _ => byte,
        });
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_a_node_of_its_own() {
        let keys = [
            "a",
            "/a",
            "a/b",
            "a/b/",
            "a,b/c",
            "a~2Cb/c",
            "/",
            ".",
            "..",
            "a/..",
            "é/ü x",
            "%20/%2F",
            "\u{1F600}/\n",
        ];
        let nodes: std::collections::BTreeSet<String> = keys.iter().map(|key| node(key)).collect();
        assert_eq!(nodes.len(), keys.len());
        for key in keys {
            let node = node(key);
            let tail = node
                .strip_prefix("/rebalanser/keys/")
                .expect("below the root");
            assert!(tail.bytes().all(|byte| byte.is_ascii_graphic()), "{node}");
            let (folder, name) = tail.split_once('/').expect("a folder and a name");
            let back = (decode(folder).unwrap(), decode(name).unwrap());
            assert_eq!((&*back.0, &*back.1), split(key), "{key}");
        }
    }
}
