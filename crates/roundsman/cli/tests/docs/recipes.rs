//! Runs the recipes for Redis, MQTT and SNMP against real servers.

use super::{Sandbox, assert_success, blocks, page};

/// Starts the servers at the recipes' address, and defines the assertions.
const START: &str = r#"
set -e
ip address add 10.0.0.8 dev lo
export REDIS_PASSWORD='open sesame' MQTT_PASSWORD=0123456789abcdef0123456789abcdef
redis-server --save '' --requirepass "$REDIS_PASSWORD" > redis.log &

mosquitto_passwd -b -c passwords monitor "$MQTT_PASSWORD"
broker() {
  printf 'user root\nlistener %s\nallow_anonymous %s\npassword_file passwords\n' $1 $2 > $1.conf
  mosquitto -c $1.conf 2> $1.log &
}
broker 1883 true
broker 1884 false

printf 'rocommunity public\nrocommunity monitoring\n' > agent.conf
MIBS= SNMP_PERSISTENT_DIR=$PWD/snmp snmpd -f -C -c agent.conf -Lf snmpd.log udp:10.0.0.8:161 &

# Each takes a target, and a sed script that changes its recipe.
check() { sed "$2" $1.yaml > changed.yaml; roundsman check changed.yaml $1 > out 2>&1; }
passes() {
  for attempt in $(seq 300); do check "$@" && return; sleep 0.1; done
  echo "$* did not pass"; cat out *.log; exit 1
}
fails() {
  if check "$1" "$2; s/^    \(tcp\|udp\):/    timeout: 2s\n&/" || ! grep -Eq "$3" out; then
    echo "$* did not fail in that way"; cat out; exit 1
  fi
}
"#;

const CASES: &str = r"
passes redis ''
passes mqtt-anonymous ''
passes mqtt-login s/1883/1884/
passes snmp ''
passes snmp 's/30 26/30 2a/; s/06 7075626c6963/0a 6d6f6e69746f72696e67/'

REDIS_PASSWORD=wrong fails redis '' 'WRONGPASS|NOAUTH'
MQTT_PASSWORD=ffffffffffffffffffffffffffffffff fails mqtt-login '' 'u[{]5[}]'
fails mqtt-anonymous s/1883/1884/ 'u[{]5[}]'
fails snmp s/7075626c6963/7075626c6964/ 'timeout|timed out'

fails redis s/6379/1883/ 'closed|reset|expected'
fails mqtt-anonymous s/1883/6379/ 'timeout|timed out'
fails mqtt-login s/1883/6379/ 'timeout|timed out'
fails snmp s/:161/:162/ refused
";

#[test]
fn service_recipes_pass_only_with_the_right_service_and_password() {
    let programs = [
        ("ROUNDSMAN_TEST_REDIS", "redis-server"),
        ("ROUNDSMAN_TEST_MOSQUITTO", "mosquitto"),
        ("ROUNDSMAN_TEST_SNMPD", "snmpd"),
    ];
    let mut script = String::new();
    for (variable, name) in programs {
        let Some(path) = testkit::program(variable, name) else {
            return;
        };
        script += &format!("ln -s '{}' bin/{name}\n", path.display());
    }
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    let recipes = blocks("recipes", &page("docs/guides/recipes.md"));
    for target in ["redis", "mqtt-anonymous", "mqtt-login", "snmp"] {
        let line = format!("- name: {target}\n");
        let recipe = recipes.iter().find(|block| block.text.contains(&line));
        sandbox.write(&format!("{target}.yaml"), &recipe.expect(target).text);
    }
    assert_success(&sandbox.run(&format!("{script}{START}{CASES}")));
}
