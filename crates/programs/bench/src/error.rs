//! Errors of benchmarks.

/// Why a benchmark has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The parameters are invalid.
    #[error("{0}")]
    Plan(String),
    /// The servers failed during the preparation.
    #[error("{0}")]
    Target(String),
    /// The servers reject the operation, and a retry does not help.
    #[error("{0}")]
    Refused(String),
    /// The benchmark was stopped.
    #[error("stopped before there were any results")]
    Stopped,
    /// A process given by its id cannot be inspected.
    #[error("process {pid} cannot be inspected: {problem}; is it a server on this machine?")]
    Process {
        /// Id of the process.
        pid: u32,
        /// Why it cannot be inspected.
        problem: String,
    },
}
