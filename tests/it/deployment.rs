//! Packages, images, the start of a server, and backups.

pub(crate) mod backup;
mod bad_start;
mod chart;
mod compose;
mod data_directory;
mod deploy;
mod image;
mod packages;
mod production;
mod scheduled_backups;
pub(crate) mod single_server;
