//! On other operating systems than Linux, the resource usage of servers is not measured.

use std::{collections::HashSet, net::SocketAddr};

use super::Stat;
use crate::Error;

pub(super) fn stat(pid: u32) -> Result<Stat, Error> {
    Err(Error::Process {
        pid,
        problem: "processes can only be measured on Linux".to_owned(),
    })
}

/// Finds no process.
pub(super) fn listening_at(_addresses: &HashSet<SocketAddr>) -> Vec<u32> {
    Vec::new()
}
