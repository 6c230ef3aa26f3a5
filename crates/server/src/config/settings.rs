//! All configuration keys and their defaults.

use quorate_registry::ProbePolicy;
use quorate_storage::StorageEngine;
use serde::{Deserialize, Serialize};

/// The configuration keys, before validation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a key, as the user writes it")]
pub(super) struct Settings {
    pub(super) name: Option<String>,
    pub(super) data_dir: Option<String>,
    pub(super) memory: bool,
    pub(super) storage_engine: String,
    pub(super) min_free_disk_bytes: u64,
    pub(super) disk_ballast_bytes: u64,
    pub(super) listen_client: String,
    pub(super) listen_peer: String,
    pub(super) advertise_client: Option<String>,
    pub(super) advertise_peer: Option<String>,
    pub(super) listen_dns: Option<String>,
    pub(super) dns_ttl_ms: u64,
    pub(super) dns_negative_ttl_ms: u64,
    pub(super) dns_token_file: Option<String>,
    pub(super) listen_consul: Option<String>,
    pub(super) consul_token_file: Option<String>,
    pub(super) listen_eureka: Option<String>,
    pub(super) eureka_token_file: Option<String>,
    pub(super) datacenter: String,
    pub(super) tls_mode: Option<String>,
    pub(super) tls_cert_file: Option<String>,
    pub(super) tls_key_file: Option<String>,
    pub(super) tls_client_ca_file: Option<String>,
    pub(super) peer_tls_mode: Option<String>,
    pub(super) peer_tls_cert_file: Option<String>,
    pub(super) peer_tls_key_file: Option<String>,
    pub(super) peer_tls_client_ca_file: Option<String>,
    pub(super) admin_token_file: Option<String>,
    pub(super) enforce_access: bool,
    pub(super) peer_network_is_private: bool,
    pub(super) audit_file: Option<String>,
    pub(super) trusted_proxies: Vec<String>,
    pub(super) allowed_hosts: Vec<String>,
    pub(super) bootstrap: bool,
    pub(super) peers: Vec<String>,
    pub(super) expect: u32,
    pub(super) join: Vec<String>,
    pub(super) learner: bool,
    pub(super) replace: IdOrName,
    pub(super) rejoin: bool,
    pub(super) heartbeat_ms: u64,
    pub(super) election_timeout_min_ms: u64,
    pub(super) election_timeout_max_ms: u64,
    pub(super) snapshot_every_entries: u64,
    pub(super) snapshot_every_bytes: u64,
    pub(super) log_keep_entries: u64,
    pub(super) timeline_age_ms: u64,
    pub(super) timeline_bytes_max: u64,
    pub(super) client_connections_max: u32,
    pub(super) client_threads: u32,
    pub(super) watch_streams_max: u32,
    pub(super) watch_ring_changes_max: u32,
    pub(super) watch_ring_bytes_max: u64,
    pub(super) probe_refuse: Vec<String>,
    pub(super) probe_allow: Vec<String>,
    pub(super) probe_ca_file: Option<String>,
    pub(super) log_format: String,
    pub(super) log_level: String,
    pub(super) trace_endpoint: Option<String>,
    pub(super) trace_percent: u32,
}

/// A member. The id 0 stands for none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected the name or the id of a member")]
pub(super) enum IdOrName {
    Id(u64),
    Name(String),
}

// === impl Settings ===

impl Default for Settings {
    fn default() -> Self {
        Self {
            name: None,
            data_dir: None,
            memory: false,
            storage_engine: StorageEngine::default().to_string(),
            min_free_disk_bytes: 256 << 20,
            disk_ballast_bytes: 64 << 20,
            listen_client: "127.0.0.1:7300".to_owned(),
            listen_peer: "127.0.0.1:7400".to_owned(),
            advertise_client: None,
            advertise_peer: None,
            listen_dns: None,
            dns_ttl_ms: 5_000,
            dns_negative_ttl_ms: 1_000,
            dns_token_file: None,
            listen_consul: None,
            consul_token_file: None,
            listen_eureka: None,
            eureka_token_file: None,
            datacenter: "dc1".to_owned(),
            tls_mode: None,
            tls_cert_file: None,
            tls_key_file: None,
            tls_client_ca_file: None,
            peer_tls_mode: None,
            peer_tls_cert_file: None,
            peer_tls_key_file: None,
            peer_tls_client_ca_file: None,
            admin_token_file: None,
            enforce_access: false,
            peer_network_is_private: false,
            audit_file: None,
            trusted_proxies: Vec::new(),
            allowed_hosts: Vec::new(),
            bootstrap: false,
            peers: Vec::new(),
            expect: 0,
            join: Vec::new(),
            learner: false,
            replace: IdOrName::Id(0),
            rejoin: false,
            heartbeat_ms: 100,
            election_timeout_min_ms: 500,
            election_timeout_max_ms: 1_000,
            snapshot_every_entries: 50_000,
            snapshot_every_bytes: 64 << 20,
            log_keep_entries: 10_000,
            timeline_age_ms: 604_800_000,
            timeline_bytes_max: 256 << 20,
            client_connections_max: 10_000,
            client_threads: 0,
            watch_streams_max: 10_000,
            watch_ring_changes_max: 100_000,
            watch_ring_bytes_max: 16 << 20,
            probe_refuse: ProbePolicy::default()
                .refused_networks()
                .map(ToString::to_string)
                .collect(),
            probe_allow: Vec::new(),
            probe_ca_file: None,
            log_format: "text".to_owned(),
            log_level: "info".to_owned(),
            trace_endpoint: None,
            trace_percent: 1,
        }
    }
}
