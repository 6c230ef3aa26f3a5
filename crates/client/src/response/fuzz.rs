//! Fuzz tests of all response parsers: responses may be corrupted, of another version, or from another server.

use proptest::prelude::*;
use prost::Message;
use quorate_fuzz::Fuzz;
use quorate_model::{
    Address, Endpoint, Endpoints, Instance, InstanceParts, InstanceSpec, NamespaceName, ResolvedInstance, SpecParts,
};
use quorate_proto::{cluster, registry as pb};

use super::{
    AccessReport, Callers, CheckReported, ClusterResponse, Deregistered, EnforcementSet, Explained, GuardDropped,
    GuardRaised, GuardState, InstanceUpdated, Instances, ItemOutcomes, LeaderTransferred, LeaseGranted, LeaseRevoked,
    LeaseState, MemberAdded, MemberList, MemberRemoved, OverrideCleared, OverrideSet, OverrideState, Overrides,
    PastInstances, Picked, RefusedCallers, Registered, Renewed, ResponsePage, RoleDeleted, RoleSet, SelfTest,
    ServiceConfig, ServiceConfigured, ServiceMetrics, ServiceSummary, Status, Timeline, TokenCreated, TokenRevoked,
    TokenState, UpgradeFinished, UpgradeStatus, XdsClient,
};
use crate::keys::{KeyPage, KeyStore, Written};

/// Feeds mutations of `valid` messages of type `M` to the parser of `T`.
fn fuzz<T, M>(name: &'static str, valid: impl Strategy<Value = M> + 'static)
where
    M: Message + Default + 'static,
    T: TryFrom<M>,
{
    let valid = valid.prop_map(|message| message.encode_to_vec());
    Fuzz::new(name, valid).decodes(|bytes| M::decode(bytes).is_ok_and(|message| T::try_from(message).is_ok()));
}

fn header() -> impl Strategy<Value = Option<pb::ResponseHeader>> {
    (any::<u128>(), 1..=u64::MAX, any::<[u64; 3]>(), any::<Option<u64>>()).prop_map(|(cluster, id, numbers, leader)| {
        Some(pb::ResponseHeader {
            cluster_id: format!("{cluster:032x}"),
            member_id: id,
            epoch: numbers[0],
            term: numbers[1],
            revision: numbers[2],
            leader_id: leader.unwrap_or_default(),
            leader_address: leader.map_or_else(String::new, |_| "db.example:7300".to_owned()),
            staleness_ms: leader,
            guards_raised: 1,
            members_index: numbers[2],
        })
    })
}

fn instance() -> impl Strategy<Value = pb::Instance> {
    (1..=u16::MAX, any::<std::net::IpAddr>(), any::<u64>()).prop_map(|(port, ip, number)| {
        let endpoint = Endpoint {
            address: Address::from(ip),
            port: port.try_into().unwrap(),
            protocol: None,
        };
        let spec = InstanceSpec::new(SpecParts::new(Endpoints::from(endpoint))).unwrap();
        let key = quorate_model::InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "payments".parse().unwrap(),
            id: number.to_string().parse().unwrap(),
        };
        let instance = Instance::new(InstanceParts {
            key,
            spec,
            availability: quorate_model::Availability::Enabled,
            create_revision: quorate_model::Revision::new(number),
            modify_revision: quorate_model::Revision::new(number),
            generation: quorate_model::Generation::new(number),
            registered_at_ms: number,
            lease: Some(quorate_model::LeaseId::new(number)),
            lapse: None,
            drains_until: None,
            checks: Box::default(),
        });
        pb::Instance::from(&ResolvedInstance::without_overrides(instance))
    })
}

/// Generates messages with a valid header and the given fields.
macro_rules! messages {
    ($message:path { $($field:ident: $value:expr),* $(,)? }) => {{
        type Message = $message;
        let message = Message { $($field: $value,)* ..Message::default() };
        (header(), Just(message)).prop_map(|(header, mut message)| {
            message.header = header;
            message
        })
    }};
}

#[test]
fn write_responses_reject_damaged_messages() {
    fuzz::<ClusterResponse<Registered>, _>(
        "RegisterResponse",
        messages!(pb::RegisterResponse {
            change: 1,
            generation: 7
        }),
    );
    fuzz::<ClusterResponse<InstanceUpdated>, _>(
        "UpdateResponse",
        messages!(pb::UpdateResponse {
            generation: 7,
            changed: true
        }),
    );
    let changed = messages!(pb::SetAvailabilityResponse {
        generation: 7,
        changed: true,
        propagation: Some(propagation())
    });
    fuzz::<ClusterResponse<InstanceUpdated>, _>("SetAvailabilityResponse", changed);
    fuzz::<ClusterResponse<CheckReported>, _>(
        "ReportCheckResponse",
        messages!(pb::ReportCheckResponse { changed: true }),
    );
    let deregistered = messages!(pb::DeregisterResponse {
        existed: true,
        propagation: Some(propagation())
    });
    fuzz::<ClusterResponse<Deregistered>, _>("DeregisterResponse", deregistered);
    fuzz::<ClusterResponse<ItemOutcomes>, _>(
        "WriteBatchResponse",
        messages!(pb::WriteBatchResponse {
            outcomes: outcomes(),
            atomic: false
        }),
    );
}

fn propagation() -> pb::Propagation {
    let session = pb::propagation::Session {
        client_id: "shop-7".into(),
        session_id: 9,
        address: "10.0.0.7:4711".into(),
        acknowledged_revision: 41,
        connected: true,
    };
    let laggard = pb::propagation::Laggard {
        member_id: 2,
        session: Some(session),
        problem: "why".into(),
    };
    pb::Propagation {
        laggards: vec![laggard.clone()],
        skipped: vec![laggard],
        laggard_count: 1,
        acknowledged_count: 5,
    }
}

fn guard() -> pb::Guard {
    pb::Guard {
        scope: Some(pb::GuardScope {
            scope: Some(pb::guard_scope::Scope::Zone("eu-1".into())),
        }),
        cause: 1,
        revision: 9,
        suspect: 3,
        leased: 10,
        remaining_ms: 1_000,
    }
}

#[test]
fn lease_responses_reject_damaged_messages() {
    let granted = messages!(pb::GrantLeaseResponse {
        lease_id: 7,
        ttl_ms: 15_000,
        remove_after_ms: 30_000
    });
    fuzz::<ClusterResponse<LeaseGranted>, _>("GrantLeaseResponse", granted);
    fuzz::<ClusterResponse<LeaseRevoked>, _>("RevokeLeaseResponse", messages!(pb::RevokeLeaseResponse {}));
    let renewed = || pb::Renewed {
        lease_id: 7,
        state: 1,
        ttl_ms: 15_000,
        renew_after_ms: 5_000,
    };
    fuzz::<Renewed, _>("Renewed", Just(renewed()));
    let renewals = messages!(pb::RenewResponse {
        renewed: vec![renewed(); 3]
    });
    fuzz::<ClusterResponse<Vec<Renewed>>, _>("RenewResponse", renewals);
    let frames = messages!(pb::KeepAliveResponse {
        frame: 7,
        renewed: vec![renewed(); 3]
    });
    fuzz::<ClusterResponse<crate::lease_keeper::FrameResponse>, _>("KeepAliveResponse", frames);
    let lease = || pb::Lease {
        id: 7,
        incarnation: 8,
        ttl_ms: 15_000,
        window_start: 1,
        remove_after_ms: 30_000,
        instances: vec![pb::lease::Kept {
            namespace: String::new(),
            service: "web".into(),
            id: "a".into(),
        }],
        ..pb::Lease::default()
    };
    fuzz::<LeaseState, _>("Lease", Just(lease()));
    let one = messages!(pb::GetLeaseResponse { lease: Some(lease()) });
    fuzz::<ClusterResponse<LeaseState>, _>("GetLeaseResponse", one);
    let several = messages!(pb::ListLeasesResponse {
        leases: vec![lease(); 3]
    });
    fuzz::<ClusterResponse<ResponsePage<Vec<LeaseState>>>, _>("ListLeasesResponse", several);
}

#[test]
fn guard_responses_reject_damaged_messages() {
    fuzz::<GuardState, _>("Guard", Just(guard()));
    let listed = messages!(cluster::ListGuardsResponse {
        guards: vec![guard(); 3]
    });
    fuzz::<ClusterResponse<Vec<GuardState>>, _>("ListGuardsResponse", listed);
    let raised = messages!(cluster::RaiseGuardResponse { changed: true });
    fuzz::<ClusterResponse<GuardRaised>, _>("RaiseGuardResponse", raised);
    let dropped = messages!(cluster::DropGuardResponse { existed: true });
    fuzz::<ClusterResponse<GuardDropped>, _>("DropGuardResponse", dropped);
}

fn outcomes() -> Vec<pb::write_batch_response::ItemOutcome> {
    use pb::write_batch_response::{Done, Failed, ItemOutcome, item_outcome::Outcome};
    let done = Done {
        revision: 9,
        generation: 9,
        changed: true,
        register_change: 1,
        lease_id: 0,
    };
    let failed = Failed {
        reason: "NOT_FOUND".into(),
        message: "gone".into(),
    };
    let outcomes = [Outcome::Done(done), Outcome::Failed(failed)];
    outcomes.map(|outcome| ItemOutcome { outcome: Some(outcome) }).to_vec()
}

fn explained(instance: pb::Instance) -> pb::ExplainedInstance {
    pb::ExplainedInstance {
        standby: false,
        instance: Some(instance),
        included: false,
        rule: pb::ResolveRule::Lease.into(),
        explanation: "its lease 7 was not renewed in time".to_owned(),
        since_revision: 9,
    }
}

#[test]
fn read_responses_reject_damaged_messages() {
    let one = (header(), instance());
    let one = one.prop_map(|(header, instance)| pb::GetInstanceResponse {
        header,
        instance: Some(instance),
    });
    fuzz::<ClusterResponse<ResolvedInstance>, _>("GetInstanceResponse", one);
    let picked = (header(), instance()).prop_map(|(header, instance)| pb::PickResponse {
        header,
        instance: Some(instance),
        service_known: true,
    });
    fuzz::<ClusterResponse<Picked>, _>("PickResponse", picked);
    let several = || (header(), proptest::collection::vec(instance(), 0..4));
    let resolved = several().prop_map(|(header, instances)| pb::ResolveResponse {
        header,
        instances,
        guards: vec![guard(); 2],
        ..pb::ResolveResponse::default()
    });
    fuzz::<ClusterResponse<ResponsePage<Instances>>, _>("ResolveResponse", resolved);
    let listed = several().prop_map(|(header, instances)| pb::ListInstancesResponse {
        header,
        instances,
        ..pb::ListInstancesResponse::default()
    });
    fuzz::<ClusterResponse<ResponsePage<Instances>>, _>("ListInstancesResponse", listed);
    let explained = several().prop_map(|(header, instances)| pb::ExplainResolveResponse {
        header,
        service_known: true,
        instances: instances.into_iter().map(explained).collect(),
        next_page_token: String::new(),
    });
    fuzz::<ClusterResponse<ResponsePage<Explained>>, _>("ExplainResolveResponse", explained);
    let summary = || pb::ServiceSummary {
        name: "payments".into(),
        instances: 7,
        available: 6,
        min_available: 2,
    };
    let listed = messages!(pb::ListServicesResponse {
        services: vec![summary(); 3]
    });
    fuzz::<ClusterResponse<ResponsePage<Vec<ServiceSummary>>>, _>("ListServicesResponse", listed);
    fuzz::<ServiceSummary, _>("ServiceSummary", Just(summary()));
    fuzz::<super::Header, _>("ResponseHeader", header().prop_map(Option::unwrap));
}

fn member() -> cluster::Member {
    cluster::Member {
        id: 7,
        peer_address: "10.0.0.1:7400".into(),
        client_address: "db.example:7300".into(),
        ..cluster::Member::default()
    }
}

#[test]
fn cluster_responses_reject_damaged_messages() {
    let status = messages!(cluster::StatusResponse {
        role: 1,
        state_hash: "0".repeat(32),
        members: vec![member(); 3],
        silent_members: vec![cluster::SilentMember {
            member_id: 3,
            silent_ms: 12_000
        }],
        security: Some(security()),
    });
    fuzz::<ClusterResponse<Status>, _>("StatusResponse", status);
    fuzz::<super::Member, _>("Member", Just(member()));
    let listed = messages!(cluster::ListMembersResponse {
        members: vec![member(); 3]
    });
    fuzz::<ClusterResponse<MemberList>, _>("ListMembersResponse", listed);
    let version = cluster::MemberVersion {
        member_id: 7,
        peer_address: "db.example:7400".to_owned(),
        version: "0.1.0".to_owned(),
        supported_feature_level: Some(1),
        feature_level: Some(0),
        problem: String::new(),
    };
    let upgrade = messages!(cluster::GetUpgradeResponse {
        target_feature_level: 1,
        members: vec![version.clone(); 3]
    });
    fuzz::<ClusterResponse<UpgradeStatus>, _>("GetUpgradeResponse", upgrade);
    fuzz::<ClusterResponse<UpgradeFinished>, _>(
        "FinishUpgradeResponse",
        messages!(cluster::FinishUpgradeResponse {
            feature_level: 1,
            changed: true,
            backup_token_ids: vec!["00000000000a".to_owned()]
        }),
    );
    fuzz::<ClusterResponse<MemberAdded>, _>(
        "AddMemberResponse",
        messages!(cluster::AddMemberResponse { member_id: 7 }),
    );
    fuzz::<ClusterResponse<MemberRemoved>, _>(
        "RemoveMemberResponse",
        messages!(cluster::RemoveMemberResponse { existed: true }),
    );
    fuzz::<ClusterResponse<crate::MemberChanged>, _>(
        "ReplaceMemberResponse",
        messages!(cluster::ReplaceMemberResponse {}),
    );
    fuzz::<ClusterResponse<()>, _>("UpdateMemberResponse", messages!(cluster::UpdateMemberResponse {}));
    fuzz::<ClusterResponse<crate::MemberChanged>, _>(
        "PromoteMemberResponse",
        messages!(cluster::PromoteMemberResponse {}),
    );
    fuzz::<ClusterResponse<crate::MemberChanged>, _>(
        "DemoteMemberResponse",
        messages!(cluster::DemoteMemberResponse {}),
    );
    fuzz::<ClusterResponse<crate::MemberChanged>, _>("MakeSpareResponse", messages!(cluster::MakeSpareResponse {}));
    let transferred = messages!(cluster::TransferLeaderResponse { leader_id: 7 });
    fuzz::<ClusterResponse<LeaderTransferred>, _>("TransferLeaderResponse", transferred);
}

fn security() -> cluster::SecurityStatus {
    let listener = cluster::ListenerSecurity {
        mode: "optional".to_owned(),
        certificate_expires_ms: Some(1_000),
        problem: "why".to_owned(),
    };
    cluster::SecurityStatus {
        access_enforced: true,
        client: Some(listener.clone()),
        peer: Some(listener),
        plain_text_peers: vec![2, 3],
    }
}

#[test]
fn key_responses_reject_damaged_messages() {
    fn in_default<M>(message: M) -> (NamespaceName, M) {
        (NamespaceName::default(), message)
    }
    let entry = || pb::KeyEntry {
        key: "app/port".to_owned(),
        value: "8080".into(),
        revision: 7,
        author: "00000000000a".to_owned(),
        holder: Some(pb::key_entry::Holder::default()),
        ..pb::KeyEntry::default()
    };
    let page = messages!(pb::ListKeysResponse {
        entries: vec![entry(); 3],
        next_page_token: entry().key
    });
    Fuzz::new("ListKeysResponse", page.prop_map(|message| message.encode_to_vec())).decodes(|bytes| {
        let message = pb::ListKeysResponse::decode(bytes).map(in_default);
        message.is_ok_and(|message| ClusterResponse::<KeyPage>::try_from(message).is_ok())
    });
    let written = messages!(pb::WriteKeysResponse {
        token: 7,
        propagation: Some(propagation())
    });
    fuzz::<ClusterResponse<Written>, _>("WriteKeysResponse", written);
    let preview = messages!(pb::PreviewRollbackResponse {
        deleted_keys: vec!["app/port".to_owned(); 3]
    });
    fuzz::<ClusterResponse<crate::keys::RollbackPreview>, _>("PreviewRollbackResponse", preview);
    let depth = pb::get_key_store_response::Depth {
        namespace: "shop".to_owned(),
        prefix: "app/".to_owned(),
        depth: 3,
    };
    let store = messages!(pb::GetKeyStoreResponse {
        depths: vec![depth.clone(); 3]
    });
    fuzz::<ClusterResponse<KeyStore>, _>("GetKeyStoreResponse", store);
}

#[test]
fn xds_responses_reject_damaged_messages() {
    let client = cluster::XdsClientStatus {
        node_id: "edge-1".to_owned(),
        token_id: "00000000000a".to_owned(),
        services: vec!["default/web".to_owned()],
        last_rejection_ms: Some(7),
        ..cluster::XdsClientStatus::default()
    };
    let clients = messages!(cluster::ListXdsClientsResponse {
        clients: vec![client.clone(); 3]
    });
    fuzz::<ClusterResponse<ResponsePage<Vec<XdsClient>>>, _>("ListXdsClientsResponse, XdsClientStatus", clients);
}

#[test]
fn reports_on_services_reject_damaged_messages() {
    let callers = messages!(cluster::ListCallersResponse {
        callers: vec![cluster::Caller::default(); 3],
        members: vec![cluster::MemberObservation {
            member_id: 1,
            ..cluster::MemberObservation::default()
        }]
    });
    fuzz::<ClusterResponse<ResponsePage<Callers>>, _>("ListCallersResponse", callers);
    let events = messages!(cluster::ListEventsResponse {
        events: vec![cluster::ServiceEvent::default(); 3]
    });
    fuzz::<ClusterResponse<Timeline>, _>("ListEventsResponse", events);
    let past = messages!(cluster::ResolveAtResponse {
        instances: vec![cluster::TrafficTarget {
            id: "web-1".to_owned(),
            version: "1.0.0".to_owned(),
            ..cluster::TrafficTarget::default()
        }]
    });
    fuzz::<ClusterResponse<ResponsePage<PastInstances>>, _>("ResolveAtResponse, TrafficTarget", past);
    let metrics = messages!(cluster::ListServiceMetricsResponse {
        services: vec![cluster::ServiceMetrics::default(); 3]
    });
    fuzz::<ClusterResponse<ResponsePage<Vec<ServiceMetrics>>>, _>("ListServiceMetricsResponse", metrics);
}

#[test]
fn query_responses_reject_damaged_messages() {
    let list = messages!(cluster::ListQueriesResponse {
        queries: vec![cluster::PreparedQuery::default(); 3]
    });
    fuzz::<ClusterResponse<super::QueryPage>, _>("ListQueriesResponse", list);
}

#[test]
fn quota_responses_reject_damaged_messages() {
    let usage = messages!(cluster::GetUsageResponse {
        prefixes: vec![cluster::NamedUsage::default(); 3]
    });
    fuzz::<ClusterResponse<super::UsageReport>, _>("GetUsageResponse", usage);
    let set = messages!(cluster::SetQuotaResponse {
        quota: Some(cluster::Quota::default())
    });
    fuzz::<ClusterResponse<super::QuotaSet>, _>("SetQuotaResponse", set);
}

#[test]
fn access_responses_reject_damaged_messages() {
    let role = cluster::AccessRole {
        name: "payments".to_owned(),
        rules: vec!["register shop/pay*".to_owned(), "cluster-read".to_owned()],
        mirror_rules: Some(cluster::MirrorRules {
            rules: vec!["mirror east shop/*".to_owned()],
        }),
        key_rules: Some(cluster::KeyRules {
            rules: vec!["key-read shop/app/*".to_owned()],
        }),
    };
    let peer = cluster::PeerSecurity {
        member_id: 2,
        secure: true,
        problem: String::new(),
    };
    let access = messages!(cluster::CheckAccessResponse {
        token_id: "00000000000a".to_owned(),
        roles: vec![role.name.clone()],
        rules: role.rules.clone(),
        key_rules: vec!["key-write shop/app/port".to_owned()],
        mirror_rules: vec!["mirror east shop/*".to_owned()],
        members: vec![peer.clone(); 3]
    });
    fuzz::<ClusterResponse<AccessReport>, _>("CheckAccessResponse, PeerSecurity", access);
    let caller = cluster::RefusedCaller {
        address: "10.0.0.1".to_owned(),
        token_id: "00000000000a".to_owned(),
        permission: "read shop/web".to_owned(),
        ..cluster::RefusedCaller::default()
    };
    let callers = messages!(cluster::ListRefusedCallersResponse {
        callers: vec![caller.clone(); 3]
    });
    fuzz::<ClusterResponse<RefusedCallers>, _>("ListRefusedCallersResponse, RefusedCaller", callers);
    let enforced = messages!(cluster::SetEnforcementResponse { changed: true });
    fuzz::<ClusterResponse<EnforcementSet>, _>("SetEnforcementResponse", enforced);
    fuzz::<ClusterResponse<RoleSet>, _>("SetRoleResponse", messages!(cluster::SetRoleResponse { changed: true }));
    let roles = messages!(cluster::ListRolesResponse {
        roles: vec![role.clone(); 3]
    });
    fuzz::<ClusterResponse<Vec<crate::model::Role>>, _>("ListRolesResponse", roles);
    let deleted = messages!(cluster::DeleteRoleResponse { existed: true });
    fuzz::<ClusterResponse<RoleDeleted>, _>("DeleteRoleResponse", deleted);
    let token = cluster::Token {
        id: "00000000000a".to_owned(),
        roles: vec![role.name],
        expires_at_ms: Some(7),
        ..cluster::Token::default()
    };
    let created = messages!(cluster::CreateTokenResponse {
        token: Some(token.clone()),
        secret: format!("qrt_00000000000a_{}", "5a".repeat(32))
    });
    fuzz::<ClusterResponse<TokenCreated>, _>("CreateTokenResponse", created);
    let imported = messages!(cluster::ImportTokenResponse {
        token: Some(token.clone())
    });
    fuzz::<ClusterResponse<crate::TokenStored>, _>("ImportTokenResponse", imported);
    let tokens = messages!(cluster::ListTokensResponse {
        tokens: vec![token.clone(); 3]
    });
    fuzz::<ClusterResponse<ResponsePage<Vec<TokenState>>>, _>("ListTokensResponse, Token", tokens);
    let revoked = messages!(cluster::RevokeTokenResponse { existed: true });
    fuzz::<ClusterResponse<TokenRevoked>, _>("RevokeTokenResponse", revoked);
    let ended = messages!(cluster::EndSessionsResponse { ended: 3 });
    fuzz::<ClusterResponse<crate::SessionsEnded>, _>("EndSessionsResponse", ended);
}

#[test]
fn operator_responses_reject_damaged_messages() {
    use cluster::override_target::{Disable, Target};
    let target = cluster::OverrideTarget {
        service: "payments".into(),
        target: Some(Target::Disable(Disable { id: "a".into() })),
        ..cluster::OverrideTarget::default()
    };
    let set = cluster::Override {
        target: Some(target),
        reason: "fire in the data centre".into(),
        ..cluster::Override::default()
    };
    fuzz::<OverrideState, _>("Override", Just(set.clone()));
    let listed = messages!(cluster::ListOverridesResponse {
        overrides: vec![set.clone(); 3]
    });
    fuzz::<ClusterResponse<ResponsePage<Overrides>>, _>("ListOverridesResponse", listed);
    fuzz::<ClusterResponse<OverrideSet>, _>(
        "SetOverrideResponse",
        messages!(cluster::SetOverrideResponse { changed: true }),
    );
    let cleared = messages!(cluster::ClearOverrideResponse { existed: true });
    fuzz::<ClusterResponse<OverrideCleared>, _>("ClearOverrideResponse", cleared);
    let settings = || Some(cluster::ServiceSettings::from(quorate_model::ServiceSettings::default()));
    let shown = messages!(cluster::GetServiceSettingsResponse { settings: settings() });
    fuzz::<ClusterResponse<ServiceConfig>, _>("GetServiceSettingsResponse", shown);
    let set = messages!(cluster::SetServiceSettingsResponse { settings: settings() });
    fuzz::<ClusterResponse<ServiceConfigured>, _>("SetServiceSettingsResponse", set);
}

#[test]
fn watch_events_reject_damaged_messages() {
    use crate::watcher::{InstanceLoad, WatchChange};

    let opened = header().prop_map(|header| pb::watch_response::Opened { header });
    fuzz::<ClusterResponse<()>, _>("Opened", opened);
    let put = instance().prop_map(pb::event::Change::Put);
    let deleted = Just(pb::event::Change::Deleted(pb::event::Deleted {
        namespace: String::new(),
        service: "payments".to_owned(),
        id: "a".to_owned(),
    }));
    let events = prop_oneof![put, deleted].prop_map(|change| pb::Event { change: Some(change) });
    fuzz::<WatchChange, _>("Event", events);
    let loads = any::<Option<u16>>().prop_map(|load| pb::loads::Load {
        namespace: "default".to_owned(),
        service: "payments".to_owned(),
        id: "a".to_owned(),
        load: load.map(u32::from),
    });
    fuzz::<InstanceLoad, _>("Load", loads);
}

#[test]
fn self_test_survives_damaged_responses() {
    let link = cluster::TestedLink {
        member_id: 7,
        problem: Some("connections fail".to_owned()),
    };
    let tested = messages!(cluster::SelfTestResponse {
        links: vec![link.clone(); 3]
    });
    fuzz::<ClusterResponse<SelfTest>, _>("SelfTestResponse", tested);
}
