//! No instance makes a response undecodable, in either format.

use proptest::{
    collection::{btree_map, vec},
    prelude::*,
};
use quorate_model::Metadata;

use super::*;

/// The fields that are texts for Spring's decoder, and that this API sends.
const TEXTS: &str = "instanceId app appGroupName ipAddr homePageUrl statusPageUrl healthCheckUrl secureHealthCheckUrl \
                     vipAddress secureVipAddress hostName asgName sid";

fn assert_spring_accepts(instance: &Value) {
    let is_integer = |value: &Value, max: i64| value.as_i64().is_some_and(|number| (-max - 1..=max).contains(&number));
    let is_one_of = |value: &Value, all: &str| all.split(' ').any(|allowed| value == allowed);
    for (name, value) in instance.as_object().unwrap() {
        let children = || value.as_object().unwrap().iter();
        let is_valid = match name.as_str() {
            "port" | "securePort" => {
                children().count() == 2
                    && is_integer(&value["$"], 65_535)
                    && is_one_of(&value["@enabled"], "true false")
            }
            "status" | "overriddenStatus" => is_one_of(value, "UP DOWN STARTING OUT_OF_SERVICE UNKNOWN"),
            "actionType" => is_one_of(value, "ADDED MODIFIED DELETED"),
            "isCoordinatingDiscoveryServer" => is_one_of(value, "true false"),
            "countryId" => is_integer(value, i32::MAX.into()),
            "dataCenterInfo" => {
                *value == json!({"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"})
            }
            "leaseInfo" => children().all(|(name, value)| {
                is_integer(
                    value,
                    if name.ends_with("Secs") {
                        i32::MAX.into()
                    } else {
                        i64::MAX
                    },
                )
            }),
            "metadata" => children().all(|(key, value)| key != "@class" && value.is_string()),
            "lastUpdatedTimestamp" | "lastDirtyTimestamp" => value.as_str().unwrap().parse::<i64>().is_ok(),
            _ => TEXTS.split(' ').any(|text| text == name) && value.is_string(),
        };
        assert!(is_valid, "{name}: {value}");
    }
    for name in ["instanceId", "app", "hostName", "vipAddress", "status"] {
        assert!(!instance[name].as_str().unwrap().trim().is_empty(), "{name}");
    }
}

/// The texts of the elements `wanted`. Panics unless the document is well-formed, with names in ASCII without colons.
fn xml_texts(document: &str, wanted: &str) -> Vec<String> {
    let is_forbidden = |it: char| (it < ' ' && !matches!(it, '\t' | '\n')) || matches!(it, '\u{fffe}' | '\u{ffff}');
    assert!(!document.contains(is_forbidden), "{document:?}");
    let (mut open, mut texts) = (Vec::new(), Vec::new());
    for part in document.split('<').skip(2) {
        let (tag, text) = part.split_once('>').unwrap();
        let entities = [("&lt;", "<"), ("&gt;", ">"), ("&#13;", "\r"), ("&amp;", "&")];
        let count: usize = entities.iter().map(|(entity, _)| text.matches(entity).count()).sum();
        assert!(count == text.matches('&').count() && !text.contains('>'), "{text:?}");
        if let Some(name) = tag.strip_prefix('/') {
            assert_eq!((open.pop(), text), (Some(name), ""));
            continue;
        }
        let has_attribute = ["port enabled=\"", "securePort enabled=\"", "dataCenterInfo class=\""];
        let has_attribute = has_attribute.iter().any(|start| tag.starts_with(start));
        let name = tag
            .split_once(' ')
            .filter(|_| has_attribute)
            .map_or(tag, |(name, _)| name);
        let is_name = name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
        assert!(
            is_name && name.starts_with(|it: char| it.is_alphabetic() || it == '_'),
            "{tag:?}"
        );
        open.push(name);
        if name == wanted {
            texts.push((entities.iter()).fold(text.to_owned(), |text, (entity, plain)| text.replace(entity, plain)));
        }
    }
    assert!(open.is_empty(), "{open:?}");
    texts
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        3 => "[a-cA-C0-9<>&\"' ,/:.@ßé\\\\\\]-]{1,6}",
        1 => "[a\\x00\\x01\\t\\r\\n\\x7f\\x85\\x{fffe}\\x{ffff}\\x{1f600}]{0,3}",
        1 => "@class|zone|weight|version|k8s\\.io/zone|eureka\\.attributes",
    ]
}

fn from_eureka() -> impl Strategy<Value = Instance> {
    let fields = (
        vec(text(), 4),
        btree_map(text(), text(), 0..4),
        any::<i64>(),
        "UP|DOWN|STARTING",
    );
    fields.prop_filter_map("the registration is refused", |(texts, metadata, dirty, status)| {
        let changes = json!({
            "instanceId": texts[0], "hostName": texts[1], "vipAddress": texts[2], "asgName": texts[3],
            "metadata": metadata, "lastDirtyTimestamp": dirty, "status": status, "unknown": 1
        });
        registered(&changes).ok()
    })
}

/// With names that look like escaped ones, and with invented attributes.
fn from_other_apis() -> impl Strategy<Value = Instance> {
    let name = || "(x--|x--long-)?(a|A|_00|_0D|_20|_3C|_C3_9F|_EF_BF_BE|_FF|_){1,3}|x--";
    let fields = (
        name(),
        name(),
        vec(text(), 5),
        btree_map(text(), text(), 0..4),
        any::<i64>(),
    );
    fields.prop_map(|(service, id, texts, entries, number)| {
        let attributes = json!({
            "long_id": texts[0], "address": "10.0.0.2", "host_name": texts[1], "vip": texts[2], "metadata": entries,
            "texts": {"asgName": texts[3], &texts[4]: "unknown"}, "duration_s": number >> (31 + number.rem_euclid(4))
        });
        let entries = entries
            .into_iter()
            .chain([("eureka.attributes".to_owned(), attributes.to_string())]);
        let entries = entries.filter_map(|(key, value)| Some((key.parse().ok()?, value.parse().ok()?)));
        let metadata = Metadata::try_from(entries.collect::<std::collections::BTreeMap<_, _>>()).unwrap();
        native(&service, &id, |parts| parts.metadata = metadata)
    })
}

proptest! {
    #[test]
    fn no_instance_makes_a_response_undecodable(all in vec(prop_oneof![from_eureka(), from_other_apis()], 0..5)) {
        let (catalog, readable) = (catalog(all), ReadableServices::All);
        for subject in [Subject::Applications, DELTA] {
            let json = fetch(&catalog, subject.clone(), &readable);
            instances(&json).for_each(assert_spring_accepts);
            let xml = encode(&catalog, subject, &readable, Encoding { format: Format::Xml, is_compressed: false });
            for field in ["instanceId", "app", "status"] {
                let in_json: Vec<_> = instances(&json).map(|it| it[field].as_str().unwrap()).collect();
                prop_assert_eq!(xml_texts(&xml, field), in_json);
            }
        }
    }
}

#[test]
fn xml_has_attributes_and_lacks_the_metadata_that_it_cannot_express() {
    let metadata = json!({"k8s.io/zone": "a", "1st": "b", "nul": "\0", "text": "<a&\r>"});
    let catalog = catalog([registered(&json!({"metadata": metadata})).unwrap()]);
    let (format, is_compressed) = (Format::Xml, false);
    let xml = encode(
        &catalog,
        DELTA,
        &ReadableServices::All,
        Encoding { format, is_compressed },
    );
    for part in [
        "<apps__hashcode>UP_1_</apps__hashcode><application><name>SHOP</name><instance><instanceId>",
        r#"<port enabled="true">8080</port><securePort enabled="false">443</securePort>"#,
        "<overriddenstatus>UNKNOWN</overriddenstatus>",
        "<metadata><text>&lt;a&amp;&#13;&gt;</text><weight>100</weight></metadata>",
    ] {
        assert!(xml.contains(part), "{xml}");
    }
}

#[test]
fn long_response_is_the_same_with_compression() {
    let catalog = catalog((0..300).map(|id| native("shop", &id.to_string(), |_| ())));
    for format in [Format::Json, Format::Xml] {
        let [plain, compressed] = [false, true].map(|is_compressed| {
            encode(
                &catalog,
                DELTA,
                &ReadableServices::All,
                Encoding { format, is_compressed },
            )
        });
        assert!(plain.len() > 128 << 10 && plain == compressed);
    }
}

#[test]
fn ports_are_those_of_the_best_endpoints_at_one_address() {
    let (one, other) = ("10.0.0.1", "10.0.0.2");
    for (endpoints, expected) in [
        (
            vec![(one, 1, "grpc"), (other, 2, "HTTP")],
            json!([other, 2, "true", 443, "false"]),
        ),
        (
            vec![(one, 1, "health-check"), (one, 2, "")],
            json!([one, 2, "true", 443, "false"]),
        ),
        (
            vec![(one, 1, "http"), (one, 2, "https")],
            json!([one, 1, "true", 2, "true"]),
        ),
        (
            vec![(one, 1, "http"), (other, 2, "https")],
            json!([other, 2, "false", 2, "true"]),
        ),
    ] {
        let endpoints: Vec<_> = endpoints
            .into_iter()
            .map(|(at, port, protocol)| endpoint(at, port, protocol))
            .collect();
        let fields = shown(native("shop", "1", |parts| {
            parts.endpoints = endpoints.try_into().unwrap();
        }));
        let (plain, secure) = (&fields["port"], &fields["securePort"]);
        let found = json!([
            fields["hostName"],
            plain["$"],
            plain["@enabled"],
            secure["$"],
            secure["@enabled"]
        ]);
        assert_eq!(found, expected);
    }
}

#[test]
fn port_that_spring_cloud_consul_marks_as_secure_is_the_secure_port() {
    let metadata = Metadata::parse([("secure", "true")]).unwrap();
    let fields = shown(native("shop", "1", |parts| parts.metadata = metadata));
    assert_eq!(fields["securePort"], json!({"$": 80, "@enabled": "true"}));
    assert_eq!(fields["port"]["@enabled"], "false");
}

#[test]
fn consul_service_leaves_the_catalog_when_it_has_no_port() {
    let with = |protocol| {
        native("shop", "1", |parts| {
            parts.endpoints = endpoint("10.0.0.1", 9, protocol).into();
        })
    };
    let catalog = catalog([with("http"), with("no-port")]);
    let delta = fetch(&catalog, DELTA, &ReadableServices::All);
    let actions: Vec<_> = instances(&delta).map(|it| &it["actionType"]).collect();
    assert_eq!(actions, ["DELETED"]);
    assert_eq!(delta["apps__hashcode"], "");
}

#[test]
fn host_name_and_urls_are_dropped_when_another_api_changes_the_address() {
    let mut parts = registered(&json!({})).unwrap().into_parts();
    let mut spec = parts.spec.into_parts();
    spec.endpoints = endpoint("10.0.0.9", 80, "http").into();
    parts.spec = InstanceSpec::new(spec).unwrap();
    let fields = shown(Instance::new(parts));
    assert_eq!(
        (&fields["hostName"], &fields["homePageUrl"]),
        (&json!("10.0.0.9"), &Value::Null)
    );
}
