//! The commands for the Jobs of the Helm chart.
//!
//! They write objects that no manifest contains, so that no tool resets or prunes them.

mod credentials;
mod record;
mod secret;
mod store;

use clap::{Parser, Subcommand};

use self::{credentials::Credentials, record::Record, secret::Secret};
use crate::args::KubernetesArgs;

/// The steps of the Helm chart.
#[derive(Debug, Parser)]
#[command(name = "quorate-kubernetes")]
pub(crate) struct Job {
    #[command(subcommand)]
    step: Step,
    #[command(flatten)]
    kubernetes: KubernetesArgs,
}

#[derive(Debug, Subcommand)]
enum Step {
    Record(Record),
    Secret(Secret),
    Credentials(Credentials),
}

/// Why the program has not succeeded.
#[derive(Debug)]
pub(crate) enum Exit {
    Failed(String),
    /// The user has to choose, so Kubernetes does not repeat the Job.
    Refused(String),
}

impl Job {
    pub(crate) fn has_step(name: &str) -> bool {
        Step::has_subcommand(name)
    }

    pub(crate) async fn run(&self) -> Result<(), Exit> {
        let api = self.kubernetes.api().map_err(Exit::Failed)?;
        match &self.step {
            Step::Record(record) => record.run(&api).await.map_err(Exit::Failed),
            Step::Secret(secret) => secret.run(&api).await,
            Step::Credentials(credentials) => credentials.run(&api).await.map_err(Exit::Failed),
        }
    }
}
