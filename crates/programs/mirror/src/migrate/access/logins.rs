//! Translates an auth method for JWTs, with its binding rules, into an issuer.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::model::Role;
use quorate_model::{BindingParts, Issuer, IssuerName, IssuerParts};
use serde_json::{Value, json};

use super::{AclToken, Permissions, Translator};
use crate::migrate::reader::{elements, text};

/// Stands for the name of a service while its identity is translated.
const PLACEHOLDER: &str = "name-from-a-claim";

/// The roles and the policies of Consul, as it lists them.
pub(crate) struct Names {
    pub(crate) roles: Vec<Value>,
    pub(crate) policies: Vec<Value>,
}

/// An issuer with the roles that its bindings give.
#[derive(Debug)]
pub(crate) struct Login {
    pub(crate) name: IssuerName,
    pub(crate) issuer: Issuer,
    pub(crate) roles: Vec<Role>,
    /// Rights that its callers do not have in Consul.
    pub(crate) implied: BTreeSet<String>,
}

/// A binding, with the permissions and the token that Consul creates for it.
type Bound = (BindingParts, Permissions, AclToken);

/// The claims behind the variables of an auth method, such as `value.job` or `list.groups`.
struct Variables(BTreeMap<String, String>);

impl Translator {
    /// The error is the reason to skip the method.
    pub(crate) fn login(&self, method: &Value, binding_rules: &[&Value], names: &Names) -> Result<Login, String> {
        let kind = text(method, "Type");
        if kind != "jwt" {
            return Err(format!("it has the type {kind:?}"));
        }
        let variables = Variables::of(&method["Config"]);
        let mut parts = issuer_parts(method)?;
        let mut roles = Vec::new();
        let mut implied = BTreeSet::new();
        let mut tokens = Vec::new();
        for rule in binding_rules {
            let id = text(rule, "ID");
            let bound = self.bindings(rule, &variables, names);
            for (binding, permissions, token) in bound.map_err(|it| format!("binding rule {id}: {it}"))? {
                tokens.push((id, token));
                roles.extend(permissions.roles);
                implied.extend(permissions.implied);
                parts.bindings.push(binding.try_into().map_err(|it| format!("{it}"))?);
            }
        }
        self.check_additive(&tokens)?;
        Ok(Login {
            name: text(method, "Name").parse().map_err(|it| format!("{it}"))?,
            issuer: parts.try_into().map_err(|it| format!("{it}"))?,
            roles,
            implied,
        })
    }

    /// Consul merges the policies of all matching rules, where one can restrict another. Bindings only add up.
    fn check_additive(&self, tokens: &[(&str, AclToken)]) -> Result<(), String> {
        let merged: Result<Vec<_>, String> = tokens
            .iter()
            .map(|(id, it)| Ok((id, self.merged(it)?.grants)))
            .collect();
        let merged = merged?;
        for (id, grants) in &merged {
            if let Some((other, _)) = merged.iter().find(|(other, it)| other != id && grants.restricts(it)) {
                return Err(format!(
                    "binding rule {id} can take away rights that binding rule {other} gives"
                ));
            }
        }
        Ok(())
    }

    fn bindings(&self, rule: &Value, variables: &Variables, names: &Names) -> Result<Vec<Bound>, String> {
        let selected = variables.conditions(text(rule, "Selector"))?;
        let name = text(rule, "BindName");
        let (field, listed) = match text(rule, "BindType") {
            "role" => ("Roles", &names.roles),
            "policy" => ("Policies", &names.policies),
            "service" => return self.of_template(selected, "builtin/service", &variables.template(name)?),
            "node" => return self.of_template(selected, "builtin/node", &variables.template(name)?),
            "templated-policy" => {
                let variable = variables.template(text(&rule["BindVars"], "Name"))?;
                return self.of_template(selected, name, &variable);
            }
            other => return Err(format!("it has the type {other:?}")),
        };
        // The names of the roles in Quorate differ, so each one that the name can select gets a binding.
        let template = variables.template(name)?;
        let mut bindings = Vec::new();
        for linked in listed {
            let Some(mut binding) = selecting(&template, text(linked, "Name"), selected.clone())? else {
                continue;
            };
            let token = token(json!({field: [{"ID": linked["ID"]}]}));
            let permissions = self.permissions(&token)?;
            binding.roles = permissions.roles.iter().map(|it| it.name().to_string()).collect();
            bindings.push((binding, permissions, token));
        }
        Ok(bindings)
    }

    fn of_template(&self, mut binding: BindingParts, template: &str, name: &str) -> Result<Vec<Bound>, String> {
        let policy = json!({"TemplateName": template, "TemplateVariables": {"Name": PLACEHOLDER}});
        let token = token(json!({"TemplatedPolicies": [policy]}));
        let mut permissions = self.permissions(&token)?;
        for role in permissions.roles.drain(..) {
            let rules = role.rules().iter().map(ToString::to_string);
            let rules = rules.chain(role.key_rules().iter().map(ToString::to_string));
            binding.rules.extend(rules.map(|rule| rule.replace(PLACEHOLDER, name)));
        }
        // Consul gives nothing for a name that lacks its claim.
        for claim in name.split("${").skip(1).filter_map(|it| Some(it.split_once('}')?.0)) {
            binding.when.entry(claim.to_owned()).or_insert_with(|| "*".to_owned());
        }
        Ok(vec![(binding, permissions, token)])
    }
}

fn token(links: Value) -> AclToken {
    serde_json::from_value(links).unwrap_or_default()
}

fn issuer_parts(method: &Value) -> Result<IssuerParts, String> {
    let config = &method["Config"];
    let texts = |field: &str| {
        elements(&config[field])
            .iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    };
    let audiences: Vec<String> = texts("BoundAudiences");
    let [audience] = <[_; 1]>::try_from(audiences).map_err(|_| "it needs exactly one value in BoundAudiences")?;
    let either = |one, other| {
        [text(config, one), text(config, other)]
            .into_iter()
            .find(|it| !it.is_empty())
    };
    let lifetime = method["MaxTokenTTL"].as_str().map(str::parse::<jiff::SignedDuration>);
    let lifetime = lifetime
        .transpose()
        .map_err(|error| format!("its MaxTokenTTL is invalid: {error}"))?;
    Ok(IssuerParts {
        url: either("OIDCDiscoveryURL", "BoundIssuer").unwrap_or_default().to_owned(),
        audience,
        keys_url: text(config, "JWKSURL").to_owned(),
        keys: texts("JWTValidationPubKeys"),
        ca: either("JWKSCACert", "OIDCDiscoveryCACert")
            .unwrap_or_default()
            .to_owned(),
        consul_login: true,
        consul_login_seconds: lifetime
            .and_then(|it| u32::try_from(it.as_secs()).ok())
            .filter(|it| *it > 0),
        ..IssuerParts::default()
    })
}

/// The binding under which `template` results in `name`, if it can.
fn selecting(template: &str, name: &str, mut binding: BindingParts) -> Result<Option<BindingParts>, String> {
    let Some((before, rest)) = template.split_once("${") else {
        return Ok((template == name).then_some(binding));
    };
    let variable = rest.split_once('}').filter(|(_, after)| !after.contains("${"));
    let (claim, after) = variable.ok_or("its name has several variables")?;
    let Some(value) = name.strip_prefix(before).and_then(|it| it.strip_suffix(after)) else {
        return Ok(None);
    };
    let previous = binding.when.insert(claim.to_owned(), value.to_owned());
    Ok(previous.is_none_or(|it| it == value || it == "*").then_some(binding))
}

impl Variables {
    fn of(config: &Value) -> Self {
        let mut claims = BTreeMap::new();
        for (field, prefix) in [("ClaimMappings", "value"), ("ListClaimMappings", "list")] {
            for (claim, name) in config[field].as_object().into_iter().flatten() {
                let variable = format!("{prefix}.{}", name.as_str().unwrap_or_default());
                claims.insert(variable, claim.trim_start_matches('/').to_owned());
            }
        }
        Self(claims)
    }

    fn claim(&self, variable: &str) -> Result<&String, String> {
        (self.0.get(variable)).ok_or_else(|| format!("no claim is mapped to {variable:?}"))
    }

    /// Replaces the variables in a name by their claims.
    fn template(&self, name: &str) -> Result<String, String> {
        let mut pieces = name.split("${");
        let mut template = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (variable, rest) = piece.split_once('}').ok_or("its name has an incomplete variable")?;
            template.extend(["${", self.claim(variable.trim())?, "}", rest]);
        }
        Ok(template)
    }

    /// Translates a selector that joins simple conditions with `and`.
    fn conditions(&self, selector: &str) -> Result<BindingParts, String> {
        let unsupported = "its selector has another form than `value.x == a`, `x [not] in value` or `a [not] in list.x`, joined by `and`";
        let mut binding = BindingParts::default();
        for condition in selector.split(" and ").map(str::trim).filter(|it| !it.is_empty()) {
            let (variable, value, holds) = parse_condition(condition).ok_or(unsupported)?;
            let conditions = if holds { &mut binding.when } else { &mut binding.unless };
            if conditions.insert(self.claim(&variable)?.clone(), value).is_some() {
                return Err(format!("its selector has two conditions for {variable}"));
            }
        }
        Ok(binding)
    }
}

/// A variable, its value in a binding, and whether it has to have that value.
fn parse_condition(condition: &str) -> Option<(String, String, bool)> {
    if let Some((variable, value)) = condition.split_once("==") {
        return Some((variable.trim().to_owned(), literal(value)?, true));
    }
    let (value, collection) = condition.rsplit_once(" in ")?;
    let (value, holds) = value.strip_suffix(" not").map_or((value, true), |value| (value, false));
    match collection.trim() {
        "value" => Some((format!("value.{}", literal(value)?), "*".to_owned(), holds)),
        list if list.starts_with("list.") => Some((list.to_owned(), literal(value)?, holds)),
        _ => None,
    }
}

/// A word, or a text in quotes, unless a binding would take it for a prefix.
fn literal(text: &str) -> Option<String> {
    let text = text.trim();
    let is_word = text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'));
    let value = if is_word {
        text.to_owned()
    } else {
        serde_json::from_str(text).ok()?
    };
    (!value.contains('*')).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::{super::Settings, *};

    fn translate(binding_rules: &[&Value]) -> Result<Value, String> {
        let denial = json!({"ID": "d", "Name": "denial", "Rules": "key_prefix \"a/\" { policy = \"deny\" }"});
        let policy = json!({"ID": "p", "Name": "reader", "Rules": "key_prefix \"\" { policy = \"read\" }"});
        let role = json!({"ID": "r", "Name": "nomad-shop-tasks", "Policies": [{"ID": "p"}]});
        let settings = Settings {
            datacenter: "dc1".to_owned(),
            default_allows: false,
            key_list_policy: false,
        };
        let translator = Translator::new(
            settings,
            &[&policy, &denial].map(|it| serde_json::from_value(it.clone()).unwrap()),
            &[serde_json::from_value(role.clone()).unwrap()],
        );
        let method = json!({"Name": "nomad-workloads", "Type": "jwt", "MaxTokenTTL": "1h0m0s", "Config": {
            "JWKSURL": "https://nomad.example.com/.well-known/jwks.json",
            "BoundAudiences": ["consul.io"],
            "ClaimMappings": {"nomad_namespace": "namespace", "/nomad_service": "service"},
            "ListClaimMappings": {"groups": "groups"},
        }});
        let names = Names {
            roles: vec![role, json!({"ID": "other", "Name": "operators"})],
            policies: vec![policy, denial],
        };
        let login = translator.login(&method, binding_rules, &names)?;
        assert_eq!(login.issuer.parts().consul_login_seconds, Some(3_600));
        Ok(json!(login.issuer.parts().bindings))
    }

    #[test]
    fn binding_rules_of_nomad_become_bindings() {
        let service =
            json!({"Selector": "\"service\" in value", "BindType": "service", "BindName": "${value.service}"});
        let bindings = translate(&[&service]).unwrap();
        assert_eq!(bindings[0]["when"], json!({"nomad_service": "*"}));
        assert!(elements(&bindings[0]["rules"]).contains(&json!("register default/${nomad_service}")));

        let tasks = json!({
            "Selector": "\"service\" not in value and sre in list.groups",
            "BindType": "role",
            "BindName": "nomad-${value.namespace}-tasks",
        });
        let bindings = translate(&[&tasks]).unwrap();
        translate(&[&service, &tasks]).unwrap();
        let [binding] = elements(&bindings) else {
            panic!("{bindings}")
        };
        assert_eq!(binding["when"], json!({"nomad_namespace": "shop", "groups": "sre"}));
        assert_eq!(binding["unless"], json!({"nomad_service": "*"}));
        assert!(binding["roles"][0].as_str().unwrap().starts_with("consul-reader-"));
    }

    #[test]
    fn selector_that_a_binding_cannot_express_skips_the_method() {
        for selector in [
            "value.service == a or value.service == b",
            "value.service != a",
            "value.service matches \"a.*\"",
            "value.service == \"a*\"",
            "a in value.service",
            "not value.service == a",
            "a in list.groups and b in list.groups",
            "value.other == a",
        ] {
            let rule = json!({"Selector": selector, "BindType": "policy", "BindName": "reader"});
            assert!(translate(&[&rule]).is_err(), "{selector}");
        }
    }

    #[test]
    fn rule_that_restricts_another_skips_the_method() {
        let [allowing, denying] =
            ["reader", "denial"].map(|it| json!({"ID": it, "BindType": "policy", "BindName": it}));
        let problem = translate(&[&allowing, &denying]).unwrap_err();
        assert!(problem.contains("denial can take away"), "{problem}");
    }
}
