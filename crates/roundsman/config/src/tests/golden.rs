//! Definitions are stored and replicated as bytes, so their encoding never changes.

use std::fmt::Write;

use testkit::fixtures::{Identity, hex, params};

use super::*;

#[test]
fn every_released_probe_tag_keeps_its_bytes() {
    let files = tempfile::tempdir().unwrap();
    let pem = Identity::new(&params("a.example"), None).bundle();
    std::fs::write(files.path().join("pem"), pem).unwrap();
    std::fs::write(files.path().join("token"), "t0ken").unwrap();
    let env = |name: &str| match name {
        "FILES" => Some(files.path().display().to_string()),
        _ => env(name),
    };
    let config = parse("golden.yaml", include_str!("golden.yaml"), &env).unwrap();

    let mut lines = String::new();
    for target in &config.targets {
        let bytes = model::encode_definition(target);
        assert_eq!(model::decode_definition(&bytes).unwrap(), **target);
        writeln!(lines, "{} {}", target.name, hex(&bytes)).unwrap();
    }
    assert_eq!(lines, include_str!("golden.hex"));
}
