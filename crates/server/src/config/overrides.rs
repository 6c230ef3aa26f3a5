//! The configuration layer with the highest priority: command-line flags.

use serde::Serialize;

/// Values of command-line flags, unparsed. Absent values are taken from the other layers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ConfigOverrides {
    /// `--name`: the name of the member.
    pub name: Option<String>,
    /// `--zone`: the failure domain of the member.
    pub zone: Option<String>,
    /// `--data-dir`: the data directory.
    pub data_dir: Option<String>,
    /// `--memory`: keep all data in memory, and lose it at exit.
    pub memory: Option<bool>,
    /// `--listen-client`: the IP address and port to listen on for clients.
    pub listen_client: Option<String>,
    /// `--listen-peer`: the IP address and port to listen on for other members.
    pub listen_peer: Option<String>,
    /// `--advertise-client`: the host and port that clients connect to.
    pub advertise_client: Option<String>,
    /// `--advertise-peer`: the host and port that other members connect to.
    pub advertise_peer: Option<String>,
    /// `--listen-dns`: the IP address and port to listen on for DNS.
    pub listen_dns: Option<String>,
    /// `--listen-consul`: the IP address and port to listen on for the Consul API.
    pub listen_consul: Option<String>,
    /// `--listen-eureka`: the IP address and port to listen on for the Eureka API.
    pub listen_eureka: Option<String>,
    /// `--secret-file`: the file with the cluster secret.
    pub secret_file: Option<String>,
    /// `--insecure`: allow open access, and connections without TLS.
    pub insecure: Option<bool>,
    /// `--peers`: the peer addresses of the nodes that bootstrap a cluster together.
    pub peers: Option<Vec<String>>,
    /// `--expect`: the number of nodes that bootstrap a cluster together.
    pub expect: Option<u32>,
    /// `--bootstrap`: bootstrap a new cluster.
    pub bootstrap: Option<bool>,
    /// `--join`: the peer addresses of members of the cluster to join.
    pub join: Option<Vec<String>>,
    /// `--learner`: join as a read replica that never votes.
    pub learner: Option<bool>,
    /// `--spare`: join as a learner that may get the vote of a silent voter.
    pub spare: Option<bool>,
    /// `--replace-after`: the silence after which a voter is replaced by a spare.
    pub replace_after: Option<String>,
    /// `--replace`: join as the replacement of the member with this name or id, which is lost permanently.
    pub replace: Option<String>,
    /// `--rejoin`: join again after the loss of the data, or a removal.
    pub rejoin: Option<bool>,
    /// `--probe-allow`: networks that health checks may probe although they are denied by default.
    pub probe_allow: Option<Vec<String>>,
    /// `--allow-invoke`: serve the routes that call instances.
    pub allow_invoke: Option<bool>,
    /// `--log-format`: `text` or `json`.
    pub log_format: Option<String>,
    /// `--log-level`: a level, or a filter such as `info,quorate_registry=debug`.
    pub log_level: Option<String>,
    /// `--standalone`: use the defaults of a cluster of one, unless other nodes are configured. Not a configuration key.
    #[serde(skip)]
    pub standalone: bool,
}
