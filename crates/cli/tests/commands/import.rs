//! The warnings that `import` prints.

use serde_json::json;
use testkit::fixtures::TempFile;

use crate::support::process::roundsman;

#[test]
fn import_prints_each_cause_once_and_the_config_names_every_affected_target() {
    let endpoint = |at: u32| {
        json!({
            "name": format!("web-{at}"), "url": "tcp://a:1", "interval": format!("{}s", 1 + at % 7),
            "conditions": ["[CONNECTED] == true"],
        })
    };
    let endpoints = Vec::from_iter((0..40).map(endpoint));
    let file = TempFile::new(json!({ "endpoints": endpoints }).to_string());
    let exit = roundsman(&["import", "gatus", file.path()]);
    let expected = [
        "warning: the timeout is reduced from 10s to the interval, …",
        "  affects web-0 (1s), web-1 (2s), web-2 (3s), web-3 (4s), web-4 (5s) and 35 more, which \
         the comments in the config list",
        "checks: 0 carried over exactly, 40 with warnings, 0 left out",
    ];
    assert_eq!(Vec::from_iter(exit.err.lines()), expected);
    let config = exit.success();
    assert_eq!(config.matches("the timeout is reduced").count(), 1);
    for at in 0..40 {
        assert!(config.contains(&format!(" web-{at} ({}s)", 1 + at % 7)));
        assert!(config.contains(&format!("# See warning 1.\n  - name: web-{at}\n")));
    }
}
