//! Changes of roles, tokens and the objects of logins. Each change also updates the state hash.

use std::sync::Arc;

use quorate_model::{Role, RoleName, Token, TokenId, old_rules};

use super::State;
use crate::{access::Enforcement, format::ObjectV1, logins::LoginObject};

impl State {
    pub(super) fn put_enforcement(&mut self, enforcement: Enforcement) {
        let previous = self.access.set_enforcement(enforcement);
        if let Some(object) = ObjectV1::enforcement(previous) {
            self.remove_from_hash(&object);
        }
        if let Some(object) = ObjectV1::enforcement(enforcement) {
            self.add_to_hash(&object);
        }
    }

    /// Enforces or opens access.
    pub(crate) fn set_enforced(&mut self, enforced: bool) {
        self.put_enforcement(Enforcement {
            enforced,
            ..self.access.enforcement()
        });
        // Open access lets watchers read more keys, for which they need the whole state.
        if enforced || self.feature_level >= old_rules::KEYS {
            self.record_narrowed_access();
        }
    }

    /// Records that callers may have lost permissions at this revision.
    pub(crate) fn record_narrowed_access(&mut self) {
        self.put_enforcement(Enforcement {
            narrowed_at: self.revision(),
            ..self.access.enforcement()
        });
    }

    /// Creates or replaces a role. Returns whether it is new.
    pub(crate) fn put_role(&mut self, role: &Role) -> bool {
        self.add_to_hash(&ObjectV1::from(role));
        let previous = self.access.put_role(role.clone());
        self.keys.replace_role(previous.as_ref(), Some(role));
        if let Some(previous) = &previous {
            self.remove_from_hash(&ObjectV1::from(previous));
        }
        previous.is_none()
    }

    /// Deletes a role. Returns whether it existed.
    pub(crate) fn remove_role(&mut self, name: &RoleName) -> bool {
        let removed = self.access.remove_role(name);
        self.keys.replace_role(removed.as_ref(), None);
        if let Some(role) = &removed {
            self.remove_from_hash(&ObjectV1::from(role));
        }
        removed.is_some()
    }

    /// Stores a token. Returns whether it is new.
    pub(crate) fn put_token(&mut self, token: Token) -> bool {
        self.add_to_hash(&ObjectV1::from(&token));
        let previous = self.access.put_token(Arc::new(token));
        if let Some(previous) = &previous {
            self.remove_from_hash(&ObjectV1::from(&**previous));
        }
        previous.is_none()
    }

    /// Deletes a token. Returns whether it existed.
    pub(crate) fn remove_token(&mut self, id: TokenId) -> bool {
        if self.access.remove_backup_token(id) {
            self.remove_from_hash(&ObjectV1::BackupToken { id: id.get() });
        }
        let removed = self.access.remove_token(id);
        if let Some(token) = &removed {
            self.remove_from_hash(&ObjectV1::from(&**token));
        }
        removed.is_some()
    }

    /// Creates or replaces an issuer, a block or the token of a login. Returns whether it is new.
    pub(crate) fn put_login_object(&mut self, object: LoginObject) -> bool {
        let existed = self.remove_login_object(&object);
        self.add_to_hash(&ObjectV1::from(&object));
        self.access.logins_mut().insert(object);
        !existed
    }

    /// Returns whether it existed.
    pub(crate) fn remove_login_object(&mut self, object: &LoginObject) -> bool {
        let removed = self.access.logins_mut().remove(object);
        if let Some(removed) = &removed {
            self.remove_from_hash(&ObjectV1::from(removed));
        }
        removed.is_some()
    }
}
