//! Tests of the JSON of requests and responses.

use prost::Message as _;
use quorate_fuzz::Fuzz;
use quorate_proto::registry as pb;
use serde_json::json;

use super::*;

fn parse(name: &str, fields: &Value) -> Result<DynamicMessage, String> {
    let descriptor = message(&format!("quorate.{name}")).expect(name);
    let fields = fields.as_object().expect("an object").clone();
    message_from(&descriptor, fields, None).map_err(|error| error.to_string())
}

fn register(fields: &Value) -> Result<pb::RegisterRequest, String> {
    parse("registry.v1.RegisterRequest", fields).map(|message| convert(&message))
}

fn written(message: &impl prost::Message, name: &str) -> Value {
    let descriptor = super::message(&format!("quorate.registry.v1.{name}")).expect(name);
    let text = to_json(descriptor, &message.encode_to_vec()).expect("the message has this type");
    serde_json::from_slice(&text).expect("the text is JSON")
}

#[test]
fn fields_are_parsed_from_all_spellings() {
    let expected = pb::RegisterRequest {
        service: "web".to_owned(),
        ttl_ms: 1_000,
        tags: vec!["a".to_owned()],
        takeover: true,
        incarnation: u64::MAX,
        metadata: [("team".to_owned(), "a\"<b>".to_owned())].into(),
        ..pb::RegisterRequest::default()
    };
    let metadata = json!({ "team": "a\"<b>" });
    for fields in [
        json!({ "service": "web", "ttlMs": 1_000, "tags": ["a"], "takeover": true, "incarnation": u64::MAX }),
        json!({ "service": "web", "ttl_ms": "1000", "tag": "a", "takeover": "true", "incarnation": u64::MAX.to_string() }),
        json!({ "service": "web", "ttlMs": 1_000, "tags": "a", "takeover": "", "incarnation": u64::MAX, "id": null }),
    ] {
        let mut fields = fields;
        fields["metadata"] = metadata.clone();
        assert_eq!(register(&fields), Ok(expected.clone()), "{fields}");
    }
}

#[test]
fn errors_name_the_field_and_the_expected_values() {
    for (fields, parts) in [
        (json!({ "adress": "x" }), ["adress", "endpoints"]),
        (
            json!({ "endpoints": [{ "port": "x" }] }),
            ["endpoints[0].port", "\"x\""],
        ),
        (json!({ "endpoints": [{}, 7] }), ["endpoints[1]", "object"]),
        (json!({ "ttlMs": 1.5 }), ["ttlMs", "1.5"]),
        (json!({ "ttlMs": 1, "ttl_ms": 1 }), ["ttl", "more than once"]),
        (json!({ "takeover": 1 }), ["takeover", "true or false"]),
        (json!({ "version": 1.10 }), ["version", "quotes"]),
        (json!({ "metadata": { "a": 1 } }), ["metadata", "quotes"]),
        (
            json!({ "checks": [{ "name": "a", "tcp": {}, "http": {} }] }),
            ["checks[0]", "combined"],
        ),
    ] {
        let error = register(&fields).expect_err("the fields are invalid");
        for part in parts {
            assert!(error.contains(part), "{part:?} is not in {error:?} for {fields}");
        }
    }
}

#[test]
fn words_and_lists_stand_for_messages_with_one_field() {
    let linearizable = parse("registry.v1.ResolveRequest", &json!({ "consistency": "linearizable" }));
    assert_eq!(
        linearizable,
        parse(
            "registry.v1.ResolveRequest",
            &json!({ "consistency": { "linearizable": {} } })
        )
    );
    let tags = parse("registry.v1.UpdateRequest", &json!({ "tags": ["a", "b"] }));
    assert_eq!(
        tags,
        parse("registry.v1.UpdateRequest", &json!({ "tags": { "tags": ["a", "b"] } }))
    );
    assert!(tags.is_ok());
    let unknown = parse("registry.v1.ResolveRequest", &json!({ "consistency": "strong" }));
    assert!(unknown.expect_err("there is no such level").contains("linearizable"));
}

#[test]
fn nested_fields_may_stand_beside_those_of_the_request_but_not_differ() {
    let descriptor = message("quorate.cluster.v1.SetRoleRequest").expect("the contract has this message");
    let parse = |fields: Value| {
        let fields = fields.as_object().expect("an object").clone();
        message_from(&descriptor, fields, Some("role")).map_err(|error| error.to_string())
    };
    let expected = parse(json!({ "role": { "name": "a", "rules": ["admin"] } }));
    assert_eq!(parse(json!({ "name": "a", "rules": ["admin"] })), expected);
    assert_eq!(
        parse(json!({ "name": "a", "role": { "name": "a", "rules": ["admin"] } })),
        expected
    );
    let differs = parse(json!({ "name": "b", "role": { "name": "a" } }));
    assert!(differs.expect_err("the names differ").starts_with("name"));
}

#[test]
fn every_field_is_written_and_large_numbers_are_texts() {
    let instance = pb::Instance {
        health: pb::Health::Passing.into(),
        generation: (1 << 53) + 1,
        weight: 7,
        ..pb::Instance::default()
    };
    let json = written(&instance, "Instance");
    let descriptor = message("quorate.registry.v1.Instance").expect("the contract has this message");
    assert_eq!(json.as_object().map(Map::len), Some(descriptor.fields().len()));
    assert_eq!(json["health"], "passing");
    assert_eq!(json["availability"], Value::Null, "a value that is not specified");
    assert_eq!(json["generation"], "9007199254740993");
    assert_eq!(json["weight"], 7);
}

#[test]
fn damaged_json_does_not_panic_and_valid_json_keeps_its_content() {
    use proptest::prelude::*;

    let descriptor = message("quorate.registry.v1.RegisterRequest").expect("the contract has this message");
    let requests = (
        any::<(String, u64, bool)>(),
        proptest::collection::vec(any::<(String, u16)>(), 0..4),
    );
    let texts = requests.prop_map(|((text, number, flag), list)| {
        let endpoints = list
            .iter()
            .map(|(address, port)| json!({ "address": address, "port": port }));
        let endpoints: Vec<Value> = endpoints.collect();
        let fields = json!({ "id": text, "ttlMs": number, "takeover": flag, "endpoints": endpoints, "tags": [text] });
        fields.to_string().into_bytes()
    });
    let decode = |bytes: &[u8]| {
        let fields: Map<String, Value> = serde_json::from_slice(bytes).ok()?;
        let message = message_from(&descriptor, fields, None).ok()?;
        Some(convert(&message))
    };
    let encode = |message: pb::RegisterRequest| {
        let text = to_json(descriptor.clone(), &message.encode_to_vec());
        text.expect("the message has this type")
    };
    Fuzz::new("message_from", texts).round_trips(decode, encode);
}

#[test]
fn damaged_messages_do_not_panic() {
    use proptest::prelude::*;

    let descriptor = message("quorate.registry.v1.Instance").expect("the contract has this message");
    let instances = any::<(String, u32, u64)>().prop_map(|(id, weight, generation)| pb::Instance {
        tags: vec![id.clone()],
        metadata: [(id.clone(), id.clone())].into(),
        id,
        weight,
        generation,
        ..pb::Instance::default()
    });
    let valid = instances.prop_map(|instance| instance.encode_to_vec());
    Fuzz::new("to_json", valid).decodes(|bytes| to_json(descriptor.clone(), bytes).is_ok());
}
