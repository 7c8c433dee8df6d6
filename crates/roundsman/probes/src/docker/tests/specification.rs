//! Compares the recordings and the parser with Docker's API specification, from Debian's `docker-doc`.

use std::io::Read;

use config_reader::error::Errors;
use config_reader::yaml::Reader;
use serde_json::Value;
use testkit::docker::{Container, ENGINES, Recording};

use super::endings::crash_in;
use super::{DAY, web};
use crate::docker::api::{self, Summary};

const RECORDED: [&str; 12] = [
    "running",
    "healthy",
    "unhealthy",
    "starting",
    "paused",
    "created",
    "finished",
    "stopped",
    "crashed",
    "oom",
    "looping-3",
    "temporary",
];

fn specification() -> Option<Value> {
    let path = testkit::program("ROUNDSMAN_TEST_DOCKER_API", "v1.41.yaml.gz")?;
    let mut text = String::new();
    let mut file = flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap());
    file.read_to_string(&mut text).unwrap();
    // Some examples close their brackets at the indentation of their key, which YAML 1.2 forbids.
    let lines = text.lines().map(|line| match line.trim() {
        "}" | "]" => format!(" {line}\n"),
        _ => format!("{line}\n"),
    });
    let text = String::from_iter(lines);
    let mut reader = Reader::open(&text).unwrap().unwrap();
    Some(reader.node(&mut Errors::default()).unwrap().into_value())
}

/// `value` without the fields that `schema` does not declare, or declares with another type.
fn declared(specification: &Value, schema: &Value, value: &Value) -> Option<Value> {
    if let Some(reference) = schema["$ref"].as_str() {
        return declared(
            specification,
            specification.pointer(&reference[1..])?,
            value,
        );
    }
    if let Some(parts) = schema["allOf"].as_array() {
        let parts = parts
            .iter()
            .filter_map(|part| declared(specification, part, value));
        let fields = parts.flat_map(|part| part.as_object().cloned().unwrap_or_default());
        return Some(Value::Object(fields.collect()));
    }
    match (schema["type"].as_str()?, value) {
        ("object", Value::Object(fields)) => {
            let fields = fields.iter().filter_map(|(key, value)| {
                let own = schema["properties"].get(key);
                let schema = own.or(schema.get("additionalProperties"))?;
                Some((key.clone(), declared(specification, schema, value)?))
            });
            Some(Value::Object(fields.collect()))
        }
        ("array", Value::Array(items)) => {
            let items = items
                .iter()
                .map(|item| declared(specification, &schema["items"], item));
            items.collect()
        }
        ("string", Value::String(_)) => {
            let choices = schema["enum"].as_array();
            choices
                .is_none_or(|it| it.contains(value))
                .then(|| value.clone())
        }
        ("integer", Value::Number(_)) | ("boolean", Value::Bool(_)) => Some(value.clone()),
        (_, Value::Null) if schema["x-nullable"] == true => Some(Value::Null),
        _ => None,
    }
}

#[test]
fn everything_that_we_read_from_both_engines_is_specified() {
    let Some(specification) = specification() else {
        return;
    };
    let schema = |path: &str| &specification["paths"][path]["get"]["responses"]["200"]["schema"];
    for engine in ENGINES {
        // Between two runs, Podman has a state that Docker lacks.
        let list = Recording::of(engine, "list")
            .body
            .replace(r#""State":"stopped""#, r#""State":"exited""#);
        let list: Value = serde_json::from_str(&list).unwrap();
        let specified = declared(&specification, schema("/containers/json"), &list).unwrap();
        let read = |list| serde_json::from_value::<Vec<Summary>>(list).unwrap();
        assert_eq!(read(specified), read(list), "{engine}");
        for name in RECORDED {
            let details = Recording::of(engine, name).json();
            let specified =
                declared(&specification, schema("/containers/{id}/json"), &details).unwrap();
            let read = |details| {
                format!(
                    "{:?}",
                    serde_json::from_value::<api::Container>(details).unwrap()
                )
            };
            assert_eq!(read(specified), read(details), "{engine}, {name}");
        }
        for name in ["events-crashed", "events-oom", "events-stopped"] {
            let events = Recording::of(engine, name).body;
            let specified = events.lines().map(|line| {
                let event = serde_json::from_str(line).unwrap();
                let event = declared(&specification, schema("/events"), &event);
                event.unwrap().to_string()
            });
            let specified = String::from_iter(specified);
            let read = |text: &str| crash_in(text, name);
            assert_eq!(read(&specified), read(&events), "{engine}, {name}");
        }
    }
}

#[test]
fn of_all_specified_states_only_a_running_and_not_unhealthy_container_passes() {
    let Some(specification) = specification() else {
        return;
    };
    let choices = |name: &str| {
        let status = &specification["definitions"][name]["properties"]["Status"];
        status["enum"].as_array().unwrap().clone()
    };
    let mut passed = Vec::new();
    for status in choices("ContainerState") {
        for health in choices("Health") {
            let (daemon, target) = web("docker");
            let mut container = Container::recorded("docker", "healthy").later(DAY);
            container.details["State"]["Status"] = status.clone();
            container.details["State"]["Health"]["Status"] = health.clone();
            container.details["State"]["Health"]["FailingStreak"] = 1.into();
            match &*target.sees(&daemon, container) {
                "passed" => passed.push(format!("{status} {health}")),
                result => assert!(
                    result.starts_with("container_"),
                    "{status} {health}: {result}"
                ),
            }
        }
    }
    assert_eq!(passed, [r#""running" "none""#, r#""running" "healthy""#]);
}
