//! Checks the design of the folder `alerts` in `health`: the order of its stages, and the size of their state.

use anyhow::{Context, Result, ensure};

use super::modules::{Files, check, diagram, file_comment, files_of};

const FIELDS_MAX: usize = 15;
/// The state of each stage, which only its own module may touch.
const STAGES: [(&str, &str); 4] = [
    ("route.rs", "Router"),
    ("group.rs", "Groups"),
    ("queue.rs", "Queue"),
    ("deliver.rs", "Deliveries"),
];

pub(super) fn run() -> Result<()> {
    let files = as_crate(files_of("health")?);
    let comment = file_comment(&files["lib.rs"]);
    let layers = diagram(&comment, "alerts").context("in health/src/alerts.rs")?;
    check("alerts", &layers, &files)?;

    let errors = Vec::from_iter(
        files
            .iter()
            .flat_map(|(file, text)| struct_errors(file, text)),
    );
    ensure!(errors.is_empty(), "in alerts:\n  {}", errors.join("\n  "));
    Ok(())
}

/// The files of `alerts`, as if that module were the root of a crate.
fn as_crate(health: Files) -> Files {
    let moved = health.into_iter().filter_map(|(file, text)| {
        let file = match file.as_str() {
            "alerts.rs" => "lib.rs",
            other => other.strip_prefix("alerts/")?,
        };
        let text = text.replace("crate::", "health::");
        Some((file.to_owned(), text.replace("health::alerts::", "crate::")))
    });
    moved.collect()
}

fn struct_errors(file: &str, text: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let Some((_, rest)) = line.split_once("struct ").filter(|_| line.ends_with('{')) else {
            continue;
        };
        let name = rest.split([' ', '<']).next().unwrap_or_default();
        let body = lines
            .by_ref()
            .map(str::trim)
            .take_while(|line| *line != "}");
        let fields = Vec::from_iter(body.filter(|it| !it.starts_with("//") && it.contains(": ")));

        if fields.len() > FIELDS_MAX {
            let count = fields.len();
            errors.push(format!(
                "{name} in {file} has {count} fields (limit: {FIELDS_MAX}); move some to the type that has their rule"
            ));
        }
        if STAGES.contains(&(file, name)) && fields.iter().any(|it| it.starts_with("pub")) {
            errors.push(format!(
                "{name} in {file} has a field that other stages can reach; add a method instead"
            ));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_struct_and_a_stage_with_a_visible_field_are_errors() {
        let with_fields = |count| {
            format!(
                "struct Big {{\n{}}}\n",
                "    /// A: b\n    a: u8,\n".repeat(count)
            )
        };
        assert!(struct_errors("alert.rs", &with_fields(15)).is_empty());
        assert!(
            struct_errors("alert.rs", &with_fields(16))[0]
                .contains("Big in alert.rs has 16 fields")
        );

        let queue = "pub(super) struct Queue {\n    pub(super) batches: u8,\n}\n";
        assert!(struct_errors("queue.rs", queue)[0].contains("other stages can reach"));
    }

    #[test]
    fn a_stage_may_not_import_a_later_one() {
        let mut health = files_of("health").unwrap();
        let import = "\nuse crate::alerts::queue::Queue;\n";
        health
            .get_mut("alerts/route/decide.rs")
            .unwrap()
            .push_str(import);

        let files = as_crate(health);
        let comment = file_comment(&files["lib.rs"]);
        let error = check("alerts", &diagram(&comment, "alerts").unwrap(), &files).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("route/decide.rs imports 'queue'"),
            "{error}"
        );
    }
}
