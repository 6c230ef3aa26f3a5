//! Explains why a resolve returns an instance or not.

use std::time::Duration;

use quorate_model::{
    Cause, Consistency, ExplainedInstance, Filter, Instance, InstanceId, PageRequest, ResolveRule, ServiceKey, limits,
    traffic::Impairment,
};
use quorate_state::{State, causes::explain};

use super::reads::read_service;
use crate::CatalogReads;
use crate::{Error, ExplainedPage, WithHeader};

impl CatalogReads<'_> {
    /// Returns a page of all instances of a service, each with the reason why `CatalogReads::resolve` returns it for
    /// `filter` or not.
    pub async fn explain(
        self,
        key: &ServiceKey,
        filter: &Filter,
        page: &PageRequest<InstanceId>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<ExplainedPage>, Error> {
        let read = self
            .registry
            .read(read_service(key), consistency, time_left, |state, _| {
                let Some(service) = state.service(key) else {
                    return ExplainedPage::default();
                };
                let effective_states = state.effective_states(key);
                let (instances, next) = page.paginate(
                    limits::PAGE_SIZE_MAX,
                    service.instances_after(page.after.as_ref()),
                    |instance| &instance.key().id,
                );
                let instances = instances.into_iter();
                ExplainedPage {
                    service_known: true,
                    instances: instances
                        .map(|instance| name_node(state, explain(&effective_states, filter, instance)))
                        .collect(),
                    next,
                }
            });
        let mut explained = read.await?;
        for ExplainedInstance { instance, cause, .. } in &mut explained.value.instances {
            self.registry.shared.fill_loads(std::slice::from_mut(instance));
            self.add_moved_checks(&instance.instance, cause);
        }
        Ok(explained)
    }

    /// Adds the members that cannot reach an instance to its explanation.
    fn add_moved_checks(self, instance: &Instance, cause: &mut Option<Cause>) {
        for (check, _) in instance.checks() {
            let Some((assigned, substitute)) = self
                .registry
                .shared
                .confirmations
                .moved
                .find(instance.key(), &check.name)
            else {
                continue;
            };
            let [assigned, substitute] =
                [assigned, substitute].map(|member| self.registry.shared.consensus.label(member));
            let explanation = format!(
                "member {assigned} cannot reach it, so member {substitute} runs check {}",
                check.name
            );
            *cause = Some(match cause.take() {
                Some(first) => Cause {
                    explanation: format!("{}; {explanation}", first.explanation),
                    ..first
                },
                None => Cause {
                    rule: ResolveRule::Health,
                    explanation,
                    since: instance.modify_revision(),
                },
            });
        }
    }
}

/// If the cause is the node of the instance, adds the name of that node, and the revision of its change.
fn name_node(state: &State, mut explained: ExplainedInstance) -> ExplainedInstance {
    let of_node = [Impairment::NodeWarns, Impairment::NodeFails].map(Impairment::description);
    if let Some(cause) = &mut explained.cause
        && of_node.contains(&cause.explanation.as_str())
        && let Some(record) = state.node_record(&explained.instance.instance)
    {
        cause.explanation = format!("{} (node {})", cause.explanation, record.key().id);
        cause.since = record.lapse().map_or(record.modify_revision(), |lapse| lapse.revision);
    }
    explained
}
