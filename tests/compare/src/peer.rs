//! The products that can be measured.

use quorate_bench::Error;

/// A product that can be measured.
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
}

// === impl Peer ===

impl Peer {
    /// All products.
    pub(crate) const ALL: [Self; 5] = [
        Self::Quorate,
        Self::QuorateSegments,
        Self::Etcd,
        Self::ZooKeeper,
        Self::Consul,
    ];

    /// Name in flags and output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Quorate => "quorate",
            Self::QuorateSegments => "quorate-segments",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "zookeeper",
            Self::Consul => "consul",
        }
    }

    /// Error for a measurement that this product or this binary does not support.
    pub(crate) fn unsupported(self) -> Error {
        Error::Plan(format!("{} does not support this measurement", self.name()))
    }
}
