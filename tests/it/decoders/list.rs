//! The decoders, and the tests that cover them.

use super::{Fuzzed, Inner, fuzzed, inner};

const STORED: &str = "crates/storage/tests/it/fuzz.rs";
const SEGMENTS: &str = "crates/storage/src/engine/segments/fuzz.rs";
const STATES: &str = "crates/state/tests/it/fuzz.rs";
const REQUESTS: &str = "crates/proto/src/request/tests/fuzz.rs";
const RESPONSES: &str = "crates/client/src/response/fuzz.rs";
const CODEC: &str = "crates/consensus/src/codec/fuzz.rs";
const PEERS: &str = "crates/consensus/src/network/wire/fuzz.rs";
const MEMBERS: &str = "crates/consensus/src/network/members/fuzz.rs";
const JSON: &str = "crates/frontend/src/http/json/tests.rs";
const DNS: &str = "crates/frontend/src/dns/message.rs";
const CONFIGURATION: &str = "crates/server/src/config/tests/fuzz.rs";

/// Decoders of stored data, of messages between members, of requests, of responses, and of configuration.
pub(super) const FUZZED: &[Fuzzed] = &[
    fuzzed("crates/storage/src/record.rs", STORED, &["Record::check"]),
    fuzzed(
        "crates/storage/src/position.rs",
        STORED,
        &["LogPosition::open", "open_vote"],
    ),
    fuzzed("crates/storage/src/watermark.rs", STORED, &["LogEnd::open"]),
    fuzzed(
        "crates/storage/src/engine/segments/frame.rs",
        SEGMENTS,
        &["Frame::parse"],
    ),
    fuzzed("crates/storage/src/data_dir/format.rs", STORED, &["Format::open"]),
    fuzzed("crates/storage/src/data_dir.rs", STORED, &["DataDir::join_nonce"]),
    fuzzed(
        "crates/storage/src/snapshot/frame.rs",
        STORED,
        &["SavedSnapshot::next_chunk"],
    ),
    fuzzed(
        "crates/consensus/src/backup/saved.rs",
        "crates/consensus/src/backup/fuzz.rs",
        &["SavedState::read"],
    ),
    fuzzed("crates/state/src/command.rs", STATES, &["Command::decode"]),
    fuzzed("crates/state/src/outcome.rs", STATES, &["Outcome::decode"]),
    fuzzed("crates/state/src/snapshot/decoder.rs", STATES, &["Decoder::push"]),
    fuzzed(
        "crates/consensus/src/codec.rs",
        CODEC,
        &["decode_entry", "decode_log_id", "decode_vote"],
    ),
    fuzzed(
        "crates/consensus/src/codec/membership.rs",
        CODEC,
        &["decode_membership"],
    ),
    fuzzed(
        "crates/consensus/src/network/wire.rs",
        PEERS,
        &[
            "vote_from_wire",
            "log_id_from_wire",
            "membership_from_wire",
            "member_from_wire",
            "append_from_wire",
            "append_result_from_wire",
            "vote_request_from_wire",
            "vote_response_from_wire",
            "transfer_from_wire",
            "transfer_result_from_wire",
        ],
    ),
    fuzzed(
        "crates/consensus/src/network/members.rs",
        MEMBERS,
        &["request_from_wire", "list_from_wire", "outcome_from_wire"],
    ),
    fuzzed(
        "crates/consensus/src/network/server.rs",
        "crates/consensus/src/network/server.rs",
        &["applicant"],
    ),
    fuzzed(
        "crates/consensus/src/network/forward.rs",
        "crates/consensus/src/network/forward.rs",
        &["propose_result", "identity"],
    ),
    fuzzed(
        "crates/consensus/src/network/identify.rs",
        "crates/consensus/src/network/identify.rs",
        &["report_from_wire"],
    ),
    fuzzed(
        "crates/storage/src/engine/sled.rs",
        "crates/storage/src/engine/sled.rs",
        &["begins_with_envelope"],
    ),
    fuzzed(
        "crates/client/src/response/upgrade.rs",
        RESPONSES,
        &["GetUpgradeResponse", "FinishUpgradeResponse"],
    ),
    fuzzed(
        "crates/consensus/src/network/renewals.rs",
        "crates/consensus/src/network/renewals.rs",
        &["replication_from_wire", "renewals_from_wire"],
    ),
    fuzzed(
        "crates/consensus/src/network/propagation.rs",
        "crates/consensus/src/network/propagation.rs",
        &["query_from_wire", "status_from_wire"],
    ),
    fuzzed(
        "crates/consensus/src/network/recall.rs",
        "crates/consensus/src/network/recall.rs",
        &["acknowledged"],
    ),
    fuzzed(
        "crates/consensus/src/network/identity.rs",
        "crates/consensus/src/network/identity.rs",
        &["CheckIdentity::check"],
    ),
    fuzzed(
        "crates/proto/src/request/write.rs",
        REQUESTS,
        &[
            "RegisterRequest",
            "UpdateRequest",
            "DeregisterRequest",
            "SetAvailabilityRequest",
        ],
    ),
    fuzzed("crates/proto/src/request/batch.rs", REQUESTS, &["WriteBatchRequest"]),
    fuzzed(
        "crates/proto/src/request/read.rs",
        REQUESTS,
        &[
            "GetInstanceRequest",
            "ResolveRequest",
            "ListServicesRequest",
            "ListInstancesRequest",
        ],
    ),
    fuzzed("crates/proto/src/request/pick.rs", REQUESTS, &["PickRequest"]),
    fuzzed(
        "crates/proto/src/request/lease.rs",
        REQUESTS,
        &[
            "GrantLeaseRequest",
            "RevokeLeaseRequest",
            "GetLeaseRequest",
            "ListLeasesRequest",
            "RenewRequest",
            "KeepAliveRequest",
        ],
    ),
    fuzzed(
        "crates/proto/src/request/operator.rs",
        REQUESTS,
        &[
            "SetOverrideRequest",
            "ClearOverrideRequest",
            "ListOverridesRequest",
            "SetServiceSettingsRequest",
            "GetServiceSettingsRequest",
        ],
    ),
    fuzzed(
        "crates/proto/src/request/guard.rs",
        REQUESTS,
        &["ListGuardsRequest", "RaiseGuardRequest", "DropGuardRequest"],
    ),
    fuzzed(
        "crates/proto/src/request/access.rs",
        REQUESTS,
        &[
            "SetEnforcementRequest",
            "SetRoleRequest",
            "DeleteRoleRequest",
            "CreateTokenRequest",
            "ListTokensRequest",
            "RevokeTokenRequest",
        ],
    ),
    fuzzed("crates/proto/src/convert/access.rs", REQUESTS, &["AccessRole"]),
    fuzzed("crates/proto/src/request/check.rs", REQUESTS, &["ReportCheckRequest"]),
    fuzzed("crates/proto/src/convert/check.rs", REQUESTS, &["Check", "CheckState"]),
    fuzzed("crates/proto/src/convert/operator.rs", REQUESTS, &["ServiceSettings"]),
    fuzzed(
        "crates/proto/src/request/watch.rs",
        REQUESTS,
        &["WatchRequest", "Open", "Subscribe"],
    ),
    fuzzed("crates/client/src/watcher/parse.rs", RESPONSES, &["Event", "Load"]),
    fuzzed("crates/client/src/watch_multiplexer/stream.rs", RESPONSES, &["Opened"]),
    fuzzed("crates/proto/src/convert/instance.rs", REQUESTS, &["Instance"]),
    fuzzed(
        "crates/proto/src/grpc_timeout.rs",
        "crates/proto/src/grpc_timeout.rs",
        &["from_headers"],
    ),
    fuzzed(
        "crates/frontend/src/grpc/caller.rs",
        "crates/frontend/src/grpc/caller.rs",
        &["bearer"],
    ),
    fuzzed(DNS, DNS, &["Request::parse"]),
    fuzzed(
        "crates/proto/src/status.rs",
        "crates/proto/src/status/tests.rs",
        &["Reason::of", "retry_after"],
    ),
    fuzzed(
        "crates/client/src/response/parse.rs",
        RESPONSES,
        &[
            "ResponseHeader",
            "RegisterResponse",
            "UpdateResponse",
            "SetAvailabilityResponse",
            "ReportCheckResponse",
            "DeregisterResponse",
            "GetInstanceResponse",
            "ResolveResponse",
            "ListInstancesResponse",
            "ListServicesResponse",
            "ServiceSummary",
            "StatusResponse",
            "Member",
        ],
    ),
    fuzzed(
        "crates/client/src/response/access.rs",
        RESPONSES,
        &[
            "CheckAccessResponse",
            "PeerSecurity",
            "ListRefusedCallersResponse",
            "RefusedCaller",
            "SetEnforcementResponse",
            "SetRoleResponse",
            "ListRolesResponse",
            "DeleteRoleResponse",
            "CreateTokenResponse",
            "ListTokensResponse",
            "Token",
            "RevokeTokenResponse",
        ],
    ),
    fuzzed(
        "crates/client/src/response/batch.rs",
        RESPONSES,
        &["WriteBatchResponse"],
    ),
    fuzzed("crates/client/src/response/pick.rs", RESPONSES, &["PickResponse"]),
    fuzzed(
        "crates/client/src/response/explain.rs",
        RESPONSES,
        &["ExplainResolveResponse"],
    ),
    fuzzed(
        "crates/client/src/response/lease.rs",
        RESPONSES,
        &[
            "GrantLeaseResponse",
            "RevokeLeaseResponse",
            "GetLeaseResponse",
            "ListLeasesResponse",
            "Lease",
            "RenewResponse",
            "Renewed",
        ],
    ),
    fuzzed(
        "crates/client/src/lease_keeper/stream.rs",
        RESPONSES,
        &["KeepAliveResponse"],
    ),
    fuzzed(
        "crates/client/src/response/guard.rs",
        RESPONSES,
        &["ListGuardsResponse", "RaiseGuardResponse", "DropGuardResponse"],
    ),
    fuzzed(
        "crates/client/src/response/members.rs",
        RESPONSES,
        &[
            "ListMembersResponse",
            "AddMemberResponse",
            "RemoveMemberResponse",
            "ReplaceMemberResponse",
            "UpdateMemberResponse",
            "PromoteMemberResponse",
            "DemoteMemberResponse",
            "TransferLeaderResponse",
        ],
    ),
    fuzzed(
        "crates/client/src/response/operator.rs",
        RESPONSES,
        &[
            "SetOverrideResponse",
            "ClearOverrideResponse",
            "ListOverridesResponse",
            "Override",
            "GetServiceSettingsResponse",
            "SetServiceSettingsResponse",
        ],
    ),
    fuzzed(
        "crates/proto/src/elements.rs",
        "crates/proto/src/elements.rs",
        &["check"],
    ),
    fuzzed(
        "crates/frontend/src/grpc/admission/large_requests.rs",
        "crates/frontend/src/grpc/admission/large_requests/tests.rs",
        &["large_len"],
    ),
    fuzzed(
        "crates/frontend/src/grpc/admission/response_body.rs",
        "crates/frontend/src/grpc/admission/response_body/tests.rs",
        &["len_max"],
    ),
    fuzzed("crates/frontend/src/http/json/parse.rs", JSON, &["message_from"]),
    fuzzed("crates/frontend/src/http/json/write.rs", JSON, &["to_json"]),
    fuzzed(
        "crates/frontend/src/http/origin.rs",
        "crates/frontend/src/http/origin.rs",
        &["text"],
    ),
    fuzzed(
        "crates/frontend/src/http/watch.rs",
        "crates/frontend/src/http/watch.rs",
        &["subscription"],
    ),
    fuzzed(
        "crates/frontend/src/consul/mapping/names.rs",
        "crates/frontend/src/consul/mapping/names.rs",
        &["decode"],
    ),
    fuzzed(
        "crates/frontend/src/consul/request/fields.rs",
        "crates/frontend/src/consul/request/fields.rs",
        &["Fields::parse"],
    ),
    fuzzed("crates/trace/src/lib.rs", "crates/trace/src/lib.rs", &["TraceContext"]),
    fuzzed("crates/server/src/config.rs", CONFIGURATION, &["Config::load"]),
    fuzzed(
        "crates/server/src/config/environment.rs",
        CONFIGURATION,
        &["Environment::values"],
    ),
    fuzzed("crates/cli/src/args.rs", "crates/cli/src/args/tests.rs", &["Cli"]),
];

pub(super) const INNER: &[Inner] = &[
    inner(
        "crates/proto/src/convert/explanation.rs",
        "ExplainedInstance",
        "ExplainResolveResponse",
    ),
    // It passes bytes on as they are.
    inner("crates/frontend/src/rpc.rs", "decode", "to_json"),
    inner("crates/trace/src/lib.rs", "request_span", "TraceContext"),
    inner("crates/proto/src/codec.rs", "decode", "check"),
    inner("crates/storage/src/data_dir/format.rs", "parse", "Format::open"),
    inner("crates/model/src/envelope.rs", "open", "Command::decode"),
    inner("crates/model/src/envelope.rs", "payload_len", "Command::decode"),
    inner("crates/model/src/envelope.rs", "decode", "Command::decode"),
    inner("crates/state/src/snapshot/decoder.rs", "decode", "Decoder::push"),
    inner("crates/storage/src/record.rs", "checksum", "Record::check"),
    inner("crates/storage/src/engine/sled.rs", "decode_record", "Record::check"),
    inner("crates/storage/src/engine/segments/frame.rs", "decode", "Frame::parse"),
    inner(
        "crates/storage/src/snapshot/frame.rs",
        "open_any",
        "SavedSnapshot::next_chunk",
    ),
    inner(
        "crates/storage/src/snapshot/frame.rs",
        "read_header_of_any",
        "SavedSnapshot::next_chunk",
    ),
    // The consensus codec is the only implementation of these traits; the other functions pass entries to it.
    inner("crates/storage/src/codec.rs", "decode_entry", "decode_entry"),
    inner("crates/storage/src/codec.rs", "decode_log_id", "decode_log_id"),
    inner("crates/storage/src/codec.rs", "decode_vote", "decode_vote"),
    inner("crates/storage/src/raft_log.rs", "decode_entries", "decode_entry"),
    inner("crates/storage/src/raft_log.rs", "decode_entry", "decode_entry"),
    inner("crates/consensus/src/codec.rs", "decode", "decode_entry"),
    inner("crates/consensus/src/codec.rs", "decode_as", "decode_entry"),
    inner(
        "crates/consensus/src/network/wire.rs",
        "entry_from_wire",
        "append_from_wire",
    ),
    inner(
        "crates/consensus/src/network/wire.rs",
        "target_role_from_wire",
        "member_from_wire",
    ),
    inner(
        "crates/consensus/src/network/members.rs",
        "seen_from_wire",
        "list_from_wire",
    ),
    inner(
        "crates/client/src/response/upgrade.rs",
        "MemberVersion",
        "GetUpgradeResponse",
    ),
    inner(
        "crates/consensus/src/network/identify.rs",
        "identity_from_wire",
        "report_from_wire",
    ),
    inner(
        "crates/consensus/src/network/identity.rs",
        "note",
        "CheckIdentity::check",
    ),
    inner(
        "crates/consensus/src/network/identity.rs",
        "parse_metadata",
        "CheckIdentity::check",
    ),
    inner(
        "crates/consensus/src/network/identity.rs",
        "sender",
        "CheckIdentity::check",
    ),
    inner(
        "crates/consensus/src/network/propagation.rs",
        "waiting_from_wire",
        "status_from_wire",
    ),
    inner(
        "crates/proto/src/request/propagation.rs",
        "$message",
        "DeregisterRequest",
    ),
    inner(
        "crates/proto/src/request/propagation.rs",
        "from_wire",
        "DeregisterRequest",
    ),
    inner(
        "crates/proto/src/request/read.rs",
        "page_size_from_wire",
        "ResolveRequest",
    ),
    inner("crates/proto/src/request/key.rs", "$message", "RegisterRequest"),
    inner("crates/proto/src/request/key.rs", "from_wire", "RegisterRequest"),
    inner(
        "crates/proto/src/convert/operator.rs",
        "target_from_wire",
        "SetOverrideRequest",
    ),
    inner(
        "crates/consensus/src/network/renewals.rs",
        "leadership_from_wire",
        "replication_from_wire",
    ),
    inner(
        "crates/consensus/src/network/renewals.rs",
        "leases_from_wire",
        "renewals_from_wire",
    ),
    inner(
        "crates/consensus/src/network/renewals.rs",
        "loads_from_wire",
        "renewals_from_wire",
    ),
    inner(
        "crates/consensus/src/network/renewals.rs",
        "table_from_wire",
        "replication_from_wire",
    ),
    inner(
        "crates/proto/src/convert/guard.rs",
        "scope_from_wire",
        "RaiseGuardRequest",
    ),
    inner("crates/proto/src/request/lease.rs", "from_wire", "RenewRequest"),
    inner(
        "crates/client/src/response/propagation.rs",
        "Propagation",
        "DeregisterResponse",
    ),
    inner(
        "crates/client/src/response/propagation.rs",
        "Laggard",
        "DeregisterResponse",
    ),
    inner(
        "crates/client/src/response/propagation.rs",
        "Session",
        "DeregisterResponse",
    ),
    inner("crates/client/src/response/lease.rs", "Kept", "GetLeaseResponse"),
    inner("crates/client/src/response/guard.rs", "Guard", "ListGuardsResponse"),
    inner("crates/client/src/response/parse.rs", "SilentMember", "StatusResponse"),
    inner(
        "crates/client/src/response/security.rs",
        "SecurityStatus",
        "StatusResponse",
    ),
    inner(
        "crates/client/src/response/security.rs",
        "ListenerSecurity",
        "StatusResponse",
    ),
    inner("crates/server/src/config/layers.rs", "read_file", "Config::load"),
    inner("crates/state/src/command.rs", "decode_authorized", "Command::decode"),
    inner("crates/state/src/state.rs", "decode", "Command::decode"),
];
