//! Options of `secret`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// See [`Verb::Secret`](super::Verb::Secret).
#[derive(Debug, Args)]
pub(crate) struct SecretArgs {
    #[command(subcommand)]
    pub(crate) verb: SecretVerb,
}

/// The secret command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum SecretVerb {
    /// Write a new secret to a file that only its owner can read.
    ///
    /// All members need a copy. It allows everything in the cluster, so give programs credentials instead.
    Create(SecretCreateArgs),
    /// Print the certificate authority of --secret-file, for programs such as Envoy and Prometheus.
    ///
    /// Every member has its key: never add it to the trust store of a system or a browser.
    Ca,
    /// Write the certificate authorities of --secret-file to credentials files, which keep their tokens.
    ///
    /// This is a step of a rotation of the secret.
    Refresh {
        /// The credentials files.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Also change files that trust none of these authorities, as after the loss of the secret.
        #[arg(long)]
        force: bool,
    },
}

/// See [`SecretVerb::Create`].
#[derive(Debug, Args)]
pub(crate) struct SecretCreateArgs {
    /// The file to create.
    pub(crate) file: PathBuf,
    /// Succeed if the file exists with a valid secret.
    #[arg(long)]
    pub(crate) if_missing: bool,
    /// Fail if a member has data in this directory: a first secret would lock out its clients.
    #[arg(long, value_name = "DIR", requires = "if_missing")]
    pub(crate) data_dir: Option<PathBuf>,
}
