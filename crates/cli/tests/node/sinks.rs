//! What a real node sends to its sinks.

use testkit::http::{Server, empty};

use crate::support::assert_has;
use crate::support::node::Node;

#[test]
fn a_failed_job_reaches_a_repaired_sink_and_the_dead_mans_switch_resumes() {
    let server = Server::start(|_| empty(204));
    let (switch, calls) = (server.address, || server.requests().len());
    // The program fails until its directory exists.
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("out");
    let file = directory.join("text");
    let node = Node::start(&format!(
        "defaults: {{ interval: 300ms, timeout: 300ms, fall: 1, rise: 1 }}
alerts:
  - {{ name: file, exec: 'printenv ROUNDSMAN_TEXT > {}' }}
  - {{ name: switch, alive: {{ url: 'http://{switch}/', every: 1s }} }}
targets: [{{ name: backup, push: 1d, labels: {{ runbook: 'https://wiki.example/b' }} }}]
",
        file.display()
    ));
    node.wait("the switch is called", || calls() > 0);
    let output = "copied a file\n".repeat(500) + "disk full\n";
    let pushed = node.send("POST", "/v1/push/backup?exit=3", &output);
    assert_eq!(pushed.status, 200, "{pushed:?}");
    let failing = || node.metric("roundsman_alert_sink_failing{sink=\"file\"}") > 0.0;
    node.wait("the sink fails", failing);
    std::fs::create_dir(directory).unwrap();
    let text = || std::fs::read_to_string(&file).unwrap_or_default();
    node.wait("the sink works", || !failing() && !text().is_empty());
    let parts = [
        "backup is down",
        "exit status 3",
        "disk full",
        "https://wiki.example/b",
    ];
    assert_has(&text(), &parts);
    let before = calls();
    node.wait("the switch is called again", || calls() > before);
}
