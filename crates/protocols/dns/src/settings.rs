//! The settings on which responses depend.

/// The settings of the member that has received a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// How long clients may cache responses.
    pub ttl: TimesToLive,
    /// The datacenter in the names of Consul, in lower case.
    pub datacenter: String,
}

/// How long clients may cache responses, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimesToLive {
    /// Records.
    pub positive: u32,
    /// The information that a name or a record does not exist.
    pub negative: u32,
}
