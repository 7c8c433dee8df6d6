//! Runs the guide's scrape configs and its first rule in a real Prometheus.

use super::{Sandbox, WAIT_FOR_NODE, assert_success, blocks, page};

/// One node stands for the three of the guide.
const START: &str = r#"
set -e
for host in 1 2 3; do ip address add 10.0.0.$host dev lo; done
echo 'modules: { http_2xx: { prober: http } }' > modules.yml
echo 'probe_modules: modules.yml' > node.yaml
roundsman run node.yaml --listen 0.0.0.0:7717 2> node.log &
"#;

const SCRAPE: &str = r#"
as_admin() { curl -fsS -H "Authorization: Bearer $(cat roundsman-data/token)" "$@"; }
as_admin http://127.0.0.1:7717/v1/tokens -d '{"name": "prometheus", "role": "read"}' |
  sed 's/.*"token":"\([^"]*\)".*/\1/' > roundsman-token
prometheus --config.file prometheus.yml --storage.tsdb.path tsdb 2> prometheus.log &

# Waits until the query $1 returns $2 series.
returns() {
  for attempt in $(seq 450); do
    curl -s http://127.0.0.1:9090/api/v1/query --data-urlencode "query=$1" > result || true
    grep -q success result && [ "$(grep -o '"metric"' result | wc -l)" = $2 ] && return
    sleep 0.2
  done
  echo "$1 did not return $2 series"; cat result *.log; exit 1
}
returns 'up == 1' 4
returns "$(cat rule)" 0
as_admin -X DELETE http://127.0.0.1:7717/v1/tokens/prometheus
returns "$(cat rule)" 3
"#;

#[test]
fn the_scrape_configs_work_and_the_first_rule_fires_once_the_token_is_refused() {
    let Some(promtool) = testkit::program("ROUNDSMAN_TEST_PROMTOOL", "promtool") else {
        return;
    };
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    let guide = page("docs/guides/prometheus.md");

    let mut config = "global: { scrape_interval: 2s }\nscrape_configs:\n".to_owned();
    for block in blocks("prometheus", &guide) {
        config += block.text.strip_prefix("scrape_configs:\n").unwrap_or("");
    }
    sandbox.write("prometheus.yml", &config.replace("/etc/prometheus/", ""));

    let (_, rules) = guide.split_once("| Condition |").expect("the rules");
    sandbox.write("rule", rules.split('`').nth(1).expect("a rule"));

    let server = promtool.with_file_name("prometheus");
    let link = format!("ln -s '{}' bin/prometheus", server.display());
    assert_success(&sandbox.run(&format!("{link}{START}{WAIT_FOR_NODE}{SCRAPE}")));
}
