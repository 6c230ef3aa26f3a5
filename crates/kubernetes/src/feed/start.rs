//! The reads that precede a watch.

use quorate_client::{
    AccessStatus, Client,
    model::{NamespaceName, Permission, Revision, ServiceAction},
};

use crate::{
    identity::NameKey,
    problem::{Problem, Reason},
};

#[derive(Clone)]
pub(crate) struct Start {
    pub(crate) key: NameKey,
    /// The client and the namespace of an import.
    pub(crate) import: Option<(Client, NamespaceName)>,
}

impl Start {
    /// Returns the revision that the watch has to reach.
    pub(super) async fn read(&self) -> Result<Revision, Problem> {
        let problem = |error| Problem::of_quorate("watch", &error);
        let revision = self.key.read().await.map_err(problem)?.header.revision;
        if let Some((client, namespace)) = &self.import {
            require_import(&client.check_access().await.map_err(problem)?.value, namespace)?;
        }
        Ok(revision)
    }
}

/// A watch silently omits the services that the token may not read, so their imports would never be removed.
fn require_import(access: &AccessStatus, namespace: &NamespaceName) -> Result<(), Problem> {
    let needed = Permission::Namespace(ServiceAction::Register, namespace.clone());
    if !access.enforced || access.rules.iter().any(|rule| rule.allows(&needed)) {
        return Ok(());
    }
    let message = format!("the token lacks the rule `register {namespace}/*`; add it to a role of the token");
    Err(Problem::new(Reason::Denied, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_needs_the_rule_for_its_whole_namespace() {
        for (enforced, rule, is_allowed) in [
            (true, "register shop/*", true),
            (true, "register */*", true),
            (true, "register shop/web*", false),
            (true, "register other/*", false),
            (true, "read shop/*", false),
            (false, "read shop/*", true),
        ] {
            let access = AccessStatus {
                enforced,
                token: None,
                roles: Vec::new(),
                rules: vec![rule.parse().unwrap()],
                token_problem: None,
                members: Vec::new(),
            };
            let result = require_import(&access, &"shop".parse().unwrap());
            assert_eq!(result.is_ok(), is_allowed, "{rule}");
        }
    }
}
