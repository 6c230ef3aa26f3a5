//! Packages, images, the start of a server, and backups.

pub(crate) mod backup;
#[cfg(feature = "long")]
mod bad_start;
mod chart;
#[cfg(feature = "long")]
mod compose;
#[cfg(feature = "long")]
mod data_directory;
mod deploy;
#[cfg(feature = "long")]
mod image;
mod packages;
mod production;
mod scheduled_backups;
#[cfg(feature = "long")]
pub(crate) mod single_server;
#[cfg(feature = "long")]
mod workflows;
