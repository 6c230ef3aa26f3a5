//! Options of `server`. They are passed on as text: the server validates them together with the environment and the
//! configuration file, and reports the source of an invalid value.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_server::ConfigOverrides;

/// See [`Verb::Server`](super::Verb::Server).
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag, as the user writes it")]
pub(crate) struct ServerArgs {
    /// Read the configuration from this TOML file. Flags and QUORATE_… variables override it.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Check the configuration and exit.
    #[arg(long)]
    pub(crate) check_config: bool,
    /// The name of the member in tables, messages and commands. By default, the host name.
    #[arg(long)]
    name: Option<String>,
    /// The failure domain of the member, such as a rack or an availability zone.
    #[arg(long)]
    zone: Option<String>,
    /// The data directory, created if it is missing.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The address to listen on for clients: an IP address and a port.
    #[arg(long, value_name = "ADDR")]
    listen_client: Option<String>,
    /// The address to listen on for other members: an IP address and a port.
    #[arg(long, value_name = "ADDR")]
    listen_peer: Option<String>,
    /// The address at which clients connect to the node, if it differs: a host and a port.
    #[arg(long, value_name = "ADDR")]
    advertise_client: Option<String>,
    /// The address at which other members connect to the node, if it differs: a host and a port.
    #[arg(long, value_name = "ADDR")]
    advertise_peer: Option<String>,
    /// The address to listen on for DNS queries: an IP address and a port, such as 127.0.0.1:7600. By default, there is
    /// no DNS server.
    #[arg(long, value_name = "ADDR")]
    listen_dns: Option<String>,
    /// The address to listen on for the Consul API: an IP address and a port, such as 127.0.0.1:7500. By default, there
    /// is none.
    #[arg(long, value_name = "ADDR")]
    listen_consul: Option<String>,
    /// The address to listen on for the Eureka API: an IP address and a port, such as 127.0.0.1:8761. By default, there
    /// is none.
    #[arg(long, value_name = "ADDR")]
    listen_eureka: Option<String>,
    /// Let the cluster be open to every program that can connect. With --secret-file, accept connections without TLS
    /// as well, while an open cluster is being closed.
    #[arg(long)]
    insecure: bool,
    /// The peer addresses of all nodes, the same list on each. They bootstrap a cluster together, or join the existing
    /// one. Ignored by a node that has data.
    #[arg(long, value_name = "ADDR,…", value_delimiter = ',')]
    peers: Option<Vec<String>>,
    /// Bootstrap the cluster once this many nodes have found each other. Needed if a name in --peers leads to several
    /// nodes. With it, --bootstrap is ignored.
    #[arg(long, value_name = "N")]
    expect: Option<u32>,
    /// Bootstrap a new cluster even if the nodes in --peers do not respond. Ignored by a node that has data.
    #[arg(long)]
    bootstrap: bool,
    /// Unless peers or join is configured, run a cluster of one with its secret in the data directory, and its peer
    /// port on loopback. The container image starts with this flag.
    ///
    /// The secret is the file `quorate.secret` there. No snapshot contains it: copy it into a restored directory.
    #[arg(long)]
    standalone: bool,
    /// Join the cluster of the members with these peer addresses. Ignored by a node that has data.
    #[arg(long, value_name = "ADDR,…", value_delimiter = ',')]
    join: Option<Vec<String>>,
    /// Join as a read replica that never votes.
    #[arg(long)]
    learner: bool,
    /// Join as a read replica that takes the vote of a silent voter. Ignored by a node that has data.
    #[arg(long)]
    spare: bool,
    /// As the leader, replace a voter by a spare after this time of silence. By default, 5m.
    #[arg(long, value_name = "DURATION")]
    replace_after: Option<String>,
    /// Join as the replacement of the member with this name or id, which is lost permanently. The node gets its vote,
    /// and may use its address.
    #[arg(long, value_name = "MEMBER")]
    replace: Option<String>,
    /// Without data, replace the silent member that has the peer address of this node. After a removal, stay idle, and
    /// join as a new member at the next start.
    #[arg(long)]
    rejoin: bool,
    /// Keep all data in memory, and lose it at exit.
    #[arg(long)]
    memory: bool,
    /// Allow health checks to probe these networks although they are denied by default.
    #[arg(long, value_name = "NET,…", value_delimiter = ',')]
    probe_allow: Option<Vec<String>>,
    /// Let clients that may read a service send HTTP requests to its instances through this member.
    #[arg(long)]
    allow_invoke: bool,
    /// The format of log lines: `text` or `json`.
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// The log level, or a filter such as `info,quorate_registry=debug`.
    #[arg(long, value_name = "FILTER")]
    log_level: Option<String>,
    /// Exit when the process with this id, which must be the parent, exits.
    #[arg(long, value_name = "PID", hide = true)]
    pub(crate) die_with_parent: Option<i32>,
}

// === impl ServerArgs ===

impl ServerArgs {
    /// The configuration values that the options override, with that of the global `--secret-file`.
    pub(crate) fn overrides(&self, secret_file: Option<&Path>) -> ConfigOverrides {
        let if_set = |flag: bool| flag.then_some(true);
        ConfigOverrides {
            name: self.name.clone(),
            zone: self.zone.clone(),
            expect: self.expect,
            data_dir: self.data_dir.clone(),
            memory: if_set(self.memory),
            listen_client: self.listen_client.clone(),
            listen_peer: self.listen_peer.clone(),
            advertise_client: self.advertise_client.clone(),
            advertise_peer: self.advertise_peer.clone(),
            listen_dns: self.listen_dns.clone(),
            listen_consul: self.listen_consul.clone(),
            listen_eureka: self.listen_eureka.clone(),
            secret_file: secret_file.map(|file| file.to_string_lossy().into_owned()),
            insecure: if_set(self.insecure),
            peers: self.peers.clone(),
            bootstrap: if_set(self.bootstrap),
            join: self.join.clone(),
            learner: if_set(self.learner),
            spare: if_set(self.spare),
            replace_after: self.replace_after.clone(),
            replace: self.replace.clone(),
            rejoin: if_set(self.rejoin),
            probe_allow: self.probe_allow.clone(),
            allow_invoke: if_set(self.allow_invoke),
            log_format: self.log_format.clone(),
            log_level: self.log_level.clone(),
            standalone: self.standalone,
        }
    }
}
