//! Generates the document. The test writes it if it has changed, and then fails, so that running it twice updates the
//! file.

use std::{fs, path::Path};

use prost::Message as _;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind as FieldKind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value as Json, json};

use super::{
    DOCUMENT,
    schema::{Direction, Schemas, comment, field_comment, integer},
};
use crate::http::{
    conditions,
    routes::{Kind, Route, Verb, routes},
    watch::OPEN_FIELDS,
};

/// How deep query parameters for nested fields are described.
const DEPTH_MAX: usize = 3;

const ABOUT: &str = "The HTTP API of Quorate, a service registry. Field names may also be written as in the gRPC \
                     contract (`ttl_ms`), numbers as texts, and repeated query parameters in the singular (`tag`). \
                     Each field of a body may be a query parameter instead, and the reverse.";

const WATCH: &str = "Sends the instances of a service, and then each change, as server-sent events: without a service or a \
                     prefix, those of the whole namespace. A client that sends the id of its last event as \
                     `Last-Event-ID` continues from there, on any member.";

const WATCH_KEYS: &str = "Sends a key or the keys with a prefix, and then the changes of each transaction, as server-sent \
                          events. A client that sends the id of its last event as `Last-Event-ID` continues from \
                          there, on any member.";

const TARGETS: &str = "Returns all instances as targets for the HTTP service discovery of Prometheus.";

#[test]
fn committed_document_matches_the_routes_and_the_contract() {
    let text = serde_json::to_string_pretty(&document()).unwrap() + "\n";
    if text != DOCUMENT {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/gen/openapi.json");
        fs::write(path, text).unwrap();
        panic!("src/gen/openapi.json was out of date and has been rewritten: review and commit it");
    }
}

/// The contract with its comments.
fn contract() -> DescriptorPool {
    let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto");
    let mut compiler = protox::Compiler::new([protos]).unwrap();
    compiler.include_imports(true).include_source_info(true);
    let files = [
        "registry/v1/watch",
        "registry/v1/lease",
        "registry/v1/locks",
        "cluster/v1/cluster",
        "cluster/v1/operator",
        "cluster/v1/access",
        "cluster/v1/governance",
        "cluster/v1/queries",
        "cluster/v1/quotas",
        "cluster/v1/logins",
        "cluster/v1/sources",
        "cluster/v1/xds",
        "cluster/v1/mirrors",
    ];
    compiler
        .open_files(files.map(|file| format!("quorate/{file}.proto")))
        .unwrap();
    DescriptorPool::decode(compiler.file_descriptor_set().encode_to_vec().as_slice()).unwrap()
}

fn document() -> Json {
    let contract = contract();
    let mut schemas = Schemas::default();
    let mut paths: Map<String, Json> = Map::new();
    for route in routes() {
        let (service, method) = route.rpc.split_once('/').unwrap();
        let service = contract.get_service_by_name(&format!("quorate.{service}")).unwrap();
        let method = service.methods().find(|known| known.name() == method).unwrap();
        for path in route.paths() {
            let operation = operation(&route, &path, &method, &mut schemas);
            let verb = route.verb.method().as_str().to_ascii_lowercase();
            paths.entry(path).or_insert_with(|| json!({}))[verb] = operation;
        }
    }
    for (path, about) in [
        ("/livez", "Succeeds while the process responds."),
        ("/readyz", "Succeeds while the member accepts requests."),
    ] {
        paths.insert(path.to_owned(), probe(path, about));
    }
    let mut parameters = Vec::new();
    let query = contract
        .get_message_by_name("quorate.registry.v1.ResolveRequest")
        .unwrap();
    let described = query.fields();
    described.for_each(|field| add_query_parameters(&field, "", &mut schemas, &mut parameters));
    let target = json!({
        "type": "object",
        "required": ["targets", "labels"],
        "properties": {
            "targets": { "type": "array", "items": { "type": "string" } },
            "labels": { "type": "object", "additionalProperties": { "type": "string" } },
        },
    });
    let targets = json!({ "application/json": { "schema": { "type": "array", "items": target } } });
    let operation = json!({
        "operationId": "prometheusTargets", "tags": ["Registry"], "summary": TARGETS, "parameters": parameters,
        "responses": with_error(&targets),
    });
    paths.insert("/v1/sd/prometheus".to_owned(), json!({ "get": operation }));
    paths.insert(crate::http::watch::sessions::PATH.to_owned(), end_of_session());
    let mut schemas = schemas.into_json();
    schemas["Error"] = json!({
        "type": "object",
        "required": ["reason", "message", "retryable"],
        "properties": {
            "reason": { "type": "string", "description": "A stable word from the table of errors." },
            "message": { "type": "string", "description": "What is wrong, and what to do." },
            "retryable": { "type": "boolean", "description": "Whether the request had no effect and may be sent again." },
        },
    });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Quorate", "version": "1", "description": ABOUT, "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" } },
        "servers": [{ "url": "/" }],
        "security": [{}, { "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

fn probe(path: &str, about: &str) -> Json {
    let text = json!({ "text/plain": { "schema": { "type": "string" } } });
    let mut responses = json!({ "200": { "description": "It does.", "content": text } });
    if path == "/readyz" {
        responses["503"] = json!({ "description": "It does not.", "content": text });
    }
    json!({ "get": { "operationId": path.trim_start_matches('/'), "tags": ["health"], "summary": about, "responses": responses } })
}

fn end_of_session() -> Json {
    let id = json!({ "name": "sessionId", "in": "path", "required": true, "schema": { "type": "string" } });
    let content = json!({ "application/json": { "schema": { "type": "object" } } });
    json!({ "delete": {
        "operationId": "endWatchSession", "tags": ["Watches"], "parameters": [id], "responses": with_error(&content),
        "summary": "Ends an open watch at this member, so that writes no longer wait for its client",
    } })
}

fn operation(route: &Route, path: &str, method: &MethodDescriptor, schemas: &mut Schemas) -> Json {
    let about = match route.kind {
        Kind::Events if route.is_about_keys() => WATCH_KEYS.to_owned(),
        Kind::Events => WATCH.to_owned(),
        Kind::Object | Kind::File => comment(&method.parent_file(), method.path()),
    };
    let summary = about
        .split_once(". ")
        .map_or(about.as_str(), |(first, _)| first)
        .trim_end_matches('.');
    let fixed = route
        .fixed
        .map(|(name, value)| if value == "true" { name } else { value });
    let mut operation = json!({
        "operationId": operation_id(path, method.name(), fixed),
        "tags": [method.parent_service().name()],
        "summary": fixed.map_or_else(|| summary.to_owned(), |value| format!("{summary}: {value}")),
        "description": about,
        "responses": responses(route, method, schemas),
    });
    let in_path: Vec<&str> = path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
        .collect();
    let fields = fields(route, method);
    let mut parameters: Vec<Json> = Vec::new();
    for name in &in_path {
        let field = fields.iter().find(|field| field.json_name() == *name).unwrap();
        parameters.push(json!({
            "name": name, "in": "path", "required": true, "description": field_comment(field),
            "schema": path_schema(field),
        }));
    }
    let omitted: Vec<&str> = in_path.into_iter().chain(route.fixed.map(|(name, _)| name)).collect();
    if matches!(route.verb, Verb::Get | Verb::Delete) {
        let described = fields.iter().filter(|field| !omitted.contains(&field.json_name()));
        described.for_each(|field| add_query_parameters(field, "", schemas, &mut parameters));
    } else {
        operation["requestBody"] = json!({
            "content": { "application/json": { "schema": body(route, &method.input(), &omitted, schemas) } },
        });
    }
    if conditions::is_conditional(&method.input()) {
        parameters.extend(condition_headers());
    }
    if route.kind == Kind::Events {
        parameters.extend(resume_parameters());
    }
    if route.may_be_raw {
        let about = "Makes the value itself the body, instead of JSON.";
        parameters.push(json!({ "name": "raw", "in": "query", "description": about, "schema": { "type": "boolean" } }));
        let body = if route.verb == Verb::Get {
            "/responses/200/content"
        } else {
            "/requestBody/content"
        };
        operation.pointer_mut(body).unwrap()["application/octet-stream"] = json!({});
    }
    if conditions::has_entity_tag(route) {
        let about = "The revision of the last change of the instance or the key, in quotes, for `If-Match`.";
        operation["responses"]["200"]["headers"] =
            json!({ "ETag": { "description": about, "schema": { "type": "string" } } });
    }
    operation["parameters"] = parameters.into();
    operation
}

fn resume_parameters() -> [Json; 2] {
    let about =
        "The id of the last event that the client has, after which the watch continues. The header has priority.";
    [("from", "query"), ("Last-Event-ID", "header")].map(|(name, place)| {
        let schema = json!({ "type": "string", "pattern": "^[0-9]+-[0-9]+$" });
        json!({ "name": name, "in": place, "description": about, "schema": schema })
    })
}

fn condition_headers() -> [Json; 2] {
    [
        json!({
            "name": "If-Match", "in": "header", "schema": { "type": "string", "pattern": r#"^(\*|"[1-9][0-9]*")$"# },
            "description": "The `ETag` that the instance or the key must have, or `*` if it must exist. Otherwise the status is 412.",
        }),
        json!({
            "name": "If-None-Match", "in": "header", "schema": { "type": "string", "enum": ["*"] },
            "description": "The instance or the key must not exist. Otherwise the status is 412.",
        }),
    ]
}

/// Numbers, and names with the characters that they may have.
fn path_schema(field: &FieldDescriptor) -> Json {
    if field.kind() == FieldKind::Uint64 {
        return integer();
    }
    if field.name() == "key" {
        return json!({ "type": "string", "minLength": 1, "maxLength": 1024 });
    }
    json!({ "type": "string", "pattern": "^[A-Za-z0-9._:-]{1,128}$" })
}

/// Lower camel case, and unique: variants of a route have the value that they set, or the namespace, in their names.
fn operation_id(path: &str, method: &str, fixed: Option<&str>) -> String {
    let (first, rest) = method.split_at(1);
    let fixed = fixed.map_or_default(|value| format!("-{value}"));
    let namespace = if path.contains("{namespace}") {
        "-in-namespace"
    } else if path == "/v1/events" {
        "-all"
    } else {
        ""
    };
    format!("{}{rest}{fixed}{namespace}", first.to_ascii_lowercase())
}

/// The fields that path, query and body can set.
fn fields(route: &Route, method: &MethodDescriptor) -> Vec<FieldDescriptor> {
    if route.kind == Kind::Events {
        let inner = |message: &MessageDescriptor, name: &str| {
            message
                .get_field_by_name(name)
                .unwrap()
                .kind()
                .as_message()
                .unwrap()
                .clone()
        };
        if route.is_about_keys() {
            let start = inner(&method.input(), "start");
            return start.fields().filter(|field| field.name() != "from").collect();
        }
        let (open, subscribe) = (inner(&method.input(), "open"), inner(&method.input(), "subscribe"));
        let filter = inner(&subscribe, "filter");
        let identity = open.fields().filter(|field| OPEN_FIELDS.contains(&field.json_name()));
        let own = subscribe
            .fields()
            .filter(|field| ["namespace", "service", "prefix", "loads"].contains(&field.name()));
        return identity.chain(own).chain(filter.fields()).collect();
    }
    let request = method.input();
    let Some(nested) = route.nested else {
        return request.fields().collect();
    };
    let inner = request
        .get_field_by_json_name(nested)
        .unwrap()
        .kind()
        .as_message()
        .unwrap()
        .clone();
    let own: Vec<FieldDescriptor> = request.fields().filter(|field| field.json_name() != nested).collect();
    let inner = inner
        .fields()
        .filter(|field| own.iter().all(|known| known.json_name() != field.json_name()));
    inner.chain(own.iter().cloned()).collect()
}

/// The schema of the body. Fields of the nested message may be given beside those of the request.
fn body(route: &Route, request: &MessageDescriptor, omitted: &[&str], schemas: &mut Schemas) -> Json {
    let mut schema = schemas.message(request, Direction::Request, omitted);
    if let Some(nested) = route.nested {
        let inner = request
            .get_field_by_json_name(nested)
            .unwrap()
            .kind()
            .as_message()
            .unwrap()
            .clone();
        let inner = schemas.message(&inner, Direction::Request, omitted);
        for (name, field) in inner["properties"].as_object().unwrap() {
            schema["properties"]
                .as_object_mut()
                .unwrap()
                .entry(name)
                .or_insert_with(|| field.clone());
        }
    }
    schema
}

/// A parameter for a field, or for each field of a message.
fn add_query_parameters(field: &FieldDescriptor, prefix: &str, schemas: &mut Schemas, parameters: &mut Vec<Json>) {
    let name = format!("{prefix}{}", field.json_name());
    let mut add = |name: &str, schema: Json| {
        parameters.push(json!({ "name": name, "in": "query", "description": field_comment(field), "schema": schema }));
    };
    let Some(message) = field.kind().as_message().cloned() else {
        add(&name, schemas.field(field, Direction::Request));
        if name == "include" {
            add("all", json!({ "type": "boolean" }));
        }
        return;
    };
    if message.fields().len() == 0 {
        add(&name, json!({ "type": "boolean", "enum": [true] }));
    }
    let is_plain = |choice: &FieldDescriptor| {
        choice
            .kind()
            .as_message()
            .is_some_and(|inner| inner.fields().len() == 0)
    };
    let choices: Vec<String> = message
        .fields()
        .filter(is_plain)
        .map(|choice| choice.json_name().to_owned())
        .collect();
    if !choices.is_empty() {
        add(&name, json!({ "type": "string", "enum": choices }));
    }
    if prefix.matches('.').count() < DEPTH_MAX {
        let inner = message.fields().filter(|inner| !is_plain(inner));
        inner.for_each(|inner| add_query_parameters(&inner, &format!("{name}."), schemas, parameters));
    }
}

fn responses(route: &Route, method: &MethodDescriptor, schemas: &mut Schemas) -> Json {
    let content = match route.kind {
        Kind::Object => {
            json!({ "application/json": { "schema": schemas.reference(&method.output(), Direction::Response) } })
        }
        Kind::Events => json!({ "text/event-stream": { "schema": { "type": "string" } } }),
        Kind::File => json!({ "application/octet-stream": {} }),
    };
    with_error(&content)
}

fn with_error(content: &Json) -> Json {
    json!({
        "200": { "description": "The request succeeded.", "content": content },
        "default": {
            "description": "The request failed.",
            "content": { "application/json": { "schema": { "$ref": "#/components/schemas/Error" } } },
        },
    })
}
