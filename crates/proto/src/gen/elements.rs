// This file is @generated from the descriptors.
use crate::elements::Field;
/// The requests that have repeated fields.
pub(crate) const REQUESTS: &[(fn() -> std::any::TypeId, &[Field])] = &[
    (std::any::TypeId::of::<crate::generated::cluster::v1::CreateTokenRequest>, CLUSTER_V1_CREATE_TOKEN_REQUEST),
    (std::any::TypeId::of::<crate::generated::cluster::v1::ImportTokenRequest>, CLUSTER_V1_IMPORT_TOKEN_REQUEST),
    (std::any::TypeId::of::<crate::generated::cluster::v1::ListEventsRequest>, CLUSTER_V1_LIST_EVENTS_REQUEST),
    (std::any::TypeId::of::<crate::generated::cluster::v1::SetIssuerRequest>, CLUSTER_V1_SET_ISSUER_REQUEST),
    (std::any::TypeId::of::<crate::generated::cluster::v1::SetRoleRequest>, CLUSTER_V1_SET_ROLE_REQUEST),
    (std::any::TypeId::of::<crate::generated::cluster::v1::WriteCopiesRequest>, CLUSTER_V1_WRITE_COPIES_REQUEST),
    (std::any::TypeId::of::<crate::generated::peer::v1::AppendRequest>, PEER_V1_APPEND_REQUEST),
    (std::any::TypeId::of::<crate::generated::peer::v1::AwaitRequest>, PEER_V1_AWAIT_REQUEST),
    (std::any::TypeId::of::<crate::generated::peer::v1::LinkTest>, PEER_V1_LINK_TEST),
    (std::any::TypeId::of::<crate::generated::peer::v1::ListCallersRequest>, PEER_V1_LIST_CALLERS_REQUEST),
    (std::any::TypeId::of::<crate::generated::peer::v1::ProposeRequest>, PEER_V1_PROPOSE_REQUEST),
    (std::any::TypeId::of::<crate::generated::peer::v1::RefreshKeysRequest>, PEER_V1_REFRESH_KEYS_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::PickRequest>, REGISTRY_V1_PICK_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::PreviewImportRequest>, REGISTRY_V1_PREVIEW_IMPORT_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::RegisterRequest>, REGISTRY_V1_REGISTER_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::ResolveRequest>, REGISTRY_V1_RESOLVE_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::TransactRequest>, REGISTRY_V1_TRANSACT_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::UpdateRequest>, REGISTRY_V1_UPDATE_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::WatchRequest>, REGISTRY_V1_WATCH_REQUEST),
    (std::any::TypeId::of::<crate::generated::registry::v1::WriteBatchRequest>, REGISTRY_V1_WRITE_BATCH_REQUEST),
];
const CLUSTER_V1_ACCESS_ROLE: &[Field] = &[
    Field::repeated::<String>(2, &[]),
    Field::single(3, CLUSTER_V1_KEY_RULES),
    Field::single(4, CLUSTER_V1_MIRROR_RULES),
];
const CLUSTER_V1_BINDING: &[Field] = &[
    Field::repeated::<(String, String)>(1, &[]),
    Field::repeated::<(String, String)>(2, &[]),
    Field::repeated::<String>(3, &[]),
    Field::repeated::<String>(4, &[]),
];
const CLUSTER_V1_COPY_CHANGE: &[Field] = &[
    Field::single(3, CLUSTER_V1_COPY_CHANGE_PROPERTIES),
];
const CLUSTER_V1_COPY_CHANGE_PROPERTIES: &[Field] = &[
    Field::repeated::<crate::generated::registry::v1::Endpoint>(1, &[]),
    Field::repeated::<(String, String)>(6, &[]),
    Field::repeated::<String>(7, &[]),
];
const CLUSTER_V1_CREATE_TOKEN_REQUEST: &[Field] = &[
    Field::repeated::<String>(1, &[]),
];
const CLUSTER_V1_IMPORT_TOKEN_REQUEST: &[Field] = &[
    Field::repeated::<String>(2, &[]),
];
const CLUSTER_V1_ISSUER: &[Field] = &[
    Field::repeated::<String>(7, &[]),
    Field::repeated::<crate::generated::cluster::v1::Binding>(11, CLUSTER_V1_BINDING),
];
const CLUSTER_V1_KEY_RULES: &[Field] = &[
    Field::repeated::<String>(1, &[]),
];
const CLUSTER_V1_LIST_EVENTS_REQUEST: &[Field] = &[
    Field::repeated::<String>(6, &[]),
];
const CLUSTER_V1_MIRROR_RULES: &[Field] = &[
    Field::repeated::<String>(1, &[]),
];
const CLUSTER_V1_ROLE_CONDITION: &[Field] = &[
    Field::repeated::<String>(2, &[]),
];
const CLUSTER_V1_SET_ISSUER_REQUEST: &[Field] = &[
    Field::single(2, CLUSTER_V1_ISSUER),
];
const CLUSTER_V1_SET_ROLE_REQUEST: &[Field] = &[
    Field::single(1, CLUSTER_V1_ACCESS_ROLE),
    Field::single(2, CLUSTER_V1_ROLE_CONDITION),
];
const CLUSTER_V1_WRITE_COPIES_REQUEST: &[Field] = &[
    Field::repeated::<crate::generated::cluster::v1::CopyChange>(4, CLUSTER_V1_COPY_CHANGE),
];
const PEER_V1_APPEND_REQUEST: &[Field] = &[
    Field::repeated::<crate::generated::peer::v1::Entry>(3, PEER_V1_ENTRY),
];
const PEER_V1_AWAIT_REQUEST: &[Field] = &[
    Field::single(7, PEER_V1_AWAIT_REQUEST_KEYS),
];
const PEER_V1_AWAIT_REQUEST_KEYS: &[Field] = &[
    Field::repeated::<String>(1, &[]),
    Field::repeated::<String>(2, &[]),
];
const PEER_V1_ENTRY: &[Field] = &[
    Field::single(4, PEER_V1_MEMBERSHIP),
];
const PEER_V1_LINK_TEST: &[Field] = &[
    Field::repeated::<crate::generated::peer::v1::HealthReport>(1, &[]),
];
const PEER_V1_LIST_CALLERS_REQUEST: &[Field] = &[
    Field::repeated::<String>(4, &[]),
];
const PEER_V1_MEMBERSHIP: &[Field] = &[
    Field::repeated::<crate::generated::peer::v1::membership::Voters>(1, &[]),
    Field::repeated::<crate::generated::peer::v1::membership::Member>(2, &[]),
];
const PEER_V1_PROPOSE_REQUEST: &[Field] = &[
    Field::repeated::<prost::bytes::Bytes>(1, &[]),
    Field::repeated::<crate::generated::peer::v1::TracedCommand>(3, &[]),
];
const PEER_V1_REFRESH_KEYS_REQUEST: &[Field] = &[
    Field::repeated::<String>(1, &[]),
];
const REGISTRY_V1_CHECK: &[Field] = &[
    Field::single(3, REGISTRY_V1_CHECK_HTTP_PROBE),
];
const REGISTRY_V1_CHECK_HTTP_PROBE: &[Field] = &[
    Field::repeated::<(String, String)>(3, &[]),
];
const REGISTRY_V1_PICK_REQUEST: &[Field] = &[
    Field::single(1, REGISTRY_V1_RESOLVE_REQUEST),
];
const REGISTRY_V1_PREVIEW_IMPORT_REQUEST: &[Field] = &[
    Field::single(1, REGISTRY_V1_TRANSACT_REQUEST),
    Field::repeated::<crate::generated::registry::v1::KeyGrowth>(2, &[]),
];
const REGISTRY_V1_REGISTER_REQUEST: &[Field] = &[
    Field::repeated::<crate::generated::registry::v1::Endpoint>(5, &[]),
    Field::repeated::<(String, String)>(9, &[]),
    Field::repeated::<String>(10, &[]),
    Field::repeated::<crate::generated::registry::v1::Check>(17, REGISTRY_V1_CHECK),
];
const REGISTRY_V1_RESOLVE_REQUEST: &[Field] = &[
    Field::repeated::<String>(4, &[]),
    Field::repeated::<String>(5, &[]),
];
const REGISTRY_V1_TRANSACT_REQUEST: &[Field] = &[
    Field::repeated::<crate::generated::registry::v1::transact_request::Condition>(2, &[]),
    Field::repeated::<crate::generated::registry::v1::transact_request::Operation>(3, &[]),
];
const REGISTRY_V1_UPDATE_REQUEST: &[Field] = &[
    Field::single(6, REGISTRY_V1_UPDATE_REQUEST_ENDPOINT_LIST),
    Field::single(9, REGISTRY_V1_UPDATE_REQUEST_METADATA_MAP),
    Field::single(10, REGISTRY_V1_UPDATE_REQUEST_TAG_SET),
];
const REGISTRY_V1_UPDATE_REQUEST_ENDPOINT_LIST: &[Field] = &[
    Field::repeated::<crate::generated::registry::v1::Endpoint>(1, &[]),
];
const REGISTRY_V1_UPDATE_REQUEST_METADATA_MAP: &[Field] = &[
    Field::repeated::<(String, String)>(1, &[]),
];
const REGISTRY_V1_UPDATE_REQUEST_TAG_SET: &[Field] = &[
    Field::repeated::<String>(1, &[]),
];
const REGISTRY_V1_WATCH_FILTER: &[Field] = &[
    Field::repeated::<String>(2, &[]),
    Field::repeated::<String>(3, &[]),
];
const REGISTRY_V1_WATCH_REQUEST: &[Field] = &[
    Field::single(2, REGISTRY_V1_WATCH_REQUEST_SUBSCRIBE),
];
const REGISTRY_V1_WATCH_REQUEST_SUBSCRIBE: &[Field] = &[
    Field::single(6, REGISTRY_V1_WATCH_FILTER),
];
const REGISTRY_V1_WRITE_BATCH_REQUEST: &[Field] = &[
    Field::repeated::<crate::generated::registry::v1::write_batch_request::Item>(1, REGISTRY_V1_WRITE_BATCH_REQUEST_ITEM),
];
const REGISTRY_V1_WRITE_BATCH_REQUEST_ITEM: &[Field] = &[
    Field::single(1, REGISTRY_V1_REGISTER_REQUEST),
    Field::single(2, REGISTRY_V1_UPDATE_REQUEST),
];
