//! Golden files of the commands for access control.

use std::time::Duration;

use quorate_model::TokenText;

use super::{super::tests::*, *};

fn token(id: u64, expires_at_ms: Option<u64>, expired: bool) -> TokenState {
    TokenState {
        id: TokenId::from_random(id),
        roles: vec!["payments".parse().unwrap()],
        description: "the pods".parse().unwrap(),
        created_at_ms: 1_760_000_000_000,
        expires_at_ms,
        expired,
        last_used_at_ms: None,
        observed_since_ms: None,
    }
}

#[test]
fn access_check_prints_the_token_and_unprotected_members() {
    let peer = |id: u64, secure, problem: Option<&str>| PeerSecurity {
        id: id.try_into().unwrap(),
        secure,
        problem: problem.map(str::to_owned),
    };
    let status = AccessStatus {
        enforced: false,
        token: Some(TokenId::from_random(10)),
        roles: vec!["payments".parse().unwrap()],
        rules: vec!["register shop/pay*".parse().unwrap(), "cluster-read".parse().unwrap()],
        token_problem: None,
        members: vec![
            peer(1, true, None),
            peer(2, false, None),
            peer(3, false, Some("no response")),
        ],
    };
    let caller = RefusedCaller {
        address: "10.0.1.7".parse().unwrap(),
        token: None,
        token_problem: None,
        permission: "read shop/payments".to_owned(),
        requests: 1_200,
        last: Duration::from_secs(30),
    };
    let refused = RefusedCallers {
        callers: vec![caller],
        incomplete: true,
    };
    let first = response(status);
    let key_rules = ["key-read shop/payments/*".parse().unwrap()];
    let mirror_rules = ["mirror east shop/*".parse().unwrap()];
    check(
        "access-check",
        &AccessView::new(&first, &key_rules, &mirror_rules, None),
    );
    let with_callers = AccessView::new(&first, &[], &[], Some(&refused));
    check("access-check-callers", &with_callers);
    check_width(&with_callers);
}

#[test]
fn access_check_describes_each_kind_of_caller() {
    let text = |token: Option<u64>, problem: Option<&str>, rules: &[&str]| {
        let status = AccessStatus {
            enforced: true,
            token: token.map(TokenId::from_random),
            roles: Vec::new(),
            rules: rules.iter().map(|rule| rule.parse().unwrap()).collect(),
            token_problem: problem.map(str::to_owned),
            members: Vec::new(),
        };
        AccessView::new(&response(status), &[], &[], None).text(Detail::Brief)
    };
    assert!(text(None, None, &[]).contains("has no token"));
    assert!(text(None, None, &["cluster-read"]).contains("administrator token"));
    assert!(text(None, Some("it has expired"), &[]).contains("not accepted: it has expired"));
}

#[test]
fn enforcement_and_role_commands_print_their_result() {
    let enforce = SetEnforcement::Enforce {
        peer_network_is_private: false,
    };
    let changed = response(EnforcementSet { changed: true });
    check("access-enforce", &EnforcementView::new(&changed, enforce));
    let unchanged = response(EnforcementSet { changed: false });
    check("access-open", &EnforcementView::new(&unchanged, SetEnforcement::Open));
    let removed = vec!["key-write default/shop/*".to_owned()];
    check("role-set", &RoleSetView::new(&response(()).header, true, removed));
    check(
        "role-delete",
        &RoleDeletedView::from(&response(RoleDeleted { existed: true })),
    );
    let empty = Role::new("nothing".parse().unwrap(), Vec::new()).unwrap();
    let roles = RolesView::from(&response(vec![Role::admin(), empty]));
    check("role-list", &roles);
    check_width(&roles);
}

#[test]
fn token_commands_print_their_result() {
    let mut tokens = vec![
        token(10, None, false),
        token(11, Some(1_800_000_000_000), false),
        token(12, Some(1_770_000_000_000), true),
        token(13, None, false),
    ];
    for (index, token) in tokens.iter_mut().enumerate() {
        token.last_used_at_ms = (index % 2 == 0).then_some(1_765_000_000_000);
        token.observed_since_ms = (index < 2).then_some(1_761_000_000_000);
    }
    let tokens = TokensView::new(&response(tokens), Duration::from_secs(1_765_003_600));
    check("token-list", &tokens);
    check_width(&tokens);
    let created = response(TokenCreated {
        token: token(10, None, false),
        text: TokenText::new(TokenId::from_random(10), [7; 32]),
    });
    check("token-create", &TokenCreatedView::new(&created, true));
    let without = serde_json::to_string(&TokenCreatedView::new(&created, false)).unwrap();
    assert!(!without.contains("qrt_"), "{without}");
    check(
        "token-revoke",
        &TokenRevokedView::from(&response(TokenRevoked {
            existed: true,
            sessions: 0,
        })),
    );
}
