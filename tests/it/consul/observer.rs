//! Sends the requests of the comparison to one server, and describes its responses without the ids and indexes that
//! the server has chosen.
//!
//! A description has the fields `status`, `index`, `body`, and one for each of the [`HEADERS`].

use std::{cmp::Ordering, collections::BTreeMap, net::SocketAddr};

use http::StatusCode;
use serde_json::{Value, json};

use super::script::{Request, expand_repetitions, parts};
use crate::http::client::{HttpApi, Reply};

const HEADERS: [&str; 5] = ["content-type", "allow", "location", "x-consul-reason", "x-cache"];

/// The headers that keep a browser from running a raw value. Quorate also sends the first with other responses.
const RAW_HEADERS: [&str; 2] = ["x-content-type-options", "content-security-policy"];

const INDEX_FIELDS: [&str; 2] = ["CreateIndex", "ModifyIndex"];

const UUID_LEN: usize = 36;

pub(super) struct Observer {
    api: HttpApi,
    /// The values of `NODE`, `PORT` and the variables.
    placeholders: BTreeMap<&'static str, String>,
    /// The indexes of keys and sessions, each with a label that is the same for all servers that behave alike.
    labels: BTreeMap<u64, String>,
}

/// Whether the request is one for keys or sessions.
pub(super) fn is_for_store(request: &Request) -> bool {
    let [_, path, _] = parts(request.line);
    ["/v1/kv", "/v1/session", "/v1/txn"]
        .iter()
        .any(|prefix| path.starts_with(prefix))
}

impl Observer {
    /// `silent` is the listener for `NODE` and `PORT`.
    pub(super) fn new(api: HttpApi, silent: SocketAddr) -> Self {
        Self {
            api,
            placeholders: [("NODE", silent.ip().to_string()), ("PORT", silent.port().to_string())].into(),
            labels: BTreeMap::new(),
        }
    }

    pub(super) async fn observe(&mut self, request: &Request) -> Value {
        let line = self.fill_in(request.line);
        let [method, path, body] = parts(&line);
        let reply = self.api.send(method, path, body.to_owned()).await;
        let index = header(&reply, "x-consul-index").map(|index| index.parse::<u64>().unwrap());
        if let Some(name) = request.variable {
            let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
            let session = body["ID"].as_str().map(str::to_owned);
            let value = session.or(index.map(|index| index.to_string()));
            let value = value.unwrap_or_else(|| panic!("{}: no value for {name} in {reply:?}", request.place));
            self.placeholders.insert(name, value);
        }

        let mut response = json!({"status": reply.status.as_u16(), "body": self.parse_body(&reply)});
        // Clients ignore the index of an error, which Consul sets for some of them.
        let is_error = reply.status == StatusCode::BAD_REQUEST || reply.status.is_server_error();
        let index = index.filter(|_| !is_error);
        let mut headers = HEADERS.to_vec();
        if is_for_store(request) {
            response["index"] = json!(index.map(|index| describe_index(index, path, &response["body"])));
            self.label_indexes(&request.place, &mut response["body"]);
            if index.is_some() {
                headers.push("x-consul-knownleader");
                response["x-consul-lastcontact"] = json!(reply.headers.contains_key("x-consul-lastcontact"));
            }
            if header(&reply, "content-type") == Some("text/plain") {
                headers.extend(RAW_HEADERS);
            }
        } else {
            response["index"] = json!(index.is_some());
            normalize_catalog(path, &mut response["body"]);
        }
        for name in headers {
            response[name] = json!(header(&reply, name));
        }
        response
    }

    fn fill_in(&self, line: &str) -> String {
        // In reverse order, `$ab` is replaced before `$a`.
        let placeholders = self.placeholders.iter().rev();
        let line = placeholders.fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
        expand_repetitions(&line)
    }

    /// The JSON or the text of the body, with the names of variables in place of the ids of their sessions.
    fn parse_body(&self, reply: &Reply) -> Value {
        let Ok(text) = str::from_utf8(&reply.body) else {
            return json!(reply.body.escape_ascii().to_string());
        };
        let sessions = self.placeholders.iter().filter(|(_, value)| value.len() == UUID_LEN);
        let text = sessions.fold(text.to_owned(), |text, (name, id)| text.replace(id, name));
        serde_json::from_str(&text).unwrap_or(Value::String(text))
    }

    /// Replaces each index by the place at which it first appeared, and by its order among the indexes known then.
    fn label_indexes(&mut self, place: &str, body: &mut Value) {
        // Consul sorts sessions by their random ids.
        if let Some(sessions) = body
            .as_array_mut()
            .filter(|list| list.iter().all(|item| item["ID"].is_string()))
        {
            sessions.sort_by_key(|session| session["CreateIndex"].as_u64());
        }
        for index in indexes_in(body).into_iter().rev() {
            let higher = self.labels.range(index..).count();
            let label = || format!("first seen at {place}, below {higher} others");
            self.labels.entry(index).or_insert_with(label);
        }
        for_each_object(body, &mut |object| {
            for name in INDEX_FIELDS {
                if let Some(index) = object[name].as_u64() {
                    object[name] = json!(self.labels[&index]);
                }
            }
            hide_uuid(object);
            if object["LastContact"].is_u64() {
                object["LastContact"] = json!("a duration");
            }
            if let Some((text, indexes)) = object["What"]
                .as_str()
                .and_then(|text| text.split_once("modify index "))
            {
                let label = |word: &str| word.parse().ok().and_then(|index| self.labels.get(&index));
                let words = indexes.split(' ').map(|word| label(word).map_or(word, String::as_str));
                object["What"] = json!(format!("{text}modify index {}", words.collect::<Vec<_>>().join(" ")));
            }
        });
    }
}

fn header<'a>(reply: &'a Reply, name: &str) -> Option<&'a str> {
    reply.headers.get(name).map(|value| value.to_str().unwrap())
}

/// The relations of `X-Consul-Index` to 0, to the index of a blocking query, and to the highest index in the body.
fn describe_index(index: u64, path: &str, body: &Value) -> Value {
    let relation = |other: u64| match index.cmp(&other) {
        Ordering::Less => "lower",
        Ordering::Equal => "equal",
        Ordering::Greater => "higher",
    };
    let mut parameters = path.split(['?', '&']).skip(1);
    let requested = parameters.find_map(|parameter| parameter.strip_prefix("index=")?.parse().ok());
    json!({
        "to-zero": relation(0),
        "to-request": requested.map(relation),
        "to-body": indexes_in(&mut body.clone()).pop().map(relation),
    })
}

/// The indexes in a body, in ascending order.
fn indexes_in(body: &mut Value) -> Vec<u64> {
    let mut indexes = Vec::new();
    for_each_object(body, &mut |object| {
        indexes.extend(INDEX_FIELDS.iter().filter_map(|name| object[name].as_u64()));
    });
    indexes.sort_unstable();
    indexes
}

/// Removes the values that differ between two servers of the same kind.
fn normalize_catalog(path: &str, body: &mut Value) {
    for_each_object(body, &mut |object| {
        hide_uuid(object);
        let is_member = object["ID"] == "consul" || object["ServiceID"] == "consul";
        let fields = object.as_object_mut().unwrap();
        fields.retain(|name, _| !INDEX_FIELDS.contains(&name.as_str()) && name != "ContentHash");
        if is_member {
            fields.retain(|name, _| !["Meta", "ServiceMeta", "Port", "ServicePort"].contains(&name.as_str()));
        }
    });
    if let Some(services) = body
        .as_object_mut()
        .filter(|_| path.starts_with("/v1/catalog/services"))
    {
        // Consul returns these tags in random order.
        for tags in services.values_mut() {
            tags.as_array_mut().unwrap().sort_by_key(ToString::to_string);
        }
    }
}

fn hide_uuid(object: &mut Value) {
    // External nodes have an empty id.
    if object["ID"].as_str().is_some_and(|id| id.len() == UUID_LEN) {
        object["ID"] = json!("a UUID");
    }
}

fn for_each_object(value: &mut Value, visit: &mut impl FnMut(&mut Value)) {
    if value.is_object() {
        visit(value);
    }
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| for_each_object(value, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|value| for_each_object(value, visit)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
