use std::fs;

use crate::*;

/// Imports `files`, given as names and contents, and checks that the result is a valid config.
fn imported(source: Source, files: &[(&str, &str)]) -> Imported {
    let folder = tempfile::tempdir().unwrap();
    let paths = files.iter().map(|(name, text)| {
        let path = folder.path().join(name);
        fs::write(&path, text).unwrap();
        path
    });
    let paths: Vec<PathBuf> = paths.collect();
    let given = paths.iter().filter(|path| !path.ends_with("targets.json"));
    let given: Vec<PathBuf> = given.cloned().collect();
    let imported = import(source, &given).unwrap();
    let read = config::parse("config", &imported.config, &|_| None);
    read.unwrap_or_else(|errors| panic!("{errors:#?}\n{}", imported.config));
    imported
}

#[test]
fn a_module_file_is_referenced_unchanged() {
    let found = imported(
        Source::Blackbox,
        &[("blackbox.yml", "modules: { web: { prober: http } }")],
    );
    assert!(
        found.config.contains("\nprobe_modules: "),
        "{}",
        found.config
    );
}

#[test]
fn an_error_names_the_file_with_the_wrong_format() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "a: 1").unwrap();
    for source in [
        Source::Gatus,
        Source::Kuma,
        Source::Blackbox,
        Source::Prometheus,
    ] {
        let errors = import(source, &[file.path().to_owned()]).unwrap_err();
        let name = file.path().display().to_string();
        assert_eq!(&*errors[0].file, name, "{source:?}: {errors:?}");
    }
}

#[test]
fn yaml_syntax_in_names_and_values_stays_text() {
    let name = "a: b # c\n- x: \"y\" 'z' {{ no }}";
    let monitor = serde_json::json!([{ "name": name, "type": "http", "url": "http://a.example/?q=#x",
        "headers": { "X-Odd": "yes", "X-Other": "1: 2" } }]);
    let found = imported(Source::Kuma, &[("a.json", &monitor.to_string())]);
    let config = config::parse("", &found.config, &|_| None).unwrap();
    assert_eq!(*config.targets[0].name, *name.replace('\n', " "));
}
