//! Warnings that `roundsman validate` prints.

use base::Wall;

use super::valid;

#[test]
fn validate_warns_about_settings_without_effect() {
    let yaml = "
alerts:
  - { name: all, webhook: 'http://x/' }
  - { name: oncall, webhook: 'http://x/', match: { team: payy } }
  - { name: ups, webhook: 'http://x/', states: [up] }
maintenance: [{ name: w, cron: '0 3 * * 0', for: 2h, match: { group: dbb } }]
targets: [{ name: a, tcp: 'x:1', group: db, labels: { team: pay }, depends_on: [gatway] }]
";
    let warnings = |yaml: &str| valid(yaml).warnings(Wall(0)).join("\n");
    let output = warnings(yaml);
    for expected in ["'oncall'", "'ups'", "'match' of window 'w'", "'gatway'"] {
        assert!(output.contains(expected), "{expected}\n{output}");
    }
    // Discovered targets may match.
    let found =
        format!("discover: [{{ name: l, dns_sd: {{ names: [a.example] }}, probe: tcp }}]{yaml}");
    assert!(!warnings(&found).contains("payy"));
    assert!(!warnings(&found).contains("'oncall' selects"));
}

#[test]
fn validate_warns_about_dependency_cycles() {
    let yaml = "
targets:
  - { name: a, tcp: 'x:1', depends_on: [b] }
  - { name: b, tcp: 'x:1', depends_on: [c] }
  - { name: c, tcp: 'x:1', depends_on: [a] }
  - { name: d, tcp: 'x:1', depends_on: [a] }
";
    let warnings = valid(yaml).warnings(Wall(0));
    assert!(
        warnings.join("").contains("cycle: a, b, c;"),
        "{warnings:?}"
    );
}

#[test]
fn validate_lists_unrouted_targets_and_window_times() {
    let yaml = "
alerts: [{ name: s, webhook: 'http://x/', match: { group: [web, db] } }]
maintenance: [{ name: backups, cron: '0 3 * * 0', for: 2h, zone: Europe/Berlin }]
targets:
  - { name: a, tcp: 'x:1', group: web }
  - { name: b, tcp: 'x:1' }
";
    let config = valid(yaml);
    let warnings = config.warnings(Wall(1_790_000_000_000));
    assert_eq!(
        warnings[0],
        "no sink is notified when these targets are down: b"
    );
    let opens = "maintenance window 'backups' next starts at Sun 2026-09-27 03:00 Europe/Berlin, ";
    let windows = config.next_windows(Wall(1_790_000_000_000));
    assert!(windows[0].starts_with(opens), "{windows:?}");
}

#[test]
fn a_one_time_window_that_has_ended_is_listed_without_a_warning() {
    let yaml = "maintenance: [{ name: move, start: '2020-01-01T00:00', for: 1h }]";
    let config = crate::parse("f", yaml, &|_| None).unwrap();
    let now = Wall(1_790_000_000_000);
    assert!(!config.warnings(now).iter().any(|it| it.contains("'move'")));
    let ended = "maintenance window 'move' has already ended";
    assert_eq!(config.next_windows(now), [ended]);
}

#[test]
fn keep_alive_without_effect_is_reported() {
    let yaml = "
targets:
  - { name: a, http: { url: 'https://a', keep_alive: true, http2: true } }
  - { name: b, http: { url: 'https://a', keep_alive: true, proxy: 'http://p:1' } }
  - { name: c, http: { url: 'https://a', keep_alive: true } }
  - { name: d, http: { url: 'https://a', http2: true } }
";
    assert_eq!(
        valid(yaml).warnings(Wall(0)),
        ["'keep_alive' has no effect with 'http2' or 'proxy'; remove it from: a, b"]
    );
}
