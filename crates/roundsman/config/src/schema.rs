//! Builds the JSON Schema of the config file from the `schema.yaml` files of the feature crates.
//!
//! Each file maps names to definitions. A definition is a type, or a mapping whose keys have the
//! value `TYPE | MARK | DESCRIPTION`. The [`Mark`] says what may be shown of the key's value; a key
//! with only `TYPE | DESCRIPTION` is secret. Mappings with the same name are merged, so a probe kind can
//! add its key to `probes`. The test `docs/schema.rs` of the CLI compares the result with the parser.
//!
//! | Type | Meaning |
//! |---|---|
//! | `text`, `boolean`, `duration`, `off`, `nothing`, `anything` | Built in |
//! | `1..50`, `reset/fin` | An integer in this range; one of these names |
//! | `=tokens` | Exactly this text |
//! | `NAME` | Another definition |
//! | `list of T`, `map of T` | A list; a mapping with arbitrary keys |
//! | `some T` | One value or a non-empty list |
//! | `key of NAME` | One of the keys of that mapping |
//! | `A or B` | Either type |
//!
//! In a mapping, `key!` is required. `+: A B` includes the keys of other mappings, `+one: A` also
//! requires exactly one of them, and `-: a b` omits included keys.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use config_reader::Object;
use config_reader::error::Errors;
use config_reader::yaml::Reader;
use serde_json::{Value, json};

const VARIABLE: &str = r"\$\{[A-Za-z_][A-Za-z0-9_]*(:-[^}]*)?\}";
const DURATION: &str = r"^ *(([0-9]+(\.[0-9]*)?|\.[0-9]+) *[A-Za-zµμ]+ *)+$";
const INTEGER: &str = r"^\+?([0-9]+|0x[0-9A-Fa-f]+|0o[0-7]+)$";

/// The definitions of all files, as they are written.
static WRITTEN: LazyLock<Object> = LazyLock::new(|| {
    let own = [
        include_str!("schema.yaml"),
        notify::SCHEMA,
        discovery::SCHEMA,
    ];
    let mut written = Object::new();
    for text in own.into_iter().chain(probes::Probe::schemas()) {
        for (name, definition) in parse(text) {
            match (written.get_mut(&name), definition) {
                (Some(Value::Object(known)), Value::Object(more)) => known.extend(more),
                (None, definition) => drop(written.insert(name, definition)),
                (Some(_), _) => panic!("the schema defines '{name}' twice"),
            }
        }
    }
    written
});

/// The definitions that are mappings.
static MAPPINGS: LazyLock<BTreeMap<&str, Keys>> = LazyLock::new(|| {
    WRITTEN
        .iter()
        .filter(|(_, definition)| definition.is_object())
        .map(|(name, _)| (name.as_str(), Keys::read(name)))
        .collect()
});

/// What a key holds. In a schema, it is the variant's name in lower case.
///
/// A mark applies to the items of a list and to the values of a `map of`. The keys of a nested mapping
/// need their own marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// No mark.
    Secret,
    /// Never a secret.
    Public,
    /// The path of a file, which is not secret even if its content is.
    File,
    /// A setting of a probe that is exported, but hidden in a diff. Public keys directly below it are
    /// private too.
    Private,
    /// The user name of a login. It is hidden in a probe, where it may be an API key.
    User,
    /// `HOST:PORT`, which is public unless it has credentials.
    Host,
    /// A URL, of which any part may be secret.
    Url,
    /// A URL or `none`.
    Proxy,
    /// The path of a URL, whose parameters may be secret.
    Path,
    /// Request headers, of which only well-known ones are public.
    Headers,
    /// A command, whose arguments may be secret.
    Program,
    /// A template of any shape. It has no variables, so a receiver's key is written into it.
    Template,
    /// A part of every discovered target, which is replicated with its secrets like a target.
    Replicated,
}

impl Mark {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "public" => Self::Public,
            "file" => Self::File,
            "private" => Self::Private,
            "user" => Self::User,
            "host" => Self::Host,
            "url" => Self::Url,
            "proxy" => Self::Proxy,
            "path" => Self::Path,
            "headers" => Self::Headers,
            "program" => Self::Program,
            "template" => Self::Template,
            "replicated" => Self::Replicated,
            _ => return None,
        })
    }
}

/// The JSON Schema (draft 7, which editors support best) of a config file.
#[must_use]
pub fn schema() -> Value {
    let mut builder = Builder::default();
    let mut root = builder.mapping("config");
    root["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    root["title"] = "roundsman config".into();
    root["patternProperties"] =
        json!({ "^x-": { "description": "Ignored; can hold YAML anchors" } });
    root["definitions"] = builder.used.into();
    root
}

fn parse(text: &str) -> Object {
    let reader = Reader::open(text).ok().flatten();
    let mut errors = Errors::default();
    let node = reader.map(|mut reader| reader.node(&mut errors).map(|node| node.into_value()));
    match node {
        Some(Ok(Value::Object(definitions))) if errors.count() == 0 => definitions,
        other => panic!("invalid schema file: {other:?} {errors:?}"),
    }
}

/// The type and mark of `key` in a value of the type `kind`, if it can have that key. The values of a
/// `map of` and of `anything` have no mark of their own.
pub(crate) fn child(kind: &'static str, key: &str) -> Option<(&'static str, Option<Mark>)> {
    kind.split(" or ").find_map(|kind| {
        if let Some(item) = kind.strip_prefix("list of ").or(kind.strip_prefix("some ")) {
            return child(item, key);
        }
        if let Some(value) = kind.strip_prefix("map of ") {
            return Some((value, None));
        }
        if kind == "anything" {
            return Some((kind, None));
        }
        match MAPPINGS.get(kind) {
            Some(keys) => keys.all.get(key).map(|it| (it.kind, Some(it.mark))),
            None => child(WRITTEN.get(kind)?.as_str()?, key),
        }
    })
}

/// The keys of a mapping, including those that it includes.
#[derive(Default)]
struct Keys {
    all: BTreeMap<&'static str, Key>,
    one_of: Vec<&'static str>,
}

/// What a mapping says about one of its keys.
struct Key {
    kind: &'static str,
    mark: Mark,
    description: &'static str,
    is_required: bool,
}

impl Keys {
    fn read(name: &str) -> Self {
        let own = WRITTEN.get(name).and_then(Value::as_object);
        let own = own.unwrap_or_else(|| panic!("the schema has no mapping '{name}'"));
        let text = |key: &str| own.get(key).and_then(Value::as_str).unwrap_or_default();
        let mut keys = Self::default();
        for included in text("+one").split_whitespace() {
            keys.all.extend(Self::read(included).all);
            keys.one_of = keys.all.keys().copied().collect();
        }
        for included in text("+").split_whitespace() {
            keys.all.extend(Self::read(included).all);
        }
        for omitted in text("-").split_whitespace() {
            keys.all.remove(omitted);
        }
        for key in own.keys().filter(|key| !key.starts_with(['+', '-'])) {
            let entry = Key::read(text(key), key.ends_with('!')).unwrap_or_else(|| {
                panic!("'{name}.{key}' needs a description, and a known mark or none")
            });
            keys.all.insert(key.trim_end_matches('!'), entry);
        }
        keys
    }
}

impl Key {
    fn read(text: &'static str, is_required: bool) -> Option<Self> {
        let (kind, rest) = text.split_once(" | ")?;
        let (mark, description) = match rest.split_once(" | ") {
            Some((mark, description)) => (Mark::named(mark)?, description),
            None => (Mark::Secret, rest),
        };
        Some(Self {
            kind,
            mark,
            description,
            is_required,
        })
    }
}

fn keys_of(name: &str) -> &'static Keys {
    MAPPINGS
        .get(name)
        .unwrap_or_else(|| panic!("the schema has no mapping '{name}'"))
}

#[derive(Default)]
struct Builder {
    /// The JSON Schemas of the definitions that were referred to.
    used: Object,
}

impl Builder {
    fn mapping(&mut self, name: &str) -> Value {
        let Keys { all, one_of } = keys_of(name);
        let mut properties = Object::new();
        for (key, entry) in all {
            let mut schema = self.of(entry.kind);
            // Draft 7 ignores the siblings of `$ref`.
            if schema.get("$ref").is_some() {
                schema = json!({ "allOf": [schema] });
            }
            schema["description"] = entry.description.into();
            properties.insert((*key).to_owned(), schema);
        }

        let mut schema =
            json!({ "type": "object", "properties": properties, "additionalProperties": false });
        let required = all.iter().filter(|(_, entry)| entry.is_required);
        let required: Vec<&str> = required.map(|(key, _)| *key).collect();
        if !required.is_empty() {
            schema["required"] = required.into();
        }
        if !one_of.is_empty() {
            let each = one_of.iter().map(|key| json!({ "required": [key] }));
            schema["oneOf"] = each.collect();
        }
        schema
    }

    /// The JSON Schema of a type.
    fn of(&mut self, kind: &str) -> Value {
        if kind.contains(" or ") {
            return json!({ "anyOf": kind.split(" or ").map(|it| self.of(it)).collect::<Value>() });
        }
        if let Some(item) = kind.strip_prefix("list of ") {
            return json!({ "type": "array", "items": self.of(item) });
        }
        if let Some(value) = kind.strip_prefix("map of ") {
            return json!({ "type": "object", "additionalProperties": self.of(value) });
        }
        if let Some(item) = kind.strip_prefix("some ") {
            let item = self.of(item);
            return json!({ "anyOf": [item, { "type": "array", "items": item, "minItems": 1 }] });
        }
        if let Some(word) = kind.strip_prefix('=') {
            return json!({ "enum": [word] });
        }
        if let Some(name) = kind.strip_prefix("key of ") {
            return json!({ "enum": Vec::from_iter(keys_of(name).all.keys()) });
        }

        if let Some((low, high)) = kind.split_once("..") {
            let [low, high] = [low, high].map(|it| it.parse::<u64>().expect("a valid range"));
            return or_text(
                json!({ "type": "integer", "minimum": low, "maximum": high }),
                INTEGER,
            );
        }
        if kind.contains('/') {
            // YAML reads an unquoted version, such as 1.2, as a number. The pattern accepts its text,
            // which Helm would take for a duplicate in the list.
            let value = |name: &str| name.parse::<f64>().map_or(name.into(), Value::from);
            let names = kind.split('/').map(value);
            return or_text(json!({ "enum": names.collect::<Value>() }), &any_case(kind));
        }

        match kind {
            "text" => json!({ "type": ["string", "number", "boolean"] }),
            "boolean" => or_text(
                json!({ "type": "boolean" }),
                &any_case("true/false/yes/no/on/off"),
            ),
            "duration" => json!({
                "type": "string",
                "pattern": format!("{DURATION}|{VARIABLE}"),
                "patternErrorMessage": "Expected a duration such as 500ms, 10s or 1m30s",
            }),
            "off" => or_text(json!({ "enum": ["off", false] }), &any_case("off/false")),
            "nothing" => json!({ "type": "null" }),
            "anything" => json!({}),
            name => self.reference(name),
        }
    }

    fn reference(&mut self, name: &str) -> Value {
        if !self.used.contains_key(name) {
            let schema = match WRITTEN.get(name) {
                Some(Value::String(kind)) => self.of(kind),
                _ => self.mapping(name),
            };
            self.used.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/definitions/{name}") })
    }
}

/// Also accepts text that matches `pattern` or contains a variable.
fn or_text(schema: Value, pattern: &str) -> Value {
    json!({ "anyOf": [schema, { "type": "string", "pattern": format!("{pattern}|{VARIABLE}") }] })
}

/// A pattern for the names in `a/b`. JSON Schema has no flag to ignore case.
fn any_case(names: &str) -> String {
    let class = |c: char| match c {
        '/' => "|".to_owned(),
        '.' => r"\.".to_owned(),
        c if c.is_ascii_alphabetic() => {
            format!("[{}{}]", c.to_ascii_uppercase(), c.to_ascii_lowercase())
        }
        c => c.to_string(),
    };
    format!("^({})$", names.chars().map(class).collect::<String>())
}
