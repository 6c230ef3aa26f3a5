//! The validation of issuers, and the result of their bindings.

use super::*;
use crate::BindingParts;

impl Claims for &[(&str, &str)] {
    fn values(&self, claim: &str) -> Vec<String> {
        let found = self.iter().filter(|(name, _)| *name == claim);
        found.map(|(_, value)| (*value).to_owned()).collect()
    }

    fn single(&self, claim: &str) -> Option<String> {
        self.values(claim).pop()
    }
}

fn binding(roles: &[&str], texts: &[&str]) -> BindingParts {
    BindingParts {
        roles: roles.iter().map(ToString::to_string).collect(),
        rules: texts.iter().map(ToString::to_string).collect(),
        ..BindingParts::default()
    }
}

fn parts(binding: BindingParts) -> IssuerParts {
    IssuerParts {
        url: "https://login.example.com".to_owned(),
        audience: "quorate".to_owned(),
        bindings: vec![binding.try_into().unwrap()],
        ..IssuerParts::default()
    }
}

/// The roles and the rules that a binding gives.
fn bound(binding: &BindingParts, claims: &[(&str, &str)]) -> Result<String, JwtProblem> {
    let issuer = Issuer::try_from(parts(binding.clone())).unwrap();
    let name = ("a".parse().unwrap(), "b".parse().unwrap(), TokenId::from_random(1));
    let identity = issuer.bind(name, &claims)?;
    let own = identity.own_role().into_iter().flat_map(crate::Role::rules);
    let roles = identity.roles().iter().map(ToString::to_string);
    let all: Vec<String> = roles.chain(own.map(ToString::to_string)).collect();
    Ok(all.join(", "))
}

#[test]
fn value_of_a_claim_is_a_name_and_never_a_pattern() {
    let own = binding(&[], &["register shop/${name}", "key-write shop/${name}/*"]);
    assert_eq!(
        bound(&own, &[("name", "pay")]).unwrap(),
        "register shop/pay, key-write shop/pay/*"
    );
    for value in ["*", "pay*", "", "a/b", "a b", "a\n"] {
        assert_eq!(bound(&own, &[("name", value)]), Err(JwtProblem::NoBinding), "{value:?}");
    }
    assert_eq!(bound(&own, &[]), Err(JwtProblem::NoBinding));
}

#[test]
fn unverified_email_excludes_and_never_admits() {
    let unverified = [("email", "a"), ("email_verified", "false")];
    let [mut admitting, mut excluding] = [binding(&["a"], &[]), binding(&["a"], &[])];
    admitting.when.insert("email".to_owned(), "a".to_owned());
    excluding.unless.clone_from(&admitting.when);
    assert!(bound(&admitting, &unverified[..1]).is_ok());
    for each in [admitting, excluding, binding(&["${email}"], &[])] {
        assert_eq!(bound(&each, &unverified), Err(JwtProblem::NoBinding), "{each:?}");
    }
}

#[test]
fn claim_selects_any_role_but_admin() {
    let of_team = binding(&["${team}"], &[]);
    assert_eq!(bound(&of_team, &[("team", "shop")]).unwrap(), "shop");
    assert_eq!(bound(&of_team, &[("team", "admin")]), Err(JwtProblem::NoBinding));
    assert_eq!(bound(&binding(&["admin"], &[]), &[]).unwrap(), "admin");
}

#[test]
fn binding_needs_all_of_when_and_none_of_unless() {
    let pairs = |list: &[(&str, &str)]| list.iter().map(|(a, b)| (a.to_string(), b.to_string())).collect();
    let sre = BindingParts {
        when: pairs(&[("groups", "sre"), ("repository", "shop/*")]),
        unless: pairs(&[("guest", "*")]),
        ..binding(&["sre"], &[])
    };
    let member = [("groups", "all"), ("groups", "sre"), ("repository", "shop/a")];
    assert!(bound(&sre, &member).is_ok());
    assert!(bound(&sre, &member[..2]).is_err());
    assert!(bound(&sre, &[("groups", "sre-2"), member[2]]).is_err());
    assert!(bound(&sre, &[member[1], member[2], ("guest", "")]).is_err());
}

#[test]
fn incomplete_or_unsafe_definitions_are_rejected() {
    for (roles, texts) in [
        (&[][..], &[][..]),
        (&["a b"], &[]),
        (&[], &["register ${a"]),
        (&[], &["register a/${}"]),
        (&[], &["${action} a/b"]),
    ] {
        assert!(Binding::try_from(binding(roles, texts)).is_err(), "{roles:?} {texts:?}");
    }
    let edits: [fn(&mut IssuerParts); 5] = [
        |it| it.audience.clear(),
        |it| it.bindings.clear(),
        |it| it.url = "http://login.example.com".to_owned(),
        |it| it.keys_url = "http://login.example.com/keys".to_owned(),
        |it| (it.kubernetes, it.keys) = (true, vec![String::new()]),
    ];
    for edit in edits {
        let mut changed = parts(binding(&["a"], &[]));
        edit(&mut changed);
        assert!(Issuer::try_from(changed.clone()).is_err(), "{changed:?}");
    }
}
