//! What the test binaries share: the program under test, and the servers that it talks to.

#![allow(dead_code, reason = "each test binary uses only a part")]

pub(crate) mod client;
pub(crate) mod node;
pub(crate) mod process;
pub(crate) mod targets;
mod terminal;

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}
