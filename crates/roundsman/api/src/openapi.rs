//! Assembles the OpenAPI 3.1 document from the routes. `schemars` derives the schemas from the types.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use crate::{EventGap, EventTransition, Problem};

const JSON: &str = "application/json";

/// Returns the schema of a type, and adds the types that it uses to the generator.
type SchemaOf = fn(&mut SchemaGenerator) -> Schema;
/// A media type with its schema.
type Content = (&'static str, SchemaOf);

/// The credentials that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Open,
    /// A token, but only if `api.read` is set.
    Read,
    Token,
}

/// The description of one method of one path, without the errors that its [`Access`] implies.
#[derive(Clone, Debug)]
pub struct Operation {
    fields: Value,
    parameters: Vec<Value>,
    body: Option<Content>,
    /// A later response replaces an earlier one with the same status.
    responses: Vec<(u16, Value, Option<Content>)>,
}

impl Operation {
    /// An operation that is available while the node starts, and that accepts any query.
    pub(crate) fn basic(id: &str, summary: &str) -> Self {
        Self {
            fields: json!({ "operationId": id, "summary": summary }),
            parameters: Vec::new(),
            body: None,
            responses: Vec::new(),
        }
    }

    pub(crate) fn read(id: &str, summary: &str) -> Self {
        Self::basic(id, summary)
            .error(400, "The request is invalid.")
            .error(503, "The node is busy, stopping or not ready; try again.")
    }

    /// An operation that waits for the node's event loop.
    pub(crate) fn write(id: &str, summary: &str) -> Self {
        Self::read(id, summary).error(504, "The request timed out inside the node.")
    }

    pub(crate) fn description(mut self, text: &str) -> Self {
        self.fields["description"] = text.into();
        self
    }

    /// Adds a parameter, whose `place` is `path`, `query` or `header`.
    pub(crate) fn parameter(mut self, place: &str, name: &str, text: &str, schema: Value) -> Self {
        let parameter = json!({ "name": name, "in": place, "description": text, "schema": schema });
        self.parameters.push(parameter);
        self
    }

    pub(crate) fn query(self, name: &str, text: &str) -> Self {
        self.query_of(name, text, json!({ "type": "string" }))
    }

    pub(crate) fn query_of(self, name: &str, text: &str, schema: Value) -> Self {
        self.parameter("query", name, text, schema)
    }

    /// Makes the last parameter mandatory.
    pub(crate) fn required(mut self) -> Self {
        if let Some(last) = self.parameters.last_mut() {
            last["required"] = true.into();
        }
        self
    }

    /// Describes `{name}` in the path, and the response if it does not exist.
    pub(crate) fn named(self, text: &str, not_found: &str) -> Self {
        let named = self.parameter("path", "name", text, json!({ "type": "string" }));
        named.required().error(404, not_found)
    }

    pub(crate) fn body<T: JsonSchema>(self) -> Self {
        self.body_as::<T>(JSON, json!({ "required": true }))
            .error(408, "Reading the body timed out.")
            .error(413, "The body is too large.")
    }

    pub(crate) fn body_as<T: JsonSchema>(mut self, media: &'static str, fields: Value) -> Self {
        self.fields["requestBody"] = fields;
        self.body = Some((media, SchemaGenerator::subschema_for::<T>));
        self
    }

    /// Sets a field of the request's body.
    pub(crate) fn with_body(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.fields["requestBody"][key] = value.into();
        self
    }

    fn response(mut self, status: u16, text: &str, content: Option<Content>) -> Self {
        let fields = json!({ "description": text });
        self.responses.push((status, fields, content));
        self
    }

    pub(crate) fn json<T: JsonSchema>(self, status: u16, text: &str) -> Self {
        let schema = SchemaGenerator::subschema_for::<T>;
        self.response(status, text, Some((JSON, schema)))
    }

    pub(crate) fn text(self, status: u16, text: &str, media: &'static str) -> Self {
        let schema = SchemaGenerator::subschema_for::<String>;
        self.response(status, text, Some((media, schema)))
    }

    pub(crate) fn binary(self, status: u16, text: &str) -> Self {
        let schema: SchemaOf = |_| json_schema!({ "type": "string", "format": "binary" });
        self.response(status, text, Some(("application/octet-stream", schema)))
    }

    pub(crate) fn empty(self, status: u16, text: &str) -> Self {
        self.response(status, text, None)
    }

    pub(crate) fn error(self, status: u16, text: &str) -> Self {
        let schema = SchemaGenerator::subschema_for::<Problem>;
        self.response(status, text, Some(("application/problem+json", schema)))
    }

    /// Adds another media type to the last response.
    pub(crate) fn or_text(mut self, media: &str) -> Self {
        if let Some((_, fields, _)) = self.responses.last_mut() {
            fields["content"][media]["schema"] = json!({ "type": "string" });
        }
        self
    }

    /// Adds a header to the last response.
    pub(crate) fn header(mut self, name: &str, text: &str) -> Self {
        if let Some((_, fields, _)) = self.responses.last_mut() {
            fields["headers"][name] =
                json!({ "description": text, "schema": { "type": "string" } });
        }
        self
    }

    pub(crate) fn unauthorized(self, text: &str) -> Self {
        self.error(401, text)
            .header("WWW-Authenticate", "The accepted scheme.")
    }

    fn with_access(mut self, access: Access) -> Self {
        self.fields["security"] = match access {
            Access::Open => json!([]),
            Access::Read => json!([{}, { "token": [] }]),
            Access::Token => json!([{ "token": [] }]),
        };
        match access {
            Access::Open => self,
            Access::Read => {
                self.unauthorized("Reads require credentials, and these are not valid.")
            }
            Access::Token => self.unauthorized("The token is missing or wrong.").error(
                403,
                "The token lacks the required role, or the node has no token.",
            ),
        }
    }

    fn into_json(self, requests: &mut SchemaGenerator, responses: &mut SchemaGenerator) -> Value {
        let mut fields = self.fields;
        if !self.parameters.is_empty() {
            fields["parameters"] = self.parameters.into();
        }
        if let Some((media, schema)) = self.body {
            fields["requestBody"]["content"][media]["schema"] = schema(requests).into();
        }
        for (status, mut response, content) in self.responses {
            if let Some((media, schema)) = content {
                response["content"][media]["schema"] = schema(responses).into();
            }
            fields["responses"][status.to_string()] = response;
        }
        fields
    }
}

fn generator(settings: SchemaSettings) -> SchemaGenerator {
    let tidy = |schema: &mut Schema| {
        // The defaults are for reading the responses of other releases, and say nothing about this one.
        schema.remove("default");
        if let Some(Value::String(text)) = schema.get_mut("description") {
            *text = text.replace('\n', " ");
        }
    };
    let settings = settings.with(|it| it.definitions_path = "/components/schemas".into());
    (settings.with_transform(RecursiveTransform(tidy))).into_generator()
}

/// The document for these routes, each with its method and path. `probes` are the types of probes.
pub fn document<'a>(
    routes: impl IntoIterator<Item = (&'a str, &'a str, Access, Operation)>,
    probes: &[&str],
) -> Value {
    let mut requests = generator(SchemaSettings::draft2020_12().for_deserialize());
    let mut responses = generator(SchemaSettings::draft2020_12().for_serialize());
    let mut paths = json!({});
    for (method, path, access, operation) in routes {
        let operation = operation.with_access(access);
        paths[path][method.to_lowercase()] = operation.into_json(&mut requests, &mut responses);
    }

    // OpenAPI 3.1 cannot refer to the events of a stream.
    responses.subschema_for::<(EventTransition, EventGap)>();
    // A type that is also in a request keeps its optional fields.
    let all = [responses, requests].map(|mut it| it.take_definitions(true));
    let mut schemas = Map::from_iter(all.into_iter().flatten());
    schemas["Target"]["properties"]["probe"]["enum"] = probes.into();

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "roundsman",
            "version": "1",
            "description": "The health of targets as seen by one node. Errors use \
                application/problem+json. Times are RFC 3339 in UTC, except that those of a report \
                have the offset of its time zone. Writes require the header \
                'Authorization: Bearer TOKEN'. Adding fields is not a breaking change.",
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "jsonSchemaDialect": "https://spec.openapis.org/oas/3.1/dialect/base",
        "paths": paths,
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": schemas,
        },
    })
}
