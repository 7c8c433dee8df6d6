//! HTTP steps on a real node: the trace id is reported and captured values are not.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::alerts::Judge;
use crate::support::Node;

#[test]
fn a_failure_shows_its_step_and_trace_id_but_no_captured_value() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let site = listener.local_addr().unwrap();
    let heads = Arc::<Mutex<String>>::default();
    let log = Arc::clone(&heads);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            log.lock().unwrap().push_str(&head.concat());
            let body = json!({ "key": "zqxw/kvjqz", "line": head.first() });
            let _ = stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes());
        }
    });
    let (judge, webhook) = Judge::start();
    let node = Node::start(&format!(
        "alerts: [{{ name: hook, webhook: 'http://{webhook}/' }}]
targets:
  - name: shop
    interval: 1m
    timeout: 30s
    fall: 1
    http_steps:
      traceparent: true
      steps:
        - {{ name: log in, url: 'http://{site}/', capture: {{ key: {{ json: $.key }} }} }}
        - name: order
          url: http://{site}/((key))
          expect: {{ body: {{ json: {{ path: $.line, equals: ok }} }} }}
"
    ));
    let notifications = || json!(*judge.messages.lock().unwrap()).to_string();
    node.wait("a notification", || {
        notifications().contains("step 'order'")
    });
    let explain = String::from_utf8(node.ask(&["explain", "shop"]).stdout).unwrap();
    for output in [notifications(), explain] {
        assert!(output.contains("step 'order': expected"), "{output}");
        assert!(output.contains("GET /*** HTTP"), "{output}");
        assert!(!output.contains("kvjqz"), "{output}");
        let id = &output.split_once("trace id ").unwrap().1[..32];
        let header = format!("traceparent: 00-{id}-");
        assert!(heads.lock().unwrap().contains(&header), "{output}");
    }
    assert!(!node.log().contains("kvjqz"));
}
