//! Sends the planned writes of one service to Kubernetes.

use std::rc::Rc;

use quorate_client::model::ServiceName;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    plan::{ObjectChange, Plan},
    slices::Draft,
};
use crate::{
    api::{Collection, Failure, Kind},
    args::ClusterName,
    objects::{Labels, ServiceObject, Slice},
    problem::Reason,
    worker::Done,
};

/// A job skips its remaining creations after this many failures, so that a quota or a policy does not cost a request for
/// each slice. Updates and deletions continue, because they remove addresses.
const FAILURES_MAX: usize = 3;

pub(super) struct Job {
    pub(super) cluster: ClusterName,
    pub(super) service: ServiceName,
    pub(super) objects: Collection,
    pub(super) slices: Collection,
    pub(super) recheck_at: Option<Instant>,
}

/// The objects as the job has left them.
#[derive(Default)]
pub(crate) struct Effect {
    pub(super) written_object: Option<ServiceObject>,
    pub(super) deleted_object: Option<Rc<ServiceObject>>,
    pub(super) written_slices: Vec<Slice>,
    pub(super) deleted_slices: Vec<Rc<Slice>>,
    pub(super) recheck_at: Option<Instant>,
}

impl Job {
    pub(super) async fn run(self, plan: Plan) -> Done<Effect> {
        let mut done = Done::<Effect>::default();
        done.effect.recheck_at = self.recheck_at;
        if let Some(change) = &plan.object {
            match self.write_object(change, &mut done.effect).await {
                Ok(()) => done.writes += 1,
                Err(failure) => {
                    let action = format!("{} the {}", change.verb(), self.objects.kind.name());
                    done.failures.push(failure.write_problem(&action));
                }
            }
        }
        let created = done
            .effect
            .written_object
            .as_ref()
            .map(|object| object.metadata.uid.clone());
        let owner = plan.owner.or(created);
        // Without its own Service, a slice could add endpoints to a foreign Service of the same name.
        for draft in plan
            .slices
            .iter()
            .filter(|draft| owner.is_some() || draft.endpoints.is_empty())
        {
            if done.failures.iter().any(|last| last.reason == Reason::Unavailable) {
                break;
            }
            if draft.existing.is_none() && done.failures.len() >= FAILURES_MAX {
                continue;
            }
            match self.write_slice(draft, owner.as_deref(), &mut done.effect).await {
                Ok(()) => done.writes += 1,
                Err(failure) => {
                    let action = format!("{} the EndpointSlice {}", draft.verb(), draft.name);
                    done.failures.push(failure.write_problem(&action));
                }
            }
        }
        done
    }

    async fn write_object(&self, change: &ObjectChange, effect: &mut Effect) -> Result<(), Failure> {
        match change {
            ObjectChange::Create(object) => effect.written_object = Some(self.objects.create(object).await?),
            ObjectChange::Update(patch) => {
                effect.written_object = Some(self.objects.merge(self.service.as_str(), patch).await?);
            }
            ObjectChange::Delete(object) => {
                self.objects.delete(&object.metadata).await?;
                effect.deleted_object = Some(Rc::clone(object));
            }
        }
        Ok(())
    }

    async fn write_slice(&self, draft: &Draft, owner: Option<&str>, effect: &mut Effect) -> Result<(), Failure> {
        let body = || slice_body(&self.cluster, &self.service, draft, owner.unwrap_or_default());
        match &draft.existing {
            None => effect.written_slices.push(self.slices.create(&body()).await?),
            Some(slice) if draft.endpoints.is_empty() => {
                self.slices.delete(&slice.metadata).await?;
                effect.deleted_slices.push(Rc::clone(slice));
            }
            Some(_) => effect
                .written_slices
                .push(self.slices.replace(&draft.name, &body()).await?),
        }
        Ok(())
    }
}

/// With the owner reference, Kubernetes deletes the slice together with its Service.
pub(super) fn slice_body(cluster: &ClusterName, service: &ServiceName, draft: &Draft, owner: &str) -> Value {
    let metadata = json!({
        "name": draft.name,
        "resourceVersion": draft.existing.as_ref().map(|slice| &slice.metadata.resource_version),
        "labels": Labels::of_slice(cluster.as_str(), service.as_str()),
        "ownerReferences": [{ "apiVersion": "v1", "kind": "Service", "name": service.as_str(), "uid": owner }],
    });
    json!({
        "apiVersion": Kind::Slice.api_version(),
        "kind": Kind::Slice.name(),
        "metadata": metadata,
        "addressType": draft.address_type,
        "ports": draft.ports,
        "endpoints": draft.endpoints,
    })
}
