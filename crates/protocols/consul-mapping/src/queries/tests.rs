//! Tests of the JSON and the templates of queries.

use proptest::prelude::*;
use quorate_fuzz::Fuzz;
use serde_json::{Value as Json, json};

use super::{Query, QueryError, parse};

fn parsed(json: &Json) -> Result<Query, QueryError> {
    parse(json.to_string().as_bytes())
}

fn template(regexp: &str, service: &str) -> Json {
    json!({"Name": "geo-", "Template": {"Type": "name_prefix_match", "Regexp": regexp}, "Service": {"Service": service}})
}

#[test]
fn unsupported_options_are_named_unless_they_are_zero() {
    let plain = json!({"Name": "a", "Service": {"Service": "web"}});
    for (option, zero, set) in [
        ("Token", json!(""), json!("secret")),
        ("Session", json!(null), json!("id")),
        ("Service.Connect", json!(false), json!(true)),
        ("Service.Namespace", json!("default"), json!("shop")),
        ("Service.IgnoreCheckIDs", json!([]), json!(["disk"])),
        ("Service.Failover.Targets", json!(null), json!([{"Peer": "east"}])),
    ] {
        let with = |value: Json| {
            let mut query = plain.clone();
            *option.split('.').fold(&mut query, |object, name| &mut object[name]) = value;
            parsed(&query)
        };
        assert_eq!(with(zero).unwrap(), parsed(&plain).unwrap(), "{option}");
        assert_eq!(with(set), Err(QueryError::Unsupported(option.to_owned())));
    }
}

#[test]
fn nearness_is_stored_and_needs_level_5() {
    for (service, level) in [
        (json!({"Service": "web", "Near": "", "Failover": {"NearestN": 0}}), 4),
        (json!({"Service": "web", "Near": "_agent"}), 5),
        (json!({"Service": "web", "Failover": {"NearestN": 2}}), 5),
    ] {
        let query = parsed(&json!({"Name": "a", "Service": service})).unwrap();
        assert_eq!(parse(query.definition().as_bytes()).unwrap(), query);
        assert_eq!(query.required_level(), quorate_model::FeatureLevel::new(level));
    }
}

#[test]
fn template_replaces_each_variable_once() {
    for (service, name, expected) in [
        ("${name.prefix}|${ name.suffix }", "GEO-db", "geo-|db"),
        ("${match(2)}.${match(1)}${match(3)}", "geo-db-main", "main.db"),
        ("a${match(1)}", "geo-", "a"),
        ("$${name.full}", "geo-db", "${name.full}"),
        ("${name.full}", "geo-${name.full}", "geo-${name.full}"),
    ] {
        let query = parsed(&template(r"^geo-(.*?)-([^\-]+?)$", service)).unwrap();
        assert_eq!(parse(query.definition().as_bytes()).unwrap(), query);
        assert_eq!(query.render(name).unwrap().service(), expected);
    }
}

#[test]
fn costly_and_invalid_templates_are_refused() {
    for (query, words) in [
        (template(&"a".repeat(257), "web"), "at most 256"),
        (template("(a{999}){999}", "web"), "size limit"),
        (template(r"(?iu)\pL", "web"), "flag u"),
        (template(r"(?\Qu\E)\pL", "web"), "flag u"),
        (template(r"\p{L}", "web"), "such as [a-zA-Z]"),
        (template("[a-", "web"), "is invalid: unclosed character class"),
        (template("", "${lower(name.full)}"), "unknown expression"),
        (template("", "${name.full"), "unknown expression"),
        (template("", &"${name.full}".repeat(400)), "limit of 4096"),
    ] {
        let error = parsed(&query).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn regexp_has_its_meaning_in_go() {
    for (regexp, suffix, expected) in [
        (r"[\w-.]+", "a-b.c/", "a-b.c"),
        (r"[\w--]+", "a-b.", "a-b"),
        ("[a-z&&]+", "a&b1", "a&b"),
        ("[a~~a]+", "a~b", "a~"),
        ("[a-z0-9-_]+", "a-_A", "a-_"),
        ("[[a]+", "a[]", "a["),
        ("[^]a]+", "b]", "b"),
        (r"[[:digit:]\x61-\x{63}]+", "1bd", "1b"),
        (r"\<a\>", "<a>", "<a>"),
        ("a{2}b{1,}c{,2}", "aabc{,2}", "aabc{,2}"),
        (r"\Q[.\E+", "[..a", "[.."),
    ] {
        let query = parsed(&template(&format!("^geo-({regexp})"), "${match(1)}")).unwrap();
        let rendered = query.render(&format!("geo-{suffix}")).unwrap();
        assert_eq!(rendered.service(), expected, "{regexp}");
    }
}

#[test]
fn template_that_expands_beyond_the_limit_of_a_query_is_refused() {
    let mut query = template("", "${name.suffix}");
    query["Service"]["Tags"] = json!(vec!["${name.suffix}"; 63]);
    let render = |len: usize| parsed(&query).unwrap().render(&format!("geo-{}", "a".repeat(len)));
    assert_eq!(render(64).unwrap().service().len(), 64);
    let error = render(65).unwrap_err().to_string();
    assert!(error.contains("4160 bytes, over the limit of 4096"), "{error}");
}

#[test]
fn damaged_queries_do_not_panic() {
    let valid = "[a-z]{1,9}".prop_map(|name| template("", &(name + "${match(1)}")).to_string().into_bytes());
    Fuzz::new("parse", valid).decodes(|bytes| parse(bytes).is_ok());
}
