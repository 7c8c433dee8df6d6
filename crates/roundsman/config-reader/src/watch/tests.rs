use std::fs;
use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;
use crate::{secret, source};

const CONFIG: &str = "\
x-probe: &probe { tcp: 'a:1' }
targets:
  - name: a
    <<: *probe
  - name: b
    tcp: b:5432
alerts:
  - webhook: http://a/
  - webhook: http://b/
api:
  token: x
  read: { token: y }
";

/// A directory with a config and a secret.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        files.write("a.yaml", CONFIG);
        files.write("token", "1");
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn replace(&self, name: &str, text: &str) {
        self.write(".new", text);
        fs::rename(self.path(".new"), self.path(name)).unwrap();
    }

    fn read(&self) -> Inputs {
        let mut inputs = Inputs::default();
        inputs.record(|| {
            for file in source::list(self.0.path()).unwrap() {
                let _ = source::read(&file);
            }
            let _ = secret::read_file(self.path("token").to_str().unwrap());
        });
        inputs
    }

    /// Polls until an automatic reload goes ahead, and returns its truncation errors.
    #[track_caller]
    fn reload(&self, watch: &mut Watch) -> Vec<ConfigError> {
        assert!(!watch.poll(), "a file that just changed may be incomplete");
        assert!(watch.poll());
        let inputs = self.read();
        if !watch.follow(&inputs, true) {
            assert!(!watch.poll() && watch.poll() && watch.follow(&inputs, true));
        }
        assert!(!watch.poll() && !watch.poll(), "one change is one reload");
        let errors = watch.truncated(&inputs);
        if errors.is_empty() {
            watch.accept(inputs);
        }
        errors
    }
}

#[test]
fn every_kind_of_change_causes_one_reload() {
    let files = Files::new();
    let mut watch = Watch::new(files.read());
    let changes: [&dyn Fn(); 7] = [
        &|| files.write("token", "22"),
        &|| files.replace("token", "33"),
        &|| fs::remove_file(files.path("token")).unwrap(),
        &|| files.write("token", "4"),
        &|| files.write("b.yml", "targets: []"),
        &|| files.write("b.yml", "targets: []\nalerts: []"),
        &|| fs::remove_file(files.path("b.yml")).unwrap(),
    ];
    for change in changes {
        change();
        assert_eq!(files.reload(&mut watch), []);
    }
    files.write(".a.yaml.swp", "");
    files.write("log", "");
    assert!(!watch.poll() && !watch.poll());
}

#[test]
fn a_config_map_swap_is_detected_and_may_remove_the_last_entry() {
    let files = Files::new();
    let publish = |version: &str, text: &str| {
        fs::create_dir(files.path(version)).unwrap();
        files.write(&format!("{version}/a.yaml"), text);
        symlink(version, files.path("..data_tmp")).unwrap();
        fs::rename(files.path("..data_tmp"), files.path("..data")).unwrap();
    };
    publish("..1", CONFIG);
    fs::remove_file(files.path("a.yaml")).unwrap();
    symlink("..data/a.yaml", files.path("a.yaml")).unwrap();
    let mut watch = Watch::new(files.read());
    publish("..2", "targets: []");
    assert_eq!(files.reload(&mut watch), []);
}

#[test]
fn a_file_that_is_truncated_at_any_byte_is_rejected() {
    let files = Files::new();
    let mut watch = Watch::new(files.read());
    for length in 0..CONFIG.len() {
        files.write("a.yaml", &CONFIG[..length]);
        assert_eq!(files.reload(&mut watch).len(), 1, "{length}");
    }
    files.write("a.yaml", CONFIG);
    assert_eq!(files.reload(&mut watch), []);
}

#[test]
fn an_edit_in_place_is_rejected_only_if_it_loses_the_end() {
    let files = Files::new();
    let list = |names: &str| {
        let items = names.chars().map(|name| format!("- name: {name}\n"));
        format!("targets:\n{}", String::from_iter(items))
    };
    files.write("a.yaml", &list("abc"));
    let mut watch = Watch::new(files.read());
    files.write("a.yaml", &list("ac"));
    assert_eq!(files.reload(&mut watch), []);
    // A longer file can be incomplete too.
    files.write("a.yaml", &list("xyza"));
    let message = &files.reload(&mut watch)[0].message;
    assert!(message.contains("last entry ('c' in targets)"), "{message}");
    files.write("token", "22");
    assert_eq!(files.reload(&mut watch).len(), 1);
    files.replace("a.yaml", &list("xyza"));
    assert_eq!(files.reload(&mut watch), []);
    fs::remove_file(files.path("a.yaml")).unwrap();
    assert!(!watch.poll());
    files.write("a.yaml", &list("x"));
    assert_eq!(files.reload(&mut watch).len(), 1);
}

#[test]
fn a_change_during_a_read_postpones_the_reload() {
    let files = Files::new();
    let mut watch = Watch::new(files.read());
    let inputs = files.read();
    files.write("token", "22");
    assert!(!watch.follow(&inputs, true));
    assert_eq!(files.reload(&mut watch), []);
    // An explicit reload covers the changes before it, but not those after it.
    files.write("token", "333");
    assert!(!watch.poll());
    watch.follow(&files.read(), false);
    assert!(!watch.poll() && !watch.poll());
    let inputs = files.read();
    files.write("token", "4444");
    watch.follow(&inputs, false);
    assert_eq!(files.reload(&mut watch), []);
}
