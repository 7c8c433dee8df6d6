use std::fs;

use testkit::fixtures::TempFile;

use crate::*;

/// Writes files, given as names and contents, below `folder`.
pub(crate) fn write(folder: &Path, files: &[(&str, &str)]) -> Vec<PathBuf> {
    let write = |(name, text): &(&str, &str)| {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    };
    files.iter().map(write).collect()
}

/// Imports `paths`. The result has no errors and only the warnings that its input causes.
pub(crate) fn import_valid(source: Source, paths: &[PathBuf]) -> Imported {
    let mut found = import(source, paths).unwrap();
    assert_eq!(found.errors, [], "{}", found.config);
    found
        .left_out
        .retain(|it| !it.starts_with(builder::GENERAL));
    found
}

pub(crate) fn import_text(source: Source, text: &str) -> Result<Imported, Vec<ConfigError>> {
    import(source, &[TempFile::new(text).path().into()])
}

impl Imported {
    /// The result as a node without environment variables reads it.
    #[track_caller]
    pub(crate) fn parsed(&self) -> config::Config {
        let parsed = config::parse("config", &self.config, &|_| None);
        parsed.unwrap_or_else(|errors| panic!("{errors:#?}\n{}", self.config))
    }

    #[track_caller]
    pub(crate) fn assert_contains(&self, part: &str) {
        assert!(self.config.contains(part), "no {part}\n{}", self.config);
    }

    #[track_caller]
    pub(crate) fn assert_reports(&self, part: &str) {
        let all = self.left_out.join("\n");
        assert!(all.contains(part), "{part} is not in:\n{all}");
    }
}

/// Imports `files`, given as names and contents, and checks that the result is a valid config.
fn imported(source: Source, files: &[(&str, &str)]) -> Imported {
    let folder = tempfile::tempdir().unwrap();
    let imported = import(source, &write(folder.path(), files)).unwrap();
    imported.parsed();
    imported
}

fn warnings(source: Source, text: &str, part: &str) -> Vec<String> {
    let mut all = imported(source, &[("input.yml", text)]).left_out;
    all.retain(|it| it.contains(part));
    all
}

#[test]
fn a_general_difference_is_one_warning_and_is_marked_only_if_it_can_hide_an_outage() {
    let gatus = |keys: &str, condition: &str| {
        let one = format!("{{ name: a, {keys}, conditions: ['{condition}'] }}");
        (Source::Gatus, format!("endpoints: [{one}, {one}]"))
    };
    let kuma = |keys: &str| {
        let one = format!("{{ name: a, url: 'http://a/', hostname: a, {keys} }}");
        (Source::Kuma, format!("[{one}, {one}]"))
    };
    let job = |keys: &str| {
        let targets = "static_configs: [{ targets: ['a:1', 'b:1'] }]";
        let text = format!("scrape_configs: [{{ job_name: blackbox, {targets}, {keys} }}]");
        (Source::Prometheus, text)
    };
    let probe = "metrics_path: /probe, params: { module: [http_2xx] }, relabel_configs: [\
        { source_labels: [__address__], target_label: __param_target }, \
        { target_label: __address__, replacement: 'exporter:9115' }]";
    let web = "url: 'https://a/'";
    for ((source, text), part) in [
        (
            gatus("url: 'https://a/', headers: { A: b }", "[STATUS] == 200"),
            "their headers",
        ),
        (gatus(web, "[CERTIFICATE_EXPIRATION] > 1h"), "HTTPS to HTTP"),
        (gatus(web, "[BODY] == ok"), "byte order mark"),
        (gatus(web, "[BODY].a == ok"), "unexpected structure"),
        (gatus("url: 'icmp://a'", "[CONNECTED] == true"), "a ping"),
        (kuma("type: http"), "User-Agent"),
        (kuma("type: keyword, keyword: a"), "escapes"),
        (kuma("type: ping"), "a ping"),
        (job("scheme: http"), "metrics format"),
        (job(probe), "every address"),
    ] {
        let found = warnings(source, &text, part);
        let is_reported =
            matches!(&found[..], [only] if only.contains("MAY PASS") == (part == "metrics format"));
        assert!(is_reported, "{text}: {found:?}");
    }
    for keys in [web, "url: 'tcp://a:1'"] {
        let (source, text) = gatus(keys, "[CONNECTED] == true");
        assert_eq!(warnings(source, &text, ""), [""; 0]);
    }
}

#[test]
fn a_dns_condition_that_accepts_more_records_is_marked() {
    for (name, count) in [("pat(*.test.)", 1), ("b.test", 0), ("b.test.", 0)] {
        let text = format!(
            "endpoints: [{{ name: a, url: 192.0.2.1, conditions: ['[BODY] == {name}'], \
             dns: {{ query-name: a.test, query-type: NS }} }}]"
        );
        assert_eq!(warnings(Source::Gatus, &text, "MAY PASS").len(), count);
    }
    let text = "[{ name: a, type: dns, hostname: a.test, dns_resolve_type: TXT, \
        conditions: [{ variable: record, operator: equals, value: ab }] }]";
    assert_eq!(warnings(Source::Kuma, text, "MAY PASS").len(), 0);
}

#[test]
fn a_module_setting_that_is_not_imported_can_hide_an_outage() {
    let job = "scrape_configs: [{ job_name: blackbox, metrics_path: /probe, \
        params: { module: [m], target: [a] }, static_configs: [{ targets: ['exporter:9115'] }] }]";
    let module = "modules: { m: { prober: icmp, icmp: { dont_fragment: true } } }";
    let found = imported(Source::Prometheus, &[("a.yml", job), ("b.yml", module)]);
    assert_eq!(found.counts.weaker, 1, "{}", found.config);
}

#[test]
fn a_short_heartbeat_period_is_evaluated_often_enough() {
    let gatus = "external-endpoints: [{ name: a, heartbeat: { interval: 15s } }]";
    let kuma = "[{ name: a, type: push, interval: 40 }]";
    for (source, text, interval) in [(Source::Gatus, gatus, "15s"), (Source::Kuma, kuma, "2s")] {
        let config = imported(source, &[("a.yml", text)]).config;
        let expected = format!("\n    interval: {interval}\n");
        assert!(config.contains(&expected), "{config}");
    }
}

#[test]
fn a_logo_is_reported() {
    let gatus = |logo| format!("{{ endpoints: [], ui: {{ logo: '{logo}' }} }}");
    let kuma = |logo| format!("{{ monitor: [], status_page: [{{ title: a, icon: '{logo}' }}] }}");
    for (source, text, count) in [
        (Source::Gatus, gatus("https://a/logo.png"), 1),
        (Source::Gatus, gatus(""), 0),
        (Source::Kuma, kuma("/upload/logo1.png"), 1),
        (Source::Kuma, kuma("/icon.svg"), 0),
    ] {
        assert_eq!(warnings(source, &text, "logo").len(), count, "{text}");
    }
}

#[test]
fn a_gatus_label_does_not_publish_a_target() {
    let text = "endpoints: [{ name: a, url: 'tcp://a:1', conditions: ['[CONNECTED] == true'], \
        extra-labels: { status_page: internal } }]";
    let found = imported(Source::Gatus, &[("a.yml", text)]);
    assert!(!found.config.contains("internal"), "{}", found.config);
    assert_eq!(found.counts.with_warnings, 1);
}

#[test]
fn an_anchor_may_follow_a_byte_order_mark() {
    let text = "\u{feff}base: &base\r\n  conditions: ['[CONNECTED] == true']\r\n\
        endpoints: [{ <<: *base, name: a, url: 'tcp://a:1' }]\r\n";
    assert_eq!(warnings(Source::Gatus, text, ""), [""; 0]);
}

#[test]
fn json_with_a_duplicate_key_or_a_second_document_is_an_error() {
    for (source, key) in [
        (Source::Gatus, "endpoints"),
        (Source::Kuma, "monitorList"),
        (Source::Prometheus, "scrape_configs"),
    ] {
        let one = format!("{{\"{key}\": []}}\n");
        import_text(source, &one).unwrap();
        for text in [
            format!("{{\"{key}\": [], \"{key}\": []}}"),
            format!("{one}---\n{one}"),
            one.repeat(2),
        ] {
            assert!(import_text(source, &text).is_err(), "{source:?}: {text}");
        }
    }
}

#[test]
fn a_module_file_is_referenced_unchanged() {
    let found = imported(
        Source::Blackbox,
        &[("blackbox.yml", "modules: { web: { prober: http } }")],
    );
    found.assert_contains("\nprobe_modules: ");
}

#[test]
fn an_error_names_the_file_with_the_wrong_format() {
    let file = TempFile::new("a: 1");
    for source in [
        Source::Gatus,
        Source::Kuma,
        Source::Blackbox,
        Source::Prometheus,
    ] {
        let errors = import(source, &[file.path().into()]).unwrap_err();
        assert_eq!(&*errors[0].file, file.path(), "{source:?}: {errors:?}");
    }
}

#[test]
fn yaml_syntax_in_names_and_values_stays_text() {
    let name = "a: b # c\n- x: \"y\" 'z' {{ no }}";
    let monitor = serde_json::json!([{ "name": name, "type": "http", "url": "http://a.example/?q=#x",
        "headers": { "X-Odd": "yes", "X-Other": "1: 2" } }]);
    let found = imported(Source::Kuma, &[("a.json", &monitor.to_string())]);
    assert_eq!(*found.parsed().targets[0].name, *name.replace('\n', " "));
}
