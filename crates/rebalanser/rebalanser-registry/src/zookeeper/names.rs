//! Maps keys to ZooKeeper nodes: one node for the part up to the last `/`, and a child for the
//! rest.
//!
//! In node names, `/` becomes `,`, and other bytes that ZooKeeper rejects become `~XX`.

/// The parent node of all folders' logs.
pub(super) const LOGS: &str = "/rebalanser/log";

/// Splits a key into folder and name; the folder ends with the last `/`, if there is one.
pub(super) fn split(key: &str) -> (&str, &str) {
    key.split_at(key.rfind('/').map_or(0, |at| at + 1))
}

/// The node that holds a key's value.
pub(super) fn node(key: &str) -> String {
    let (folder, name) = split(key);
    format!("{}/{}", keys(folder), encode(name))
}

/// The parent node of a folder's keys.
pub(super) fn keys(folder: &str) -> String {
    format!("/rebalanser/keys/{}", encode(folder))
}

/// The parent node of a folder's log.
pub(super) fn log(folder: &str) -> String {
    format!("/rebalanser/log/{}", encode(folder))
}

/// The node of one log record, in ZooKeeper's sequence number format.
pub(super) fn record(folder: &str, number: u64) -> String {
    format!("{}/{number:010}", log(folder))
}

fn encode(name: &str) -> String {
    // ZooKeeper rejects empty names, `.` and `..`.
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

/// Decodes a node name, or returns `None` if another program created it.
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
