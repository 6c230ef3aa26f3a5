//! A node as a library: configuration, telemetry and lifecycle.
//!
//! [`Config`] merges and validates the configuration without side effects. [`run`] runs a server process from start to
//! exit.

mod audit;
mod backup;
mod clock;
mod config;
mod connector;
mod dial;
mod free_memory;
mod listener;
mod node;
mod open_files;
mod process;
mod readiness;
mod telemetry;
mod throttle;
mod tls;
mod token_file;
mod traffic;
mod usage;
mod write_through;

pub use backup::{
    BackupError, RestoredAddresses, inspect_snapshot, restore_snapshot, snapshot_cluster, stopped_snapshot,
    verify_snapshot, verify_snapshot_checksums,
};
pub use clock::SystemClock;
pub use config::{
    AccessConfig, Authorities, BootstrapRule, Config, ConfigError, ConfigOverrides, ConsulConfig, DataLocation,
    DiskReserve, DnsConfig, EurekaConfig, Formation, JoinRole, Limits, ListenerConfig, ListenerConfigs, LocalAccess,
    LogFormat, Logging, Origin, ProbeConfig, StartMode, TlsConfig, TlsConfigs, TlsFiles, TraceConfig, UnknownVariable,
    Unreachable, client_threads_default, misspelled_client_variables, standalone_secret_to_create,
};
pub use connector::TcpConnector;
pub use dial::TcpDial;
pub use free_memory::request_memory_release;
pub use listener::{BindError, BoundTcpListener, DnsSockets, Listener};
pub use node::{Disk, Node, NodeError, Parts, Runtimes};
pub use process::run;
pub use quorate_consensus::{MemberInfo, SavedMember, SnapshotPieces, SnapshotSummary, TargetRole};
pub use quorate_registry::check_listed_keys;
pub use quorate_storage::{DataDir, SNAPSHOT_FORMAT, StorageEngine};
pub use quorate_timeline::MemoryFiles;
pub use readiness::probe_readiness;
pub use telemetry::LogQueue;
