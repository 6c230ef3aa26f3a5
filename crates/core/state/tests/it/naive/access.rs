//! Access control in the naive model. The sequences of these tests are too short for its limits.

use quorate_model::{Revision, Role, RoleName, Token, TokenId};
use quorate_state::{Effect, Outcome, Rejection};

use super::{Applied, Naive, rejected};

fn changed(effect: Effect) -> Applied {
    (Outcome::AccessChanged { effect }, vec![])
}

impl Naive {
    pub(super) fn set_enforcement(&mut self, now: Revision, enforced: bool) -> Applied {
        if self.enforced == enforced {
            return changed(Effect::Unchanged);
        }
        self.enforced = enforced;
        if enforced || self.level >= 3 {
            self.narrowed_at = now.get();
        }
        changed(Effect::Changed)
    }

    pub(super) fn set_role(&mut self, now: Revision, role: &Role) -> Applied {
        if role.name().as_str() == "admin" {
            return rejected(Rejection::BuiltInRole);
        }
        let index = self.roles.iter().position(|current| current.name() == role.name());
        let previous = index.map(|index| self.roles.remove(index));
        self.roles.push(role.clone());
        let Some(previous) = previous else {
            return changed(Effect::Changed);
        };
        if previous.rules().iter().any(|rule| !role.rules().contains(rule)) {
            self.narrowed_at = now.get();
        }
        changed(if previous == *role {
            Effect::Unchanged
        } else {
            Effect::Changed
        })
    }

    pub(super) fn delete_role(&mut self, name: &RoleName) -> Applied {
        if name.as_str() == "admin" {
            return rejected(Rejection::BuiltInRole);
        }
        let tokens = self.tokens.iter().filter(|token| token.roles().contains(name)).count();
        if tokens > 0 {
            let tokens = u32::try_from(tokens).expect("few");
            return rejected(Rejection::RoleInUse { tokens });
        }
        let count = self.roles.len();
        self.roles.retain(|role| role.name() != name);
        let existed = self.roles.len() < count;
        (Outcome::AccessRemoved { existed }, vec![])
    }

    pub(super) fn create_token(&mut self, token: &Token) -> Applied {
        let exists = |name: &RoleName| name.as_str() == "admin" || self.roles.iter().any(|role| role.name() == name);
        if let Some(role) = token.roles().iter().find(|name| !exists(name)) {
            let role = role.clone();
            return rejected(Rejection::RoleNotFound { role });
        }
        if self.tokens.iter().any(|current| current.id == token.id) {
            return rejected(Rejection::TokenExists);
        }
        self.tokens.push(token.clone());
        changed(Effect::Changed)
    }

    /// Of the generated roles, only `admin` has rules for keys.
    pub(super) fn record_backup_tokens(&mut self) {
        for token in &self.tokens {
            let roles = self.roles.iter().filter(|role| token.roles().contains(role.name()));
            let texts: Vec<String> = roles.flat_map(Role::rules).map(ToString::to_string).collect();
            let has = |wanted: &str| texts.iter().any(|own| own == wanted);
            if has("cluster-read") && has("read */*") && !token.roles().contains(&RoleName::admin()) {
                self.backup_tokens.push(token.id);
            }
        }
    }

    pub(super) fn revoke_token(&mut self, now: Revision, id: TokenId) -> Applied {
        let count = self.tokens.len();
        self.tokens.retain(|token| token.id != id);
        self.backup_tokens.retain(|own| *own != id);
        let existed = self.tokens.len() < count;
        if existed {
            self.narrowed_at = now.get();
        }
        (Outcome::AccessRemoved { existed }, vec![])
    }
}
