//! The products that can be measured.

use quorate_bench::Error;

/// A product that can be measured, or a limit of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Peer {
    /// Quorate.
    Quorate,
    /// Quorate with the storage engine `segments`.
    QuorateSegments,
    /// etcd, with version 3 of its API.
    Etcd,
    /// ZooKeeper.
    ZooKeeper,
    /// Consul, with servers only.
    Consul,
    /// A gRPC server that returns a constant response: an upper bound for reads over gRPC.
    Echo,
    /// A file with an fdatasync after each append: an upper bound for durable writes one at a time.
    Disk,
    /// The raft library with all nodes in memory and in one process: an upper bound for registries built on it.
    OpenRaft,
}

// === impl Peer ===

impl Peer {
    /// All products and limits.
    pub(crate) const ALL: [Self; 8] = [
        Self::Quorate,
        Self::QuorateSegments,
        Self::Etcd,
        Self::ZooKeeper,
        Self::Consul,
        Self::Echo,
        Self::Disk,
        Self::OpenRaft,
    ];

    /// Name in flags and output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Quorate => "quorate",
            Self::QuorateSegments => "quorate-segments",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "zookeeper",
            Self::Consul => "consul",
            Self::Echo => "echo",
            Self::Disk => "disk",
            Self::OpenRaft => "openraft",
        }
    }

    /// Whether it is a registry. The others are upper bounds for a part of one.
    pub(crate) fn is_registry(self) -> bool {
        match self {
            Self::Quorate | Self::QuorateSegments | Self::Etcd | Self::ZooKeeper | Self::Consul => true,
            Self::Echo | Self::Disk | Self::OpenRaft => false,
        }
    }

    /// Error for a measurement that this product or this binary does not support.
    pub(crate) fn unsupported(self) -> Error {
        Error::Plan(format!("{} does not support this measurement", self.name()))
    }
}
