//! The limits of the registry, with their reasons.
//!
//! Limits of single values are enforced when the value is parsed. Limits of counts are enforced when the state machine
//! applies a command, so that all members decide the same.

/// Maximum length of the name of a namespace, service or instance, in characters. Three of them fit into any label or
/// log line.
pub const NAME_LEN_MAX: usize = 128;

/// Maximum length of the name of a zone, region or protocol, in characters.
pub const SHORT_NAME_LEN_MAX: usize = 64;

/// Maximum length of an owner, in bytes. Enough for a pod name, or a UUID with a prefix.
pub const OWNER_LEN_MAX: usize = 64;

/// Maximum length of a version, in characters.
pub const VERSION_LEN_MAX: usize = 128;

/// Maximum length of a version requirement, in bytes. About two bounds with the longest versions.
pub const VERSION_REQUIREMENT_LEN_MAX: usize = 256;

/// Maximum length of a tag, in bytes, below feature level 4.
pub const TAG_LEN_MAX: usize = 256;

/// Maximum number of tags of an instance, below feature level 4.
pub const TAGS_MAX: usize = 64;

/// Maximum length of a metadata key, in characters.
pub const METADATA_KEY_LEN_MAX: usize = 128;

/// Maximum number of metadata keys of an instance, below feature level 4.
pub const METADATA_KEYS_MAX: usize = 64;

/// Maximum total length of the metadata keys and values of an instance, in bytes, below feature level 4.
pub const METADATA_LEN_MAX: usize = 8 << 10;

/// Maximum length of a host name, in characters (RFC 1123; 255 octets on the DNS wire).
pub const HOST_NAME_LEN_MAX: usize = 253;

/// Maximum length of a label of a host name, in characters (RFC 1123).
pub const HOST_LABEL_LEN_MAX: usize = 63;

/// Maximum number of endpoints of an instance.
pub const ENDPOINTS_MAX: usize = 16;

/// Maximum number of metadata selectors of a filter: as many as an instance can have keys.
pub const SELECTORS_MAX: usize = METADATA_KEYS_MAX;

/// Maximum total length of the keys and values in the metadata selectors of a filter, in bytes: as much as an instance
/// can have. Members store the filters of all watchers.
pub const SELECTORS_LEN_MAX: usize = METADATA_LEN_MAX;

/// Maximum length of the key of a consistent-hash pick, in bytes. Enough for a path or a session id. It is hashed for
/// each pick.
pub const HASH_KEY_LEN_MAX: usize = 1 << 10;

/// Maximum size of the properties that a client registers for an instance, as [`crate::InstanceSpec::encoded_len`]
/// computes it. From feature level 4 on, metadata and tags may exceed it: see [`LARGE_INSTANCE_LEN_MAX`].
pub const INSTANCE_LEN_MAX: usize = 16 << 10;

/// Maximum size of a large instance: one that exceeds [`INSTANCE_LEN_MAX`], [`TAG_LEN_MAX`], [`TAGS_MAX`],
/// [`METADATA_KEYS_MAX`] or [`METADATA_LEN_MAX`], which needs feature level 4. With its names and the results of its
/// checks, it fits into a log entry and into a snapshot chunk.
pub const LARGE_INSTANCE_LEN_MAX: usize = 54 << 10;

/// Maximum length of a tag of a large instance, in bytes. Enough for a routing rule with a hundred hosts.
pub const LARGE_TAG_LEN_MAX: usize = 4 << 10;

/// Maximum number of tags of a large instance. Proxies such as Traefik take each setting from a tag.
pub const LARGE_TAGS_MAX: usize = 256;

/// Maximum number of metadata keys of a large instance: the 64 of Consul, and those that Quorate adds.
pub const LARGE_METADATA_KEYS_MAX: usize = 72;

/// Maximum total length of the metadata of a large instance, in bytes: the 40 KiB of Consul, and its attributes.
pub const LARGE_METADATA_LEN_MAX: usize = 48 << 10;

/// Maximum length of a metadata value of a large instance, in bytes. Attributes that fill [`METADATA_LEN_MAX`] can
/// still take checks and a maintenance.
pub const LARGE_METADATA_VALUE_LEN_MAX: usize = 16 << 10;

/// Maximum number of instances of a service. One response contains them all.
pub const INSTANCES_PER_SERVICE_MAX: usize = 10_000;

/// Maximum number of instances of a cluster. Every member has the whole catalog in memory.
pub const INSTANCES_PER_CLUSTER_MAX: usize = 1_000_000;

/// Maximum length of the reason of an override, in bytes. Enough for a sentence and a link.
pub const OVERRIDE_REASON_LEN_MAX: usize = 256;

/// Maximum time until an override expires, in milliseconds: a year. For a longer time, set one without an expiry.
pub const OVERRIDE_EXPIRY_MS_MAX: u64 = 31_536_000_000;

/// Maximum number of overrides of a cluster. Operators set them manually or by script, and many reads evaluate them.
pub const OVERRIDES_MAX: usize = 10_000;

/// Maximum number of overrides that expire with one log entry: the limit of events per entry.
pub const OVERRIDES_PER_EXPIRY_MAX: usize = BATCH_ITEMS_MAX;

/// Maximum number of services with settings other than the defaults. Operators set them manually or by script.
pub const SERVICE_SETTINGS_MAX: usize = 10_000;

/// Minimum TTL of a lease, in milliseconds. A renewal takes a round trip, and may need a retry.
pub const LEASE_TTL_MS_MIN: u64 = 2_000;

/// Maximum TTL of a lease, in milliseconds: a day.
pub const LEASE_TTL_MS_MAX: u64 = 86_400_000;

/// Default TTL of a lease, in milliseconds.
pub const LEASE_TTL_MS_DEFAULT: u64 = 15_000;

/// Minimum time until a lapsed lease is removed, in milliseconds. A renewal that is slightly late can still revive it.
pub const REMOVE_AFTER_MS_MIN: u64 = 1_000;

/// Maximum time until a lapsed lease is removed, in milliseconds: twice the maximum TTL.
pub const REMOVE_AFTER_MS_MAX: u64 = 2 * LEASE_TTL_MS_MAX;

/// Maximum number of leases in one renewal message: about 100 KiB, acknowledged by one response.
pub const LEASES_PER_FRAME_MAX: usize = 10_000;

/// Maximum load that the holder of a lease can report.
pub const LOAD_MAX: u32 = 1_000_000;

/// Maximum number of subscriptions of a watch stream. A client that needs more can watch a prefix or the whole
/// namespace.
pub const SUBSCRIPTIONS_PER_STREAM_MAX: usize = 1_000;

/// Maximum time that a write waits for its propagation, in milliseconds: longer than all [`crate::client_bounds`].
pub const PROPAGATE_MS_MAX: u64 = 600_000;

/// Default time that a write waits for its propagation, in milliseconds: longer than the bounds of the libraries and of
/// clients that poll, and shorter than the 90 s that systemd gives a unit to stop.
pub const PROPAGATE_MS_DEFAULT: u64 = 80_000;

/// Minimum interval between progress markers of a subscription, in milliseconds.
pub const PROGRESS_MS_MIN: u64 = 100;

/// Maximum interval between progress markers, in milliseconds.
pub const PROGRESS_MS_MAX: u64 = 600_000;

/// Default interval between progress markers, in milliseconds.
pub const PROGRESS_MS_DEFAULT: u64 = 10_000;

/// Maximum time limit of a drain, in milliseconds: a day. For a longer time, drain without a limit.
pub const DRAIN_MS_MAX: u64 = 86_400_000;

/// Maximum duration of a guard that an operator raises, in milliseconds: a day. It can be raised again.
pub const GUARD_MS_MAX: u64 = 86_400_000;

/// Default duration of a guard, in milliseconds: ten minutes, in which an operator can react.
pub const GUARD_MS_DEFAULT: u64 = 600_000;

/// Maximum number of leases of a cluster: at least one for each process that registers an instance.
pub const LEASES_MAX: usize = 1 << 20;

/// Maximum number of instances of a lease. All changes by its lapse, revival or removal fit into one log entry.
pub const INSTANCES_PER_LEASE_MAX: usize = 256;

/// Maximum number of events of a log entry. They are delivered together.
pub const EVENTS_PER_ENTRY_MAX: usize = 1_024;

/// Minimum number of lapses within one TTL that can raise a guard by their share. In a small service, a single dead
/// instance is a large share, and no sign of a network fault.
pub const GUARD_LAPSES_MIN: usize = 5;

/// Share of leased instances, in percent, above which lapses within one TTL raise the guard of a zone, a namespace or
/// the cluster. The share for services is one of their settings, with the same default.
pub const GUARD_SHARE_PERCENT: u8 = 15;

/// Maximum number of stored guards, raised or recently dropped. When it is reached, the guard of the cluster is raised
/// instead.
pub const GUARDS_MAX: usize = 10_000;

/// Number of sequences of a lease for which outcomes are retained. A process has fewer writes in flight.
pub const OUTCOME_WINDOW: u64 = 1_024;

/// Maximum number of retained outcomes of a lease: 32 of the largest batches in flight. Limits the cost of revoking a
/// lease, and the share of one client in the capacity of the cluster.
pub const RETAINED_OUTCOMES_PER_LEASE_MAX: usize = 32_768;

/// Maximum number of retained outcomes of a cluster. Every member has them in memory. When it is reached, the outcomes
/// of the least recently used lease are evicted.
pub const RETAINED_OUTCOMES_MAX: usize = 1 << 21;

/// Maximum number of entries of a page of a list, and the default. With entries of common size, a page stays far below
/// the largest message.
pub const PAGE_SIZE_MAX: usize = 1_000;

/// Maximum number of writes in a log entry: the limit of events per entry.
pub const BATCH_ITEMS_MAX: usize = 1_024;

/// Maximum size of a request, in bytes.
pub const REQUEST_LEN_MAX: usize = 1 << 20;

/// Maximum size of a log entry, in bytes. Storage engines and peers are tuned for small values.
pub const LOG_ENTRY_LEN_MAX: usize = 64 << 10;

/// Maximum size of a snapshot chunk, in bytes. A chunk never blocks a peer stream for long.
pub const SNAPSHOT_CHUNK_LEN_MAX: usize = 64 << 10;

/// Maximum number of stored join nonces. Retries of a join take minutes, in which a thousand other joins do not happen.
pub const JOIN_NONCES_MAX: usize = 1_024;

/// Maximum number of hops when a write is forwarded. It reaches the leader with one, and cannot loop.
pub const FORWARD_QUOTA: u32 = 1;

/// Maximum number of members of a cluster, voters and learners. Their names and addresses have to fit into a log entry
/// and into the header of a snapshot.
pub const MEMBERS_MAX: usize = 64;

/// Maximum number of voters of a cluster. Each additional voter slows down all writes.
pub const VOTERS_MAX: usize = 7;

/// Maximum number of checks of an instance. Each opens a connection every few seconds.
pub const CHECKS_MAX: usize = 8;

/// Minimum interval between the probes of a check, in milliseconds. A shorter one adds load without being useful.
pub const CHECK_INTERVAL_MS_MIN: u64 = 1_000;

/// Maximum interval between the probes of a check, in milliseconds: an hour.
pub const CHECK_INTERVAL_MS_MAX: u64 = 3_600_000;

/// Minimum timeout of a probe, in milliseconds: a round trip between two regions.
pub const CHECK_TIMEOUT_MS_MIN: u64 = 100;

/// Maximum number of consecutive results that a check can require before its health changes.
pub const CHECK_STREAK_MAX: u8 = 10;

/// Maximum number of members that run the same check: the maximum number of voters.
pub const CHECK_VANTAGE_POINTS_MAX: u8 = 7;

/// Maximum length of the output of a check, in bytes. Enough for a line.
pub const CHECK_OUTPUT_LEN_MAX: usize = 256;

/// Maximum length of the path and query of an HTTP probe, in bytes.
pub const PROBE_PATH_LEN_MAX: usize = 1 << 10;

/// Maximum number of headers of an HTTP probe.
pub const PROBE_HEADERS_MAX: usize = 16;

/// Maximum length of a header name of an HTTP probe, in bytes.
pub const PROBE_HEADER_NAME_LEN_MAX: usize = 128;

/// Maximum length of a header value of an HTTP probe, in bytes. Enough for a token.
pub const PROBE_HEADER_VALUE_LEN_MAX: usize = 2 << 10;

/// Maximum length of the text that an HTTP probe expects in a body, in bytes.
pub const PROBE_BODY_TEXT_LEN_MAX: usize = 1 << 10;

/// Maximum length of the body that an HTTP probe sends, in bytes: a quarter of the largest instance.
pub const PROBE_REQUEST_BODY_LEN_MAX: usize = 4 << 10;

/// Maximum length of the service name of a gRPC probe, in bytes.
pub const PROBE_GRPC_SERVICE_LEN_MAX: usize = 256;

/// Maximum size of the trusted certificates of a check in PEM, in bytes. Two or three of the largest.
pub const PROBE_CA_LEN_MAX: usize = 8 << 10;

/// Maximum length of the name of an origin, in characters. It leaves half of a zone's name for the zone of a copy.
pub const ORIGIN_LEN_MAX: usize = 32;

/// Maximum number of pairs of a namespace and an origin with copies. Each has its own metrics.
pub const ORIGINS_MAX: usize = 1_024;

/// Maximum number of changes in one write of copies. One log entry can create one lease for them.
pub const COPIES_PER_WRITE_MAX: usize = INSTANCES_PER_LEASE_MAX;

/// Maximum size of these changes, as [`crate::CopyChange::encoded_len`] computes it. They fit into one log entry.
pub const COPIES_WRITE_LEN_MAX: usize = 60 << 10;

/// Time without a renewal after which copies are suspect, in milliseconds: longer than an election at either side.
pub const COPY_TTL_MS: u64 = 15_000;

/// Time after which suspect copies are removed, in milliseconds: a day, in which an operator can repair the mirror.
pub const COPY_REMOVE_AFTER_MS: u64 = 86_400_000;

/// Maximum number of roles, without the built-in one. Operators set them manually or by script.
pub const ROLES_MAX: usize = 1_000;

/// Maximum number of rules of a role. With the longest patterns they take as much space as the largest instance.
pub const RULES_PER_ROLE_MAX: usize = 50;

/// Maximum number of tokens, expired ones included: one for each service of a large cluster, and for its operators.
pub const TOKENS_MAX: usize = 10_000;

/// Maximum number of roles of a token. Each request of its callers compares their rules.
pub const ROLES_PER_TOKEN_MAX: usize = 16;

/// Maximum number of `register` patterns that a lease records of the caller that granted it. Most tokens have one or two,
/// and a lease with the longest ones takes a quarter of the space of the largest instance.
pub const PATTERNS_PER_LEASE_MAX: usize = 16;

/// The milliseconds since the Unix epoch that a caller may state: from 1973 to 5138. Another number has another unit.
pub const UNIX_MS: std::ops::Range<u64> = 100_000_000_000..100_000_000_000_000;
