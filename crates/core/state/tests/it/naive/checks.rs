//! Checks in the naive model.

use quorate_model::{
    CheckName, CheckOutput, CheckState, Generation, Health, Instance, InstanceKey, InstanceParts, InstanceSpec,
    MemberId, Revision, TokenId, Verdict, assigned_probers,
};
use quorate_state::{CheckReport, Effect, Event, MutationOutcome, Outcome, Rejection};

use super::{Applied, Naive, instances, instances::shared};
use crate::canonical::probe_subjects;

/// The states of the checks of `spec`. Unchanged checks keep the state that they have in `old`.
pub(super) fn carried_over(old: Option<&InstanceParts>, spec: &InstanceSpec) -> Box<[CheckState]> {
    let mut states = vec![];
    for check in spec.checks() {
        let mut state = CheckState::unknown();
        for (old_check, old_state) in old.iter().flat_map(|old| old.spec.checks().iter().zip(&old.checks)) {
            if old_check.name == check.name && old_check.endpoint == check.endpoint && old_check.probe == check.probe {
                state = old_state.clone();
            }
        }
        states.push(state);
    }
    states.into()
}

/// The health by the votes of `assigned` members.
fn health_from_votes(before: Health, votes: &[(MemberId, Verdict)], assigned: usize, quorum: usize) -> Health {
    let needed = quorum.min(assigned);
    let critical = votes
        .iter()
        .filter(|(_, verdict)| *verdict == Verdict::Critical)
        .count();
    let good = votes.len() - critical;
    if critical >= needed {
        return Health::Critical;
    }
    if good + needed > assigned {
        let warns = votes.iter().any(|(_, verdict)| *verdict == Verdict::Warning);
        return if warns { Health::Warning } else { Health::Passing };
    }
    before
}

impl Naive {
    pub(super) fn follow_failed_probes(
        &mut self,
        now: Revision,
        before: &Instance,
        after: Option<&Instance>,
        token: Option<TokenId>,
    ) {
        let results = |it: &Instance| {
            let checks = it.checks().map(|(check, state)| (check.clone(), state.health));
            (
                it.generation(),
                it.spec().endpoints().clone(),
                checks.collect::<Vec<_>>(),
            )
        };
        let mut team = None;
        for role in &self.roles {
            let mut patterns = role.service_patterns(quorate_model::ServiceAction::Register);
            if patterns.any(|it| it.matches(&before.key().service_key()) && !it.covers_all()) {
                team =
                    Some(xxhash_rust::xxh3::xxh3_64(role.name().as_str().as_bytes()).wrapping_add(team.unwrap_or(0)));
            }
        }
        let token = token.or(self.sender_token).or(team.map(TokenId::from_random));
        let probes = |instance: &Instance| -> Vec<_> {
            let active = instance.checks().filter(|(check, _)| check.probe.is_active());
            active
                .map(|(check, state)| (probe_subjects(team, instance, check), state.health))
                .collect()
        };
        let (old, new) = (probes(before), after.map_or_default(probes));
        let is_healthy = |probe: &(_, Health)| probe.1 <= Health::Warning;
        if self.level < 4 || after.map(results) == Some(results(before)) || old.iter().chain(&new).all(is_healthy) {
            return;
        }
        for subject in old.iter().chain(&new).flat_map(|(subjects, _)| subjects) {
            let has = |probes: &[([Vec<u8>; 3], Health)], health| {
                let mut recorded = probes.iter().filter(|it| it.1 == health).take(2);
                recorded.any(|it| it.0.contains(subject))
            };
            let has_passed = new
                .iter()
                .filter(|it| is_healthy(it))
                .any(|([instance, name, request], _)| {
                    let was_healthy = old.iter().any(|it| is_healthy(it) && it.0[1] == *name);
                    !was_healthy
                        && (subject == instance && new.iter().all(is_healthy) || [name, request].contains(&subject))
                });
            let has_failed = has(&new, Health::Critical) || has(&old, Health::Critical) && !has_passed;
            self.failed_probes
                .retain(|it| it.0 != *subject || !(has_failed || has_passed));
            self.failed_probes
                .extend(has_failed.then(|| (subject.clone(), now, token)));
        }
    }

    pub(super) fn set_probers(&mut self, now: Revision, members: &[MemberId]) -> Applied {
        let mut sorted = members.to_vec();
        sorted.sort();
        sorted.dedup();
        let before = self.probers.as_ref().map(|(_, members)| members.clone());
        let effect = if before.unwrap_or_default() == sorted {
            Effect::Unchanged
        } else {
            self.probers = Some((now, sorted));
            Effect::Changed
        };
        (Outcome::ProbersSet { effect }, vec![])
    }

    pub(super) fn report_checks(
        &mut self,
        now: Revision,
        probers: Revision,
        reporter: MemberId,
        items: &[CheckReport],
    ) -> Applied {
        let (mut count, mut events) = (0, vec![]);
        for item in items {
            let Some((revision, members)) = self.probers.clone() else {
                continue;
            };
            let index = self.instances.iter().position(|instance| instance.key == item.key);
            let Some(instance) = index.map(|index| &mut self.instances[index]) else {
                continue;
            };
            let index = instance.spec.checks().iter().position(|check| check.name == item.check);
            let Some((index, check)) = index.map(|index| (index, instance.spec.checks().as_slice()[index].clone()))
            else {
                continue;
            };
            let assigned = assigned_probers(&members, &item.key, &item.check, check.vantage.points());
            let is_valid =
                revision == probers && instance.generation == item.generation && assigned.contains(&reporter);
            if !is_valid || !check.probe.is_active() {
                continue;
            }
            let before = instance.checks[index].clone();
            let mut votes: Vec<_> = before
                .votes
                .iter()
                .copied()
                .filter(|vote| assigned.contains(&vote.0))
                .collect();
            votes.retain(|vote| vote.0 != reporter);
            votes.push((reporter, item.verdict));
            votes.sort();
            let health = health_from_votes(before.health, &votes, assigned.len(), check.vantage.quorum().into());
            let is_visible = health != before.health;
            let output = if is_visible {
                item.output.clone()
            } else {
                before.output.clone()
            };
            let after = CheckState { health, votes, output };
            if after == before {
                continue;
            }
            let previous = shared(instance);
            instance.checks[index] = after;
            count += 1;
            if is_visible {
                instance.modify_revision = now;
                events.push(Event::Put {
                    instance: shared(instance),
                    previous: Some(previous),
                });
            }
        }
        (Outcome::ChecksReported { count }, self.with_dropped_guards(now, events))
    }

    pub(super) fn report_check(
        &mut self,
        now: Revision,
        key: &InstanceKey,
        generation: Option<Generation>,
        name: &CheckName,
        (verdict, output): (Verdict, &CheckOutput),
    ) -> instances::MutationApplied {
        let check = self.get(key).map(|instance| instance.spec.checks().get(name).cloned());
        let (mut rejected, level) = (None, self.level);
        let applied = self.change(now, key, generation, |instance| {
            let Some(check) = check.flatten() else {
                rejected = Some(Rejection::CheckNotFound);
                return None;
            };
            if check.probe.is_active() {
                let reason =
                    format!("the members make the check {name} themselves: only one of kind `reported` is reported");
                rejected = Some(Rejection::Invalid { reason });
                return None;
            }
            let index = instance.spec.checks().iter().position(|other| other.name == *name);
            let index = index.expect("it was found");
            let has_ttl = instance.spec.checks().options(index).ttl.is_some();
            let state = &mut instance.checks[index];
            let health = Health::from(verdict);
            let has_new_reason = level >= 4 && health == Health::Critical && !has_ttl && state.output != *output;
            (state.health != health || has_new_reason).then(|| {
                *state = CheckState {
                    health,
                    votes: vec![],
                    output: output.clone(),
                };
            })
        });
        let (outcome, events) = applied?;
        match (rejected, outcome) {
            (Some(rejection), _) => Err(rejection),
            (
                None,
                MutationOutcome::Updated {
                    generation,
                    revision,
                    effect,
                },
            ) => Ok((
                MutationOutcome::CheckReported {
                    generation,
                    revision,
                    effect,
                },
                events,
            )),
            (None, other) => panic!("`change` returns an update, not {other:?}"),
        }
    }

    /// The rejection of a patch that removes a checked endpoint.
    pub(super) fn endpoint_problem(
        &self,
        key: &InstanceKey,
        patch: &quorate_model::InstancePatch,
    ) -> Option<Rejection> {
        let endpoints = patch.endpoints.as_ref()?;
        let problem = self.get(key)?.spec.checks().check_endpoints(endpoints).err()?;
        Some(Rejection::Invalid {
            reason: problem.to_string(),
        })
    }
}
