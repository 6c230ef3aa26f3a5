//! Compares translations with a naive model of Consul's authorizer, and that model with decisions of Consul.

use quorate_consul_mapping::names;
use quorate_model::{
    NamespaceName, Permission, ServiceAction, ServiceKey,
    keys::{KeyAction, KeyName, KeyPermission, KeyRange, KeyScope},
};
use serde_json::{Value, json};

use super::*;

const SECRET: &str = "6f1c2a9e-41d7-4b0a-9c53-0e8d7b2f6a14";

/// The names in generated rules.
const NAMES: [&str; 12] = ["", "a", "ab", "abc", "A", "a_", "a/", "a*", "a ", "x", "x--a", "ä"];

/// A name, whether it is a prefix, and its policy.
type NaiveRule<'a> = (&'a str, bool, &'a str);

/// 0 for no access, 1 for reading, and 2 for writing.
fn naive(rules: &[NaiveRule<'_>], default_allows: bool, name: &str) -> usize {
    let prefixes = (0..=name.len()).rev().filter_map(|len| Some((name.get(..len)?, true)));
    for (text, is_prefix) in [(name, false)].into_iter().chain(prefixes) {
        for (policy, right) in [("deny", 0), ("write", 2), ("list", 1), ("read", 1)] {
            if rules.contains(&(text, is_prefix, policy)) {
                return right;
            }
        }
    }
    2 * usize::from(default_allows)
}

/// The same for translated roles.
fn granted(roles: &[Role], resource: &str, name: &str) -> usize {
    let allows = |(on_key, on_service): &(KeyAction, ServiceAction)| {
        let namespace = NamespaceName::default();
        if resource == "key" {
            let scope = KeyScope::new(namespace, KeyRange::Key(name.parse::<KeyName>().unwrap()));
            let needed = KeyPermission::Scope(*on_key, scope);
            return roles.iter().any(|role| role.allows_keys(&needed));
        }
        let service = names::encode(name, false).parse().unwrap();
        let needed = Permission::Service(*on_service, ServiceKey { namespace, service });
        roles.iter().any(|role| role.allows(&needed))
    };
    let actions = [
        (KeyAction::Read, ServiceAction::Read),
        (KeyAction::Write, ServiceAction::Register),
    ];
    actions.into_iter().filter(allows).count()
}

/// Translates a token that has the first policy itself, and the others through a role.
fn translate_with(texts: &[&str], default_allows: bool, mut token: Value) -> Result<Translation, String> {
    let entity = |(index, text): (usize, &&str)| {
        let datacenters = text.split_once("# only ").map(|(_, name)| [name]);
        json!({"ID": index.to_string(), "Name": format!("p{index}"), "Rules": text, "Datacenters": datacenters})
    };
    let listed: Vec<Value> = texts.iter().enumerate().map(entity).collect();
    if let Some(first) = listed.first() {
        token["Policies"] = json!([first]);
        token["Roles"] = json!([{"ID": "r"}]);
    }
    if token["SecretID"].is_null() {
        token["SecretID"] = json!(SECRET);
    }
    let role: AclRole = serde_json::from_value(json!({"ID": "r", "Policies": listed.get(1..)})).unwrap();
    let policies: Vec<AclPolicy> = serde_json::from_value(Value::Array(listed)).unwrap();
    let settings = Settings {
        datacenter: "dc1".to_owned(),
        default_allows,
        key_list_policy: true,
    };
    Translator::new(settings, &policies, &[role]).translate(&serde_json::from_value(token).unwrap())
}

fn translate(texts: &[&str]) -> Result<Translation, String> {
    translate_with(texts, false, json!({}))
}

fn shown(translation: &Translation) -> String {
    let mut texts = Vec::new();
    for role in &translation.roles {
        texts.extend(role.rules().iter().map(ToString::to_string));
        texts.extend(role.key_rules().iter().map(ToString::to_string));
    }
    texts.join(", ")
}

#[test]
fn naive_model_decides_as_consul_does() {
    for line in include_str!("decisions.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (_, allows, rules, expected): (&str, bool, Vec<NaiveRule<'_>>, &str) = serde_json::from_str(line).unwrap();
        let rights = ["a", "ab", "abc", "ac", "A", "a*", "b"].map(|name| naive(&rules, allows, name).to_string());
        assert_eq!(rights.concat(), expected, "{line}");
    }
}

#[test]
fn translated_token_has_exactly_the_keys_and_services_of_the_naive_model() {
    let probes = NAMES
        .iter()
        .flat_map(|name| ["", "z", "#"].map(|end| format!("{name}{end}")));
    let probes: Vec<String> = probes.filter(|name| !name.is_empty()).collect();
    let mut translated = 0;
    for seed in 0..1_000_u64 {
        let mut state = seed;
        let mut draw = |bound: usize| {
            state = xxh3_64(&state.to_le_bytes());
            usize::try_from(state >> 40).unwrap() % bound
        };
        let ((resource, levels), allows) = ([("key", 4), ("service", 3)][draw(2)], draw(5) == 0);
        let (mut rules, mut texts) = (Vec::new(), Vec::new());
        for _ in 0..=draw(6) {
            let (name, is_prefix) = (NAMES[draw(NAMES.len())], draw(2) == 0);
            let level = ["deny", "read", "write", "list"][draw(levels)];
            let word = format!("{resource}{}", if is_prefix { "_prefix" } else { "" });
            rules.push((name, is_prefix, level));
            texts.push(match draw(3) {
                0 => format!(r#"{{"{word}": {{"{name}": {{"policy": "{level}"}}}}}}"#),
                1 => format!(r#"{{"{word}": [{{"{name}": [{{"policy": "{level}"}}]}}]}}"#),
                _ => format!(r#"{word} "{name}" {{ policy = "{level}" }}"#),
            });
        }
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        let right = |name: &str| naive(&rules, allows, name);
        match translate_with(&texts, allows, json!({})) {
            Ok(translation) => {
                translated += 1;
                for name in &probes {
                    let found = granted(&translation.roles, resource, name);
                    assert_eq!(found, right(name), "seed {seed}, {name:?}: {texts:?}");
                }
            }
            Err(reason) => {
                let has_gap = |prefix: &str| {
                    let outer = right(&format!("{prefix}z"));
                    probes
                        .iter()
                        .any(|name| name.starts_with(prefix) && right(name) < outer)
                };
                let is_justified = if reason.contains("allows less") {
                    NAMES.into_iter().any(has_gap)
                } else {
                    ["\"a*\" has no", "key \"a \" has no", "service_prefix \"x\""]
                        .iter()
                        .any(|it| reason.contains(it))
                };
                assert!(is_justified, "seed {seed}, {texts:?}: {reason}");
            }
        }
    }
    assert!(translated > 400, "{translated}");
}

#[test]
fn restriction_or_unknown_syntax_in_another_policy_skips_the_token() {
    let wide = r#"key_prefix "a" { policy = "write" } service "web" { policy = "read" }"#;
    for (text, expected) in [
        (
            r#"KEY "ab" { Policy = "read" }"#,
            r#"key "ab" of "p1" allows less than key_prefix "a" of "p0""#,
        ),
        (r#"node "db" { policy = "deny" }"#, "hides instances"),
        (r#"node_prefix "" { policy = "deny" }"#, "hides instances"),
        (r#"query_prefix "" { policy = "deny" }"#, "denies queries"),
        (r#"session "n" { policy = "deny" }"#, "denies sessions"),
        (r#"{"key":{"b":{"policy":"read"} "c":{"policy":"write"}}}"#, "malformed"),
        (r#"key "b*" { policy = "read" }"#, "no pattern"),
        (r#"key "b" { policy = "WRITE" }"#, "lower case"),
        (r#"key "\xc3\xa4" { policy = "deny" }"#, "escapes"),
        (r#"key "b" { policy = "write" sentinel {} }"#, "\"sentinel\""),
        (r#"namespace "default" {}"#, "\"namespace\""),
        ("\nkey {", "policy \"p1\": line 2"),
    ] {
        let reason = translate(&[wide, text]).unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn identities_and_legacy_rules_have_the_rights_that_consul_gives_them() {
    let legacy = r#"key "a" { policy = "write" } key_prefix "b" { policy = "write" } acl = "write""#;
    for (token, expected) in [
        (json!({"Rules": legacy}), "key-write default/a*"),
        (json!({"Rules": legacy, "Roles": [{"ID": "r"}]}), ""),
        (
            json!({"ServiceIdentities": [{"ServiceName": "a"}]}),
            "read consul/nodes, read default/*, register default/a, register default/a-sidecar-proxy",
        ),
        (
            json!({"ServiceIdentities": [{"ServiceName": "a", "Datacenters": ["dc2"]}]}),
            "",
        ),
        (
            json!({"NodeIdentities": [{"NodeName": "a", "Datacenter": "dc1"}]}),
            "read default/*",
        ),
    ] {
        assert_eq!(shown(&translate_with(&[], false, token).unwrap()), expected);
    }
}

#[test]
fn only_a_rule_for_acls_makes_an_administrator() {
    let anyone = translate_with(&[r#"acl = "write" acl = "read""#], true, json!({})).unwrap();
    assert_eq!(
        shown(&anyone),
        "register consul/nodes, register default/*, key-write default/*"
    );
    let management = translate_with(&[r#"acl = "write""#], true, json!({})).unwrap();
    assert_eq!(management.roles[0].rules(), Role::admin().rules());
}

#[test]
fn implied_and_lost_rights_are_listed() {
    let keys = r#"key_prefix "a" { policy = "write" } # only dc1"#;
    let translation = translate(&[keys, r#"key "a" { policy = "deny" } # only dc2"#]).unwrap();
    assert_eq!(
        translation.implied,
        ["create sessions, and end those that hold only its keys"]
    );
    assert_eq!(translation.lost, ["the rules of \"p1\" for other datacenters"]);
    let sessions = r#"session_prefix "" { policy = "write" }"#;
    assert_eq!(translate(&[keys, sessions]).unwrap().implied, [""; 0]);
    let reader = translate(&[r#"key_prefix "a" { policy = "read" }"#, sessions]).unwrap();
    assert_eq!(reader.implied, ["list the keys that it may read"]);
    let node = translate(&[r#"service "a" { policy = "read" } node "n" { policy = "write" }"#]).unwrap();
    assert_eq!(node.implied[1], "see the instances of its services on all nodes");
    assert!(node.lost[0].starts_with("write single nodes"));
}

#[test]
fn many_policies_are_merged_up_to_the_limit_of_a_token() {
    let texts: Vec<String> = (0..801)
        .map(|it| format!(r#"key "{it}" {{ policy = "read" }}"#))
        .collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    for (policies, count) in [(0, 1), (16, 16), (17, 1), (800, 16)] {
        assert_eq!(translate(&texts[..policies]).unwrap().roles.len(), count);
    }
    assert!(translate(&texts).unwrap_err().starts_with("it needs 17 roles"));
}

#[test]
fn token_keeps_its_expiry_and_shows_no_secret() {
    let of = |token: Value| translate_with(&[], false, token);
    let note = format!("{SECRET}\n{}", "ä".repeat(200));
    let token = of(json!({"Description": note, "ExpirationTime": "1970-01-01T02:00:07.0019+02:00"})).unwrap();
    assert_eq!(token.expires_at_ms, Some(7_001));
    assert!(!format!("{token:?}").contains(SECRET));
    let anonymous = json!({"AccessorID": "00000000-0000-0000-0000-000000000002", "SecretID": "anonymous"});
    assert_eq!(of(anonymous).unwrap().secret, None);
    for (token, expected) in [
        (json!({"SecretID": "s3cret"}), "32 to"),
        (json!({"SecretID": "<hidden>"}), "acl = \"write\""),
        (json!({"Policies": [{"ID": "gone"}]}), "could not be read"),
        (
            json!({"TemplatedPolicies": [{"TemplateName": "builtin/api-gateway"}]}),
            "builtin/api-gateway",
        ),
        (
            json!({"TemplatedPolicies": [{"TemplateName": "builtin/service"}]}),
            "builtin/service",
        ),
    ] {
        let reason = of(token).unwrap_err();
        assert!(reason.contains(expected) && !reason.contains("s3cret"), "{reason}");
    }
}

#[test]
fn templated_policies_have_the_rules_of_their_templates() {
    let roles = |token: Value| translate_with(&[], false, token).unwrap().roles;
    let of = |template: Value| roles(json!({"TemplatedPolicies": [template]}));
    let service = json!({"TemplateName": "builtin/service", "TemplateVariables": {"name": "web"}});
    assert_eq!(
        of(service),
        roles(json!({"ServiceIdentities": [{"ServiceName": "web"}]}))
    );
    let dns = of(json!({"TemplateName": "builtin/dns"}));
    assert_eq!([granted(&dns, "service", "web"), granted(&dns, "key", "a")], [1, 0]);
    let elsewhere = of(json!({"TemplateName": "builtin/dns", "Datacenters": ["dc2"]}));
    assert_eq!(granted(&elsewhere, "service", "web"), 0);
}

#[test]
fn rule_for_workload_identities_grants_nothing() {
    let text = "identity_prefix \"\" { policy = \"write\"\n intentions = \"write\" }\nkey \"a\" { policy = \"read\" }";
    let roles = translate(&[text]).unwrap().roles;
    assert_eq!([granted(&roles, "service", "web"), granted(&roles, "key", "a")], [0, 1]);
}

#[test]
fn denial_of_an_unrelated_query_keeps_the_token() {
    let rules = r#"service "web" { policy = "read" } query_prefix "db" { policy = "deny" }"#;
    assert_eq!(shown(&translate(&[rules]).unwrap()), "read default/web");
}

#[test]
fn token_for_some_nodes_misses_the_copies_in_consul() {
    for (prefix, expected) in [("db", true), ("quorate-", false), ("", false)] {
        let text = format!(r#"service "a" {{ policy = "read" }} node_prefix "{prefix}" {{ policy = "read" }}"#);
        let mut grants = Grants::default();
        for (scope, level) in policy::parse(&text, false).unwrap() {
            grants.add(scope, level, "p");
        }
        grants.add_default(false);
        assert_eq!(grants.misses_copies(), expected, "{prefix}");
    }
}

#[test]
fn policies_of_nodes_share_one_role() {
    let name = |policy, rule: &str| named_role(policy, vec![rule.parse().unwrap()]).name().clone();
    assert_eq!(name("node-1", "read default/*"), name("node-2", "read default/*"));
    assert_ne!(name("shop", "read default/web"), name("blog", "read default/web"));
}
