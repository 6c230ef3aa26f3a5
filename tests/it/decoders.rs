//! Lists every decoder with the test that feeds it hostile bytes. A decoder that is not listed fails the check.
//!
//! `PROPTEST_CASES` makes those tests longer: see docs/testing.md.

use crate::tree::{self, Offences, SourceFile};

/// The decoders of a source file, and the file with the fuzz tests that name them.
struct Fuzzed {
    source: &'static str,
    tests: &'static str,
    decoders: &'static [&'static str],
}

/// A decoder that is fuzzed through another one, which is in [`FUZZED`].
struct Inner {
    source: &'static str,
    decoder: &'static str,
    through: &'static str,
}

const fn fuzzed(source: &'static str, tests: &'static str, decoders: &'static [&'static str]) -> Fuzzed {
    Fuzzed {
        source,
        tests,
        decoders,
    }
}

const fn inner(source: &'static str, decoder: &'static str, through: &'static str) -> Inner {
    Inner {
        source,
        decoder,
        through,
    }
}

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
const FUZZED: &[Fuzzed] = &[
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

const INNER: &[Inner] = &[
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

/// Calls that parse bytes or foreign text. A function that contains one is a decoder.
const CALLS: &[&str] = &[
    "envelope::open(",
    "from_le_bytes(",
    "from_be_bytes(",
    "Toml::from_str(",
    ".to_str()",
];

#[test]
fn every_decoder_is_listed() {
    let mut offences = Offences::default();
    for file in tree::files("rs").iter().filter(|file| is_product(&file.path)) {
        check_listed(file, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn every_listed_decoder_exists_and_is_fuzzed() {
    let mut offences = Offences::default();
    for Fuzzed {
        source,
        tests,
        decoders,
    } in FUZZED
    {
        let (source, tests) = (tree::file(source), tree::file(tests));
        for decoder in *decoders {
            check_exists(&source, decoder, &mut offences);
            if !is_fuzzed(decoder, &tests) {
                offences.add(&tests.path, 1, format!("no `Fuzz` has the name {decoder}"));
            }
        }
    }
    for Inner {
        source,
        decoder,
        through,
    } in INNER
    {
        check_exists(&tree::file(source), decoder, &mut offences);
        if !FUZZED.iter().any(|fuzzed| fuzzed.decoders.contains(through)) {
            offences.add(
                source,
                1,
                format!("{decoder} is reached through {through}, which is not listed"),
            );
        }
    }
    offences.assert_none();
}

#[test]
fn checks_report_planted_offences() {
    let mut offences = Offences::default();
    let text = "fn decode_x() {}\nimpl TryFrom<pb::Y> for Y {}\nfn z() {\n    envelope::open(Kind::Z, b)\n}\n// fn \
                decode()\n\n#[cfg(test)]\nmod tests {\n    fn decode() {}\n}\n";
    let file = SourceFile::planted("crates/x/src/x.rs", text);
    check_listed(&file, &mut offences);
    check_exists(&file, "X::gone", &mut offences);
    let unlisted = |decoder| format!("{decoder} is an unlisted decoder: fuzz it, and list it in tests/it/decoders.rs");
    let expected = [
        format!("crates/x/src/x.rs:1: {}", unlisted("decode_x")),
        format!("crates/x/src/x.rs:2: {}", unlisted("Y")),
        format!("crates/x/src/x.rs:4: {}", unlisted("z")),
        "crates/x/src/x.rs:1: X::gone does not exist".to_owned(),
    ];
    assert_eq!(offences.found(), expected);
    assert!(!is_fuzzed(
        "decode",
        &SourceFile::planted("fuzz.rs", "Fuzz::new(\"decode_x\")")
    ));
    assert!(is_fuzzed(
        "decode_x",
        &SourceFile::planted("fuzz.rs", "fuzz(\"y, decode_x\")")
    ));
}

/// Whether the file contains production code that is not generated.
fn is_product(path: &str) -> bool {
    let parts = || path.split(['/', '.']);
    let is_test = |part| matches!(part, "tests" | "fuzz" | "testing" | "gen");
    path.starts_with("crates/") && parts().any(|part| part == "src") && !parts().any(is_test)
}

fn check_listed(file: &SourceFile, offences: &mut Offences) {
    for (number, decoder) in decoders(file) {
        let fuzzed = FUZZED.iter().filter(|fuzzed| fuzzed.source == file.path);
        let inner = INNER.iter().filter(|inner| inner.source == file.path);
        let mut listed = fuzzed.flat_map(|fuzzed| fuzzed.decoders.iter().map(|decoder| without_type(decoder)));
        if !listed.any(|listed| listed == decoder) && !inner.map(|inner| inner.decoder).any(|inner| inner == decoder) {
            let problem = format!("{decoder} is an unlisted decoder: fuzz it, and list it in tests/it/decoders.rs");
            offences.add(&file.path, number, problem);
        }
    }
}

/// The decoders of a file with their lines: functions with certain names, functions that contain one of [`CALLS`], and
/// messages that are converted.
fn decoders(file: &SourceFile) -> Vec<(usize, &str)> {
    let mut found: Vec<(usize, &str)> = Vec::new();
    let mut function = "";
    for (number, line) in file.lines().take_while(|(_, line)| *line != "mod tests {") {
        let line = line.trim_start();
        if line.starts_with("//") {
            continue;
        }
        let declared = line.split_once("fn ").map(|(_, rest)| first_word(rest));
        function = declared.unwrap_or(function);
        let is_named = declared.is_some_and(|name| {
            name == "decode" || name.starts_with("decode_") || name == "from_wire" || name.ends_with("_from_wire")
        });
        let decoder = match message(line) {
            Some(message) => message,
            None if is_named || CALLS.iter().any(|call| line.contains(call)) => function,
            None => continue,
        };
        if !found.iter().any(|(_, known)| *known == decoder) {
            found.push((number, decoder));
        }
    }
    found
}

/// The message of `impl TryFrom<pb::Message> for …`.
fn message(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("impl TryFrom<")?;
    let (source, _) = rest.split_once("> for ")?;
    source.rsplit_once("::").map(|(_, message)| message)
}

fn check_exists(file: &SourceFile, decoder: &str, offences: &mut Offences) {
    if !words(&file.text).any(|word| word == without_type(decoder).trim_start_matches('$')) {
        offences.add(&file.path, 1, format!("{decoder} does not exist"));
    }
}

/// Whether a string in the file, such as the name of a `Fuzz`, contains the decoder as a word.
fn is_fuzzed(decoder: &str, tests: &SourceFile) -> bool {
    let mut strings = tests.text.split('"').skip(1).step_by(2);
    strings.any(|string| {
        let mut names = string.split(|sign: char| !sign.is_alphanumeric() && !matches!(sign, '_' | ':'));
        names.any(|name| name == decoder)
    })
}

/// A name without its type.
fn without_type(decoder: &str) -> &str {
    decoder.rsplit("::").next().unwrap_or(decoder)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|sign: char| !sign.is_alphanumeric() && sign != '_')
}

fn first_word(text: &str) -> &str {
    words(text).next().unwrap_or_default()
}
