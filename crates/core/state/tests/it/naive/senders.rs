//! The senders of commands, and their use of leases, in the naive model.

use quorate_model::{Incarnation, LeaseId, LeaseKind, Lifetime, Owner, ServiceKey, ServicePattern};
use quorate_state::{Command, LeaseGrant, Mutation, Rejection, Sender};

use super::{Applied, Naive, NaiveLease, rejected};

/// Whether a service matches both patterns. If any does, one with the names in the patterns does.
fn overlap(one: &ServicePattern, other: &ServicePattern) -> bool {
    let texts = [one, other].map(|pattern| pattern.to_string().replace('*', ""));
    let names = texts.iter().flat_map(|text| text.split('/')).chain(["any"]);
    let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    let mut keys = names.iter().flat_map(|namespace| {
        names.iter().map(|service| ServiceKey {
            namespace: namespace.parse().expect("valid"),
            service: service.parse().expect("valid"),
        })
    });
    keys.any(|key| one.matches(&key) && other.matches(&key))
}

fn attaches(mutation: &Mutation, id: LeaseId) -> bool {
    matches!(mutation, Mutation::Register { lifetime, .. } if *lifetime == Lifetime::Lease(id))
}

fn uses(naive: &Naive, command: &Command, record: &NaiveLease) -> bool {
    let lease = &record.lease;
    let is_granted_again = lease.kind == LeaseKind::Granted
        && (naive.level >= 4 || !record.patterns.is_empty())
        && matches!(command, Command::GrantLease { owner, incarnation, .. }
            | Command::GrantUnguardedLease(LeaseGrant { owner, incarnation, .. })
            if naive.lease_for_grant(owner.as_ref(), *incarnation).is_some_and(|it| it.lease.id == lease.id));
    is_granted_again
        || *command == Command::RevokeLease { id: lease.id }
        || matches!(command, Command::Mutate(mutation) if attaches(mutation, lease.id))
        || matches!(command, Command::Batch { key, items }
            if key.is_some_and(|key| key.lease() == lease.id) || items.iter().any(|(_, item)| attaches(item, lease.id)))
}

impl Naive {
    pub(crate) fn apply_from(&mut self, revision: u64, stamp_ms: u64, command: &Command, sender: &Sender) -> Applied {
        if self.level < 3 {
            return self.apply(revision, stamp_ms, command);
        }
        self.sender_token = sender.token().filter(|_| self.level >= 4);
        let patterns = self.register_patterns(sender);
        let is_refused = |record: &NaiveLease| uses(self, command, record) && !self.may_use(&patterns, record);
        if self.enforced && self.leases.iter().any(is_refused) {
            self.log_time_ms = self.log_time_ms.max(stamp_ms);
            self.age_lapses();
            return rejected(Rejection::AccessNarrowed);
        }
        let applied = self.apply(revision, stamp_ms, command);
        let is_new = |record: &&mut NaiveLease| record.lease.id.get() == revision;
        if let Some(record) = self.leases.iter_mut().find(is_new)
            && record.lease.kind == LeaseKind::Granted
        {
            record.patterns = patterns;
        }
        applied
    }

    /// The lease of the same token, or else the first one that the sender may get.
    pub(super) fn lease_for_grant(&self, owner: Option<&Owner>, incarnation: Incarnation) -> Option<&NaiveLease> {
        let patterns = self.sender_token.filter(|_| self.enforced);
        let patterns = patterns.map(|id| self.register_patterns(&Sender::Token(id)));
        let mut same = self.leases.iter().filter(|it| {
            (it.lease.kind, it.lease.owner.as_ref(), it.lease.incarnation) == (LeaseKind::Granted, owner, incarnation)
        });
        let own = same.clone().find(|it| it.token == self.sender_token);
        own.or_else(|| same.find(|it| patterns.as_ref().is_none_or(|all| self.may_use(all, it))))
    }

    pub(super) fn sender_roles(&self) -> Vec<String> {
        let tokens = self.tokens.iter().filter(|token| Some(token.id) == self.sender_token);
        tokens
            .flat_map(quorate_model::Token::roles)
            .map(|name| name.as_str().to_owned())
            .collect()
    }

    fn register_patterns(&self, sender: &Sender) -> Vec<ServicePattern> {
        let has_role = |name: &str| match sender {
            Sender::Administrator => name == "admin",
            Sender::Jwt(_) => unreachable!("no step has one"),
            Sender::Token(id) => self
                .tokens
                .iter()
                .any(|token| token.id == *id && token.roles().iter().any(|role| role.as_str() == name)),
        };
        let roles = self.roles.iter().filter(|role| has_role(role.name().as_str()));
        let texts = roles.flat_map(|role| role.rules().iter().map(ToString::to_string));
        let mut patterns: Vec<ServicePattern> = texts
            .chain(has_role("admin").then(|| "register */*".to_owned()))
            .filter_map(|rule| rule.strip_prefix("register ")?.parse().ok())
            .collect();
        patterns.sort();
        patterns.dedup();
        patterns
    }

    fn may_use(&self, patterns: &[ServicePattern], record: &NaiveLease) -> bool {
        let instances = self.instances_of(record.lease.id);
        let overlaps = patterns
            .iter()
            .any(|own| record.patterns.iter().any(|other| overlap(own, other)));
        if instances.is_empty() && !record.patterns.is_empty() {
            return overlaps;
        }
        let services = instances.iter().map(quorate_model::InstanceKey::service_key);
        let denied: Vec<ServiceKey> = services
            .filter(|service| !patterns.iter().any(|it| it.matches(service)))
            .collect();
        let is_creator = !record.team.is_empty() && record.team.iter().all(|role| self.sender_roles().contains(role));
        let are_foreign = if record.patterns.is_empty() {
            denied.len() < instances.len()
        } else {
            overlaps
                && !denied
                    .iter()
                    .any(|service| record.patterns.iter().any(|it| it.matches(service)))
        };
        denied.is_empty() || (is_creator && are_foreign)
    }
}
