//! The expected results of the methods for operators.

use quorate_proto::cluster as cl;
use quorate_tests::MemberAddresses;

use super::{
    Effect, Objects, Row, SERVICE,
    objects::{guard_scope, override_target, override_weight},
    reads, responds, row, shows,
};

#[expect(clippy::too_many_lines, reason = "a table")]
pub(super) fn operator_rows() -> Vec<Row> {
    let (read, operate): (&[_], &[_]) = (&["read default/payments"], &["operate default/payments"]);
    vec![
        row(
            "cluster.v1.Operator/SetOverride",
            operate,
            ".......x",
            Effect::Writes,
            override_weight("two", 8),
        ),
        row(
            "cluster.v1.Operator/ClearOverride",
            operate,
            ".......x",
            Effect::Writes,
            cl::ClearOverrideRequest {
                target: Some(override_target("one")),
                propagate: None,
                force: false,
            },
        ),
        row(
            "cluster.v1.Operator/SetHostAvailability",
            &["read default/payments", "operate default/payments"],
            ".......x",
            Effect::Writes,
            cl::SetHostAvailabilityRequest {
                address: super::ADDRESS.to_owned(),
                availability: quorate_proto::registry::Availability::Draining.into(),
                ..cl::SetHostAvailabilityRequest::default()
            },
        ),
        row(
            "cluster.v1.Operator/AwaitPropagation",
            operate,
            ".......x",
            responds(),
            cl::AwaitPropagationRequest {
                service: SERVICE.to_owned(),
                ..cl::AwaitPropagationRequest::default()
            },
        ),
        row(
            "cluster.v1.Operator/ListOverrides",
            read,
            "......xx",
            shows("too slow"),
            cl::ListOverridesRequest::default(),
        ),
        row(
            "cluster.v1.Operator/SetServiceSettings",
            operate,
            ".......x",
            Effect::Writes,
            cl::SetServiceSettingsRequest {
                service: SERVICE.to_owned(),
                protect_minimum: Some(5),
                ..cl::SetServiceSettingsRequest::default()
            },
        ),
        row(
            "cluster.v1.Operator/GetServiceSettings",
            read,
            "......xx",
            reads(|message| message["customized"] == true),
            cl::GetServiceSettingsRequest {
                service: SERVICE.to_owned(),
                ..cl::GetServiceSettingsRequest::default()
            },
        ),
        row(
            "cluster.v1.Operator/ListGuards",
            read,
            "......xx",
            shows(SERVICE),
            cl::ListGuardsRequest::default(),
        ),
        row(
            "cluster.v1.Operator/RaiseGuard",
            operate,
            ".......x",
            Effect::Writes,
            cl::RaiseGuardRequest {
                scope: Some(guard_scope(SERVICE)),
                lasts_ms: 3_600_000,
            },
        ),
        row(
            "cluster.v1.Operator/DropGuard",
            operate,
            ".......x",
            Effect::Writes,
            cl::DropGuardRequest {
                scope: Some(guard_scope(SERVICE)),
            },
        ),
    ]
}

/// The earlier rows have looked up the service, and changed its instances.
pub(super) fn governance_rows() -> Vec<Row> {
    let (read, operate): (&[_], &[_]) = (&["read default/payments"], &["operate default/payments"]);
    let callers = |service: &str| {
        let request = cl::ListCallersRequest {
            service: service.to_owned(),
            ..cl::ListCallersRequest::default()
        };
        let has_service = reads(|message| message["callers"].to_string().contains(SERVICE));
        row(
            "cluster.v1.Governance/ListCallers",
            operate,
            ".......x",
            has_service,
            request,
        )
    };
    let metrics = |service: &str| {
        let request = cl::ListServiceMetricsRequest {
            service: service.to_owned(),
            ..cl::ListServiceMetricsRequest::default()
        };
        row(
            "cluster.v1.Governance/ListServiceMetrics",
            read,
            "......xx",
            shows(SERVICE),
            request,
        )
    };
    vec![callers(SERVICE), callers(""), metrics(SERVICE), metrics("")]
}

pub(super) fn timeline_rows() -> Vec<Row> {
    const LIST: &str = "cluster.v1.Governance/ListEvents";
    let read: &[_] = &["read default/payments"];
    let events = |service: &str, kind: Option<&str>| cl::ListEventsRequest {
        service: service.to_owned(),
        kinds: kind.into_iter().map(str::to_owned).collect(),
        ..cl::ListEventsRequest::default()
    };
    let has = |list: &'static str| reads(move |message| message[list][0].is_object());
    let has_author = shows(r#""author":{"#);
    let at = cl::ResolveAtRequest {
        service: SERVICE.to_owned(),
        time: "0s".to_owned(),
        ..cl::ResolveAtRequest::default()
    };
    let chart = cl::GetServiceChartRequest {
        service: SERVICE.to_owned(),
        ..cl::GetServiceChartRequest::default()
    };
    vec![
        row(LIST, read, "......xx", has("events"), events(SERVICE, None)),
        row(
            LIST,
            &["operate default/payments"],
            ".......x",
            has_author,
            events(SERVICE, None),
        ),
        row(LIST, read, "......xx", shows(SERVICE), events("", None)),
        row(
            LIST,
            &["key-read default/payments/*"],
            "......xx",
            shows(SERVICE),
            events("", Some("key")),
        ),
        row(
            LIST,
            &["cluster-read"],
            ".......x",
            has("events"),
            events("", Some("leader")),
        ),
        row(
            LIST,
            &["access-manage"],
            ".......x",
            has("events"),
            events("", Some("access")),
        ),
        row("cluster.v1.Governance/ResolveAt", read, "......xx", responds(), at),
        row(
            "cluster.v1.Governance/GetServiceChart",
            read,
            "......xx",
            has("points"),
            chart,
        ),
    ]
}

pub(super) fn cluster_rows(objects: &Objects, unused: MemberAddresses) -> Vec<Row> {
    let (read, manage): (&[_], &[_]) = (&["cluster-read"], &["cluster-manage"]);
    let member_id = objects.next_member;
    vec![
        // Clients need the members and their readiness before they have a token.
        row(
            "cluster.v1.Cluster/Status",
            &["read default/payments"],
            "xxxxxxxx",
            reads(|message| message["ready"] == true && message["members"][0].is_object()),
            cl::StatusRequest {},
        ),
        row(
            "cluster.v1.Cluster/Status",
            read,
            ".......x",
            reads(|message| message["instances"].as_u64() > Some(0)),
            cl::StatusRequest {},
        ),
        row(
            "cluster.v1.Cluster/ListMembers",
            &["read default/payments"],
            "xxxxxxxx",
            shows("127."),
            cl::ListMembersRequest {},
        ),
        row(
            "cluster.v1.Cluster/SelfTest",
            read,
            ".......x",
            responds(),
            cl::SelfTestRequest {},
        ),
        row(
            "cluster.v1.Cluster/GetUpgrade",
            read,
            ".......x",
            responds(),
            cl::GetUpgradeRequest {},
        ),
        row(
            "cluster.v1.Xds/ListXdsClients",
            read,
            ".......x",
            responds(),
            cl::ListXdsClientsRequest::default(),
        ),
        row(
            "cluster.v1.Cluster/FinishUpgrade",
            manage,
            ".......x",
            responds(),
            cl::FinishUpgradeRequest {},
        ),
        row(
            "cluster.v1.Cluster/SaveSnapshot",
            &["cluster-read", "read */*", "key-read */*"],
            ".......x",
            responds(),
            cl::SaveSnapshotRequest {},
        ),
        row(
            "cluster.v1.Cluster/RecordBackup",
            &["cluster-read", "read */*"],
            ".......x",
            responds(),
            cl::RecordBackupRequest {},
        ),
        row(
            "cluster.v1.Cluster/AddMember",
            manage,
            ".......x",
            Effect::ChangesMembers,
            cl::AddMemberRequest {
                peer_address: unused.peer.to_string(),
                client_address: unused.client.to_string(),
                calling: cl::Calling::Learner.into(),
            },
        ),
        row(
            "cluster.v1.Cluster/UpdateMember",
            manage,
            ".......x",
            Effect::ChangesMembers,
            cl::UpdateMemberRequest {
                member_id,
                peer_address: String::new(),
                client_address: "127.0.0.1:9".to_owned(),
            },
        ),
        row(
            "cluster.v1.Cluster/MakeSpare",
            manage,
            ".......x",
            Effect::ChangesMembers,
            cl::MakeSpareRequest { member_id },
        ),
        row(
            "cluster.v1.Cluster/RemoveMember",
            manage,
            ".......x",
            Effect::ChangesMembers,
            cl::RemoveMemberRequest { member_id },
        ),
        row(
            "cluster.v1.Cluster/DemoteMember",
            manage,
            ".......x",
            Effect::ChangesMembers,
            cl::DemoteMemberRequest { member_id: 3 },
        ),
        row(
            "cluster.v1.Cluster/PromoteMember",
            manage,
            ".......x",
            Effect::ChangesMembers,
            cl::PromoteMemberRequest { member_id: 3 },
        ),
        row(
            "cluster.v1.Cluster/TransferLeader",
            manage,
            ".......x",
            responds(),
            cl::TransferLeaderRequest { member_id: 2 },
        ),
        row(
            "cluster.v1.Cluster/ReplaceMember",
            manage,
            ".......x",
            Effect::ChangesMembers,
            cl::ReplaceMemberRequest { old_id: 3, new_id: 2 },
        ),
    ]
}

#[expect(clippy::too_many_lines, reason = "a table")]
pub(super) fn access_rows(objects: &Objects) -> Vec<Row> {
    let manage: &[_] = &["access-manage"];
    let role = cl::AccessRole {
        name: "new".to_owned(),
        rules: Vec::new(),
        key_rules: None,
        mirror_rules: None,
    };
    vec![
        row(
            "cluster.v1.Access/CheckAccess",
            &["read default/payments"],
            "xxxxxxxx",
            responds(),
            cl::CheckAccessRequest {},
        ),
        row(
            "cluster.v1.Access/ListRefusedCallers",
            manage,
            ".......x",
            shows(SERVICE),
            cl::ListRefusedCallersRequest {},
        ),
        row(
            "cluster.v1.Access/SetRole",
            manage,
            ".......x",
            Effect::Writes,
            cl::SetRoleRequest {
                role: Some(role),
                condition: None,
                force: false,
            },
        ),
        row(
            "cluster.v1.Access/ListRoles",
            manage,
            ".......x",
            shows("unused"),
            cl::ListRolesRequest {},
        ),
        row(
            "cluster.v1.Access/DeleteRole",
            manage,
            ".......x",
            Effect::Writes,
            cl::DeleteRoleRequest {
                name: "doomed".to_owned(),
            },
        ),
        row(
            "cluster.v1.Access/CreateToken",
            manage,
            ".......x",
            Effect::Writes,
            cl::CreateTokenRequest {
                roles: vec!["unused".to_owned()],
                ..cl::CreateTokenRequest::default()
            },
        ),
        row(
            "cluster.v1.Access/ListTokens",
            manage,
            ".......x",
            shows("with unused"),
            cl::ListTokensRequest {
                page_size: 0,
                page_token: String::new(),
            },
        ),
        row(
            "cluster.v1.Access/RevokeToken",
            manage,
            ".......x",
            Effect::Writes,
            cl::RevokeTokenRequest {
                id: objects.doomed_token.clone(),
                force: false,
            },
        ),
        row(
            "cluster.v1.Access/ImportToken",
            manage,
            ".......x",
            Effect::Writes,
            cl::ImportTokenRequest {
                secret: "6f1c2a9e-41d7-4b0a-9c53-0e8d7b2f6a14".to_owned(),
                roles: vec!["unused".to_owned()],
                ..cl::ImportTokenRequest::default()
            },
        ),
        end_sessions_row(objects),
        // The last one, because it opens access.
        row(
            "cluster.v1.Access/SetEnforcement",
            manage,
            ".......x",
            Effect::Writes,
            cl::SetEnforcementRequest {
                enforced: false,
                peer_network_is_private: false,
            },
        ),
    ]
}

fn end_sessions_row(objects: &Objects) -> Row {
    let request = cl::EndSessionsRequest {
        id: objects.doomed_token.clone(),
        all_leases: false,
    };
    row(
        "cluster.v1.Access/EndSessions",
        &["access-manage"],
        ".......x",
        Effect::Writes,
        request,
    )
}
