//! Checks that `ResolveAt` returns what linearizable reads have returned at their revisions, or reports a gap.
//!
//! Unlike the other checks, this one sends requests to a running member.

use std::collections::BTreeMap;

use quorate_client::{Client, PointInTime, Reason};
use quorate_model::{Endpoint, InstanceId, Revision, Version, Weight, ZoneName};

use super::Violation;
use crate::{
    record::{Availability, Instance, Operation, ReadTarget, Record},
    workload::translate,
};

/// The fields of an instance that the timeline stores.
type Target = (InstanceId, Option<Endpoint>, Option<Version>, Option<ZoneName>, Weight);

/// A linearizable read of a whole service.
#[derive(Debug, Clone)]
pub struct PastRead {
    service: u32,
    revision: u64,
    targets: Vec<Target>,
    operation: Operation,
}

impl PastRead {
    /// One read for each service and revision, the oldest first. Omits the final reads, which no change follows.
    pub fn all(record: &Record) -> Vec<Self> {
        let mut reads = BTreeMap::new();
        for (read, result, operation) in record.reads() {
            if let ReadTarget::Instances(service) | ReadTarget::Callable(service) = read.target
                && let Some(header) = result.header
                && read.is_linearizable()
                && !read.is_final
            {
                let past = Self {
                    service,
                    revision: header.revision,
                    targets: result.instances.iter().filter_map(target).collect(),
                    operation: operation.clone(),
                };
                reads.insert((header.revision, service), past);
            }
        }
        reads.into_values().collect()
    }

    /// Compares the read with the timeline of a member. Returns false if the member reports a gap since the read.
    pub async fn compare(&self, member: &Client) -> Result<bool, Violation> {
        let (service, at) = (
            translate::service(self.service),
            PointInTime::Revision(Revision::new(self.revision)),
        );
        match member.resolve_at(&service, at).await {
            Ok(response) => {
                let instances = response.value.instances.into_iter();
                let targets: Vec<Target> = instances
                    .map(|it| (it.id, it.endpoint, it.version, it.zone, it.weight))
                    .collect();
                self.check(&targets).map(|()| true)
            }
            Err(error) if error.reason() == Some(Reason::InvalidArgument) && self.is_gap(&error.to_string()) => {
                Ok(false)
            }
            Err(error) => Err(Violation::from_operations(
                format!("ResolveAt failed: {error}"),
                [&self.operation],
            )),
        }
    }

    fn check(&self, targets: &[Target]) -> Result<(), Violation> {
        if targets == self.targets {
            return Ok(());
        }
        let what = format!(
            "ResolveAt differs from a linearizable read at revision {}: {targets:?}",
            self.revision
        );
        Err(Violation::from_operations(what, [&self.operation]))
    }

    /// Whether a refusal names an earliest revision after that of the read.
    fn is_gap(&self, message: &str) -> bool {
        let rest = message.split_once("(revision ");
        rest.and_then(|(_, rest)| rest.split_once(')')?.0.parse::<u64>().ok()) > Some(self.revision)
    }
}

/// The instance in a default response. The check `shape` reports instances without a content.
fn target(instance: &Instance) -> Option<Target> {
    let content = instance
        .content
        .filter(|_| instance.availability == Availability::Enabled)?;
    let spec = translate::spec(instance.holder, content.base, content.value);
    let (endpoint, zone) = (spec.endpoints().iter().next().cloned(), spec.locality().zone.clone());
    Some((
        translate::id(instance.key.id),
        endpoint,
        spec.version().cloned(),
        zone,
        spec.weight(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::sample::{SampleOptions, sample};

    #[test]
    fn other_instances_and_refusals_without_a_gap_are_violations() {
        let options = SampleOptions {
            clients: 3,
            steps: 1_500,
            lost: 0,
            sessions: false,
        };
        let reads = PastRead::all(&sample(1, options));
        let read = reads.iter().find(|read| !read.targets.is_empty()).unwrap();
        assert_eq!(read.check(&read.targets), Ok(()));
        let mut changed = read.targets.clone();
        changed[0].2 = None;
        for targets in [&changed[..], &read.targets[1..]] {
            assert_eq!(read.check(targets).unwrap_err().proof, [read.operation.to_string()]);
        }
        let refusal = |revision: u64| format!("the earliest time is 03:12 (revision {revision})");
        assert!(read.is_gap(&refusal(read.revision + 1)));
        assert!(!read.is_gap(&refusal(read.revision)));
        assert!(!read.is_gap("the timeline is off"));
    }
}
