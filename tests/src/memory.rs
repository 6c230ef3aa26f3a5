//! The memory that processes use.

use std::fs;

use crate::{Cluster, Process};

/// The present resident memory of each member, in KiB.
pub fn resident(cluster: &Cluster) -> Vec<u64> {
    cluster
        .members()
        .iter()
        .map(|member| status_kib(member.process_id(), "VmRSS:"))
        .collect()
}

/// The highest resident memory of each member so far, in KiB.
pub fn peak_resident(cluster: &Cluster) -> Vec<u64> {
    cluster
        .members()
        .iter()
        .map(|member| status_kib(member.process_id(), "VmHWM:"))
        .collect()
}

/// The highest resident memory of a process so far, in KiB.
pub fn peak_resident_of(process: &Process) -> u64 {
    status_kib(process.id(), "VmHWM:")
}

fn status_kib(process: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("the process is running");
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse().ok());
    kib.expect("the status of a process has this field")
}
