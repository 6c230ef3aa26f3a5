//! Flags of `callers`.

use clap::Args;
use quorate_model::{ServiceName, Version};

/// See [`ClientVerb::Callers`](super::ClientVerb::Callers).
#[derive(Debug, Args)]
pub(crate) struct CallersArgs {
    /// The service, which need not exist. By default, all services of the namespace that you may operate.
    pub(crate) service: Option<ServiceName>,
    /// Only callers that depend on this version: their filter accepts no other version with an available instance.
    #[arg(long, value_name = "V", requires = "service")]
    pub(crate) version: Option<Version>,
    /// Omit the callers with this name, such as a monitoring system; may be repeated.
    #[arg(long, value_name = "NAME")]
    pub(crate) ignore: Vec<String>,
    /// Print the graph of callers and services in the DOT language of Graphviz.
    #[arg(long)]
    pub(crate) dot: bool,
}
