//! Checks the layering of this crate and of `service`.

use std::fs;
use std::path::{Path, PathBuf};

fn sources(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .flat_map(|entry| sources(entry.expect("a readable directory").path()))
            .collect(),
        Err(_) if path.extension().is_some_and(|kind| kind == "rs") => vec![path],
        Err(_) => Vec::new(),
    }
}

#[test]
fn modules_import_only_from_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let service = sources(root.join("../../service/src"));
    assert!(!service.is_empty());
    for file in sources(root.clone()).into_iter().chain(service) {
        let text = fs::read_to_string(&file).unwrap();
        let drives = text.contains("agent::driver") || text.contains("agent::discover");
        assert!(!drives, "{} bypasses the handle", file.display());
        let api_imports_ui =
            file.with_extension("").starts_with(root.join("api")) && text.contains("ui::");
        assert!(!api_imports_ui, "{} imports the UI", file.display());
        let other_readers = ["for_node", "for_sink", "for_log"];
        assert!(
            !other_readers.iter().any(|it| text.contains(it)),
            "{} reads private text without the caller's audience",
            file.display()
        );
    }
}
