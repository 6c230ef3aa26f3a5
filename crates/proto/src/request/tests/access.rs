//! Tests of requests about access control.

use std::collections::BTreeSet;

use proptest::{
    collection::{btree_set, vec},
    option,
};
use quorate_model::{Role, RoleCondition, RoleName, TokenId};

use super::*;
use crate::cluster;

pub(super) fn role_name() -> impl Strategy<Value = RoleName> {
    "[a-z0-9-]{1,20}".prop_map(|name| name.parse().unwrap())
}

fn role() -> impl Strategy<Value = Role> {
    let rule = "((read|register|operate|key-write|mirror east) [a-z]{1,5}\\*?/([a-z]{1,5}\\*?|\\*)|cluster-read|access-manage)";
    let rule = rule.prop_map(|text| text.parse().unwrap());
    (role_name(), vec(rule, 0..8)).prop_map(|(name, rules)| Role::new(name, rules).unwrap())
}

pub(super) fn set_role() -> impl Strategy<Value = SetRole> {
    let condition = option::of(role()).prop_map(|seen| RoleCondition::of(seen.as_ref()));
    (role(), option::of(condition), proptest::bool::ANY).prop_map(|(role, condition, force)| SetRole {
        role,
        condition,
        force,
    })
}

pub(super) fn token_id() -> impl Strategy<Value = TokenId> {
    any::<u64>().prop_map(TokenId::from_random)
}

pub(super) fn create_token() -> impl Strategy<Value = CreateToken> {
    let parts = (btree_set(role_name(), 1..4), "[^\\p{Cc}]{0,20}", any::<u64>());
    parts.prop_map(|(roles, description, ms)| {
        CreateToken::new(roles, description.parse().unwrap(), NonZeroU64::new(ms)).unwrap()
    })
}

pub(super) fn list_tokens() -> impl Strategy<Value = ListTokens> {
    (any::<usize>(), option::of(token_id())).prop_map(|(size, after)| ListTokens {
        page: PageRequest::new(size, after),
    })
}

pub(super) fn set_enforcement() -> impl Strategy<Value = SetEnforcement> {
    let enforce = |peer_network_is_private| SetEnforcement::Enforce {
        peer_network_is_private,
    };
    prop_oneof![Just(SetEnforcement::Open), any::<bool>().prop_map(enforce)]
}

proptest! {
    #[test]
    fn requests_about_roles_survive_the_conversion(set in set_role(), enforcement in set_enforcement()) {
        let delete = DeleteRole { name: set.role.name().clone() };
        prop_assert_eq!(round_trip::<_, cluster::DeleteRoleRequest>(delete.clone()), delete);
        prop_assert_eq!(round_trip::<_, cluster::SetRoleRequest>(set.clone()), set);
        prop_assert_eq!(round_trip::<_, cluster::SetEnforcementRequest>(enforcement), enforcement);
    }

    #[test]
    fn requests_about_tokens_survive_the_conversion(create in create_token(), list in list_tokens(), id in token_id()) {
        prop_assert_eq!(round_trip::<_, cluster::CreateTokenRequest>(create.clone()), create);
        prop_assert_eq!(round_trip::<_, cluster::ListTokensRequest>(list.clone()), list);
        let revoke = RevokeToken { id, force: true };
        prop_assert_eq!(round_trip::<_, cluster::RevokeTokenRequest>(revoke), revoke);
    }
}

#[test]
fn contradictory_oversized_or_malformed_condition_of_a_role_is_invalid() {
    for (absent, rule, count) in [
        (true, "cluster-read", 1),
        (false, "cluster-read", 151),
        (false, "write", 1),
    ] {
        let rules = vec![rule.to_owned(); count];
        let message = cluster::SetRoleRequest {
            role: Some((&Role::admin()).into()),
            condition: Some(cluster::RoleCondition { absent, rules }),
            force: false,
        };
        assert_eq!(SetRole::try_from(message).unwrap_err().field(), "condition.rules");
    }
}

#[test]
fn errors_name_the_invalid_field_of_a_role() {
    let refused = |name: &str, rules: &[&str]| {
        let role = cluster::AccessRole {
            name: name.into(),
            rules: rules.iter().map(ToString::to_string).collect(),
            key_rules: None,
            mirror_rules: None,
        };
        let message = cluster::SetRoleRequest {
            role: Some(role),
            condition: None,
            force: false,
        };
        SetRole::try_from(message).unwrap_err().field().to_owned()
    };
    assert_eq!(refused("a b", &[]), "role.name");
    assert_eq!(refused("a", &["cluster-read", "write x/*"]), "role.rules[1]");
    let many: Vec<String> = (0..51).map(|index| format!("read default/a{index}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(refused("a", &many), "role.rules");
    let nothing = cluster::SetRoleRequest::default();
    assert_eq!(SetRole::try_from(nothing).unwrap_err().field(), "role");
}

#[test]
fn errors_name_the_invalid_field_of_a_token() {
    let refused = |roles: Vec<String>| {
        let message = cluster::CreateTokenRequest {
            roles,
            ..cluster::CreateTokenRequest::default()
        };
        CreateToken::try_from(message).unwrap_err().field().to_owned()
    };
    assert_eq!(refused(vec![]), "roles");
    assert_eq!(refused((0..17).map(|index| format!("r{index}")).collect()), "roles");
    assert_eq!(refused(vec!["a".into(), "a b".into()]), "roles[1]");
    assert!(CreateToken::new(BTreeSet::new(), "".parse().unwrap(), None).is_err());
    let open = cluster::SetEnforcementRequest {
        enforced: false,
        peer_network_is_private: true,
    };
    assert_eq!(
        SetEnforcement::try_from(open).unwrap_err().field(),
        "peer_network_is_private"
    );
}
