//! The commands for issuers, blocked subjects, and the tokens of `/v1/acl/login`.

use std::sync::Arc;

use quorate_model::{ISSUERS_MAX, Issuer, IssuerName, ObjectName, Revision, TokenHash};

use super::Applied;
use crate::{
    Block, Effect, LoginCommand, LoginToken, Outcome, Rejection, Sender, State, StoredIssuer, logins::LoginObject,
};

/// The blocked subjects of a cluster, which one response lists.
const BLOCKS_MAX: usize = 5_000;

/// The tokens of logins in a cluster.
const TOKENS_MAX: usize = 100_000;

/// The tokens of one identity. A further one replaces its oldest, so that it cannot use up those of the cluster.
const TOKENS_PER_IDENTITY_MAX: usize = 4_096;

pub(super) fn apply(state: &mut State, command: &LoginCommand, sender: Option<&Sender>) -> Applied {
    let has_changed = match command {
        LoginCommand::SetIssuer(name, issuer) => set_issuer(state, name, issuer)?,
        LoginCommand::DeleteIssuer(name) => delete_issuer(state, name),
        LoginCommand::SetKeys(name, set_at, fetched) => set_keys(state, name, *set_at, fetched),
        LoginCommand::SetBlocked(block, true) => block_subject(state, block)?,
        LoginCommand::SetBlocked(block, false) => state.remove_login_object(&LoginObject::Block(block.clone())),
        LoginCommand::LogIn(hash, now_ms) => log_in(state, *hash, *now_ms, sender)?,
        // Logouts are frequent, so they do not narrow the access rules: the streams of such a token look it up.
        LoginCommand::LogOut(hash) => {
            let token = state.access().logins().token(*hash).cloned();
            token.is_some_and(|token| state.remove_login_object(&LoginObject::Token(token)))
        }
    };
    let effect = if has_changed {
        Effect::Changed
    } else {
        Effect::Unchanged
    };
    Ok((Outcome::AccessChanged { effect }, Vec::new()))
}

fn find(state: &State, name: &IssuerName) -> Option<Arc<StoredIssuer>> {
    state.access().logins().issuers().get(name).cloned()
}

fn refused(reason: String) -> Rejection {
    Rejection::AccessChangeRefused { reason }
}

fn set_issuer(state: &mut State, name: &IssuerName, issuer: &Issuer) -> Result<bool, Rejection> {
    let current = find(state, name);
    if current.as_ref().is_some_and(|it| it.issuer == *issuer) {
        return Ok(false);
    }
    if let Some(role) = issuer.named_roles().find(|role| state.access().role(role).is_none()) {
        return Err(Rejection::RoleNotFound { role });
    }
    if current.is_none() && state.access().logins().issuers().len() >= ISSUERS_MAX {
        return Err(refused(format!("a cluster has at most {ISSUERS_MAX} issuers")));
    }
    if current.is_some() {
        state.record_narrowed_access();
    }
    if !issuer.parts().consul_login {
        remove_tokens(state, |token| token.identity.issuer() == name);
    }
    let same_keys = current.filter(|it| it.issuer.key_origin() == issuer.key_origin());
    state.put_login_object(LoginObject::Issuer(Arc::new(StoredIssuer {
        name: name.clone(),
        issuer: issuer.clone(),
        set_at: state.revision(),
        fetched_keys: same_keys.map_or_default(|it| it.fetched_keys.clone()),
        problem: String::new(),
    })));
    Ok(true)
}

fn delete_issuer(state: &mut State, name: &IssuerName) -> bool {
    let Some(stored) = find(state, name) else {
        return false;
    };
    remove_tokens(state, |token| token.identity.issuer() == name);
    state.remove_login_object(&LoginObject::Issuer(stored));
    state.follow_removal(&ObjectName::Issuer(name.clone()));
    state.record_narrowed_access();
    true
}

/// A failed fetch keeps the keys, so that callers do not depend on the issuer being up.
fn set_keys(state: &mut State, name: &IssuerName, set_at: Revision, fetched: &Result<Vec<String>, String>) -> bool {
    let Some(current) = find(state, name).filter(|it| it.set_at == set_at) else {
        return false;
    };
    let new = StoredIssuer {
        fetched_keys: fetched.as_ref().unwrap_or(&current.fetched_keys).clone(),
        problem: fetched.clone().err().unwrap_or_default(),
        ..StoredIssuer::clone(&current)
    };
    if current.fetched_keys.iter().any(|key| !new.fetched_keys.contains(key)) {
        state.record_narrowed_access();
    }
    let has_changed = new != *current;
    state.put_login_object(LoginObject::Issuer(Arc::new(new)));
    has_changed
}

fn block_subject(state: &mut State, block: &Block) -> Result<bool, Rejection> {
    let blocks = state.access().logins().blocks();
    if find(state, block.issuer()).is_none() {
        let name = block.issuer();
        return Err(refused(format!("there is no issuer {name}: see `quorate issuer list`")));
    }
    if blocks.contains(block) {
        return Ok(false);
    }
    if blocks.len() >= BLOCKS_MAX {
        return Err(refused(format!(
            "a cluster has at most {BLOCKS_MAX} blocked subjects: unblock those that their issuers have removed"
        )));
    }
    remove_tokens(state, |token| block.covers(&token.identity));
    state.record_narrowed_access();
    Ok(state.put_login_object(LoginObject::Block(block.clone())))
}

fn log_in(state: &mut State, hash: TokenHash, now_ms: u64, sender: Option<&Sender>) -> Result<bool, Rejection> {
    let Some(Sender::Jwt(identity)) = sender else {
        return Err(refused("a login needs a valid JWT".to_owned()));
    };
    let name = identity.issuer();
    let stored = find(state, name).filter(|it| it.issuer.parts().consul_login);
    let stored = stored.ok_or_else(|| refused(format!("the issuer {name} does not have consul_login")))?;
    let has_expired = |token: &LoginToken| token.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
    let logins = state.access().logins().clone();
    let is_at_limit = logins.tokens_of(identity.id()).count() >= TOKENS_PER_IDENTITY_MAX;
    let oldest = logins.tokens_of(identity.id()).next();
    if let Some(oldest) = oldest.filter(|it| is_at_limit || has_expired(it)) {
        state.remove_login_object(&LoginObject::Token(Arc::clone(oldest)));
    } else if logins.tokens().len() >= TOKENS_MAX && !remove_tokens(state, has_expired) {
        return Err(refused(format!(
            "a cluster has at most {TOKENS_MAX} tokens of logins: let programs log out, or set consul_login_seconds"
        )));
    }
    let lifetime_ms = stored
        .issuer
        .parts()
        .consul_login_seconds
        .map(|it| u64::from(it) * 1_000);
    Ok(state.put_login_object(LoginObject::Token(Arc::new(LoginToken {
        hash,
        identity: Arc::clone(identity),
        created_at_ms: now_ms,
        expires_at_ms: lifetime_ms.map(|ms| now_ms.saturating_add(ms)),
    }))))
}

/// Returns whether it has removed any.
fn remove_tokens(state: &mut State, is_selected: impl Fn(&LoginToken) -> bool) -> bool {
    let logins = state.access().logins().clone();
    let mut has_removed = false;
    for token in logins.tokens().filter(|token| is_selected(token)) {
        has_removed |= state.remove_login_object(&LoginObject::Token(Arc::clone(token)));
    }
    has_removed
}
