//! Copies policies as roles, and tokens with their secrets.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{
    Reason, TokenState,
    model::{Role, TokenSecret},
};
use quorate_model::{
    RoleName, TokenId,
    limits::{ROLES_MAX, TOKENS_MAX},
};

use super::{
    DIFFERENT, Migration, REPLACES, Subject, Verdict,
    access::{AclToken, Translation},
    record::{KEPT, Mark},
    sight::{Acls, UUID_LEN, is_uuid},
};
use crate::Error;

const SKIPPED: &str = "they are skipped: change them in Consul, or give their programs tokens of Quorate";
pub(super) const IMPLIED: &str = "they gain rights in Quorate, so they are copied only with --allow-implied-rights";
const STALE: &str = "an earlier copy has imported them, and they keep rights that Consul no longer confirms: run \
                     `quorate token revoke ID`";
const ANONYMOUS: &str = "for clients without a token, create a token with these roles, and put it into \
                         `consul_token_file` and `dns_token_file`";
const DEFAULT_TOKEN: &str = "if agents have this token for clients without one, put it into `consul_token_file`";
const DNS_TOKEN: &str = "if agents have this token, or else `acl.tokens.default`, put it into `dns_token_file`";
const OF_LOGINS: &str = "logins have created them, so they are not copied: no logout in Consul would end the copy";
const MISSES_COPIES: &str = "in Consul, they will not find the instances that have moved: first give them \
                             `node_prefix \"quorate-\" { policy = \"read\" }`";

/// The roles and tokens of the target, including those that this run has written or would write.
#[derive(Default)]
pub(super) struct Stored {
    roles: BTreeMap<RoleName, Role>,
    /// Whether each role that this run has handled can be used.
    handled: BTreeMap<RoleName, bool>,
    token_count: usize,
    /// The tokens of earlier copies, by their accessors.
    imported: BTreeMap<String, Vec<TokenState>>,
    /// Those of them that correspond to a token of Consul.
    confirmed: BTreeSet<TokenId>,
}

impl Migration {
    pub(super) async fn tokens(&self, acls: &Acls) -> Result<(), Error> {
        let mut stored = self.stored_access().await?;
        self.note(Verdict::Step, Subject::Cluster, DEFAULT_TOKEN, "acl.tokens.default", "");
        self.note(Verdict::Step, Subject::Cluster, DNS_TOKEN, "acl.tokens.dns", "");
        Box::pin(self.logins(acls, &mut stored)).await?;
        for (index, token) in acls.tokens.iter().enumerate() {
            if acls.translator.misses_copies(token) {
                self.note_token(Verdict::Step, MISSES_COPIES, token, "");
            }
            match acls.translator.translate(token) {
                _ if !token.auth_method.is_empty() => self.note_token(Verdict::Step, OF_LOGINS, token, ""),
                Ok(translation) => Box::pin(self.token(token, &translation, &mut stored)).await?,
                Err(problem) => self.note_token(Verdict::Blocks, SKIPPED, token, &problem),
            }
            self.progress("processed", index + 1, acls.tokens.len(), Subject::Tokens);
        }
        // Without its secret, only the rules of a token can be judged.
        for token in &acls.hidden_tokens {
            if let Err(problem) = acls.translator.permissions(token) {
                self.note_token(Verdict::Blocks, SKIPPED, token, &problem);
            }
        }
        // The roles of tokens come first, in case not all roles fit.
        for (name, bearer) in &acls.policies {
            let note = |advice, detail: &str| self.note(Verdict::Step, Subject::Policies, advice, name, detail);
            match acls.translator.permissions(bearer) {
                Ok(permissions) if permissions.implied.is_empty() || self.accepts_implied_rights() => {
                    self.roles(&permissions.roles, &mut stored).await?;
                }
                Ok(_) => note(IMPLIED, ""),
                Err(problem) => note("they get no role of their own; see the findings about tokens", &problem),
            }
        }
        for (accessor, tokens) in stored.imported.iter().filter(|_| acls.has_all_tokens) {
            for token in tokens
                .iter()
                .filter(|it| !it.expired && !stored.confirmed.contains(&it.id))
            {
                self.note(
                    Verdict::Blocks,
                    Subject::Tokens,
                    STALE,
                    accessor,
                    &format!("ID {}", token.id),
                );
            }
        }
        Ok(())
    }

    async fn stored_access(&self) -> Result<Stored, Error> {
        let mut stored = Stored::default();
        let Some(target) = &self.target else {
            stored.roles.insert(RoleName::admin(), Role::admin());
            return Ok(stored);
        };
        let roles = target.send(target.client.list_roles()).await?;
        stored.roles = roles.into_iter().map(|role| (role.name().clone(), role)).collect();
        for token in target.send(target.client.list_tokens()).await? {
            stored.token_count += 1;
            if let Some(accessor) = accessor(token.description.as_str()) {
                stored.imported.entry(accessor).or_default().push(token);
            }
        }
        Ok(stored)
    }

    async fn token(&self, token: &AclToken, new: &Translation, stored: &mut Stored) -> Result<(), Error> {
        let note = |verdict, advice, detail: &str| self.note_token(verdict, advice, token, detail);
        let names: BTreeSet<_> = new.roles.iter().map(Role::name).collect();
        let old = stored
            .imported
            .get(&token.accessor_id)
            .and_then(|all| all.iter().max_by_key(|it| it.created_at_ms));
        let is_same = old.is_some_and(|it| {
            it.expires_at_ms == new.expires_at_ms && it.roles.iter().collect::<BTreeSet<_>>() == names
        });
        let mark = token_mark(token, names.iter().copied(), new.expires_at_ms);
        let change = self.local_change(mark, old.map(|it| token_mark(token, it.roles.iter(), it.expires_at_ms)));
        let old = old.map(|it| it.id);
        if let Some((verdict, advice)) = change {
            stored.confirmed.extend(old);
            note(verdict, advice, "");
            return Ok(());
        }
        if !is_same {
            self.note_rights(token, new);
            if !new.implied.is_empty() && !self.accepts_implied_rights() {
                note(Verdict::Blocks, IMPLIED, "");
                return Ok(());
            }
        }
        let has_rules = |role: &Role| !role.rules().is_empty() || !role.key_rules().is_empty();
        if token.is_anonymous() && !new.roles.iter().any(has_rules) {
            return Ok(());
        }
        if old.is_some() && !is_same && !self.options.overwrites {
            stored.confirmed.extend(old);
            note(Verdict::Blocks, DIFFERENT, "");
        } else if old.is_none() && stored.token_count >= TOKENS_MAX {
            note(
                Verdict::Blocks,
                SKIPPED,
                &format!("a cluster has at most {TOKENS_MAX} tokens"),
            );
        } else if !self.roles(&new.roles, stored).await? {
            if is_same {
                stored.confirmed.extend(old);
                note(Verdict::Step, KEPT, "one of its roles");
            } else {
                note(Verdict::Blocks, SKIPPED, "one of its roles is not copied");
            }
        } else if let Some(secret) = new.secret.clone() {
            stored.token_count += usize::from(old.is_none());
            let (verdict, id) = match self.import(secret, new).await? {
                Some(outcome) => outcome,
                None if is_same => (Verdict::Present, old),
                None => (Verdict::Moves, old),
            };
            stored.confirmed.extend(id);
            if verdict == Verdict::Blocks {
                note(verdict, DIFFERENT, "");
            } else {
                self.remember(mark);
                note(verdict, if old.is_some() && !is_same { REPLACES } else { "" }, "");
            }
        } else {
            let names: Vec<_> = names.into_iter().map(RoleName::as_str).collect();
            note(Verdict::Step, ANONYMOUS, &names.join(", "));
        }
        Ok(())
    }

    /// Adds a token to the finding of each right that it gains or loses.
    fn note_rights(&self, token: &AclToken, new: &Translation) {
        for right in &new.implied {
            let advice = format!("with --allow-implied-rights, each may also {right}");
            self.note_token(Verdict::Step, &advice, token, "");
        }
        for right in &new.lost {
            let advice = format!("check that their programs do not need this lost right: {right}");
            self.note_token(Verdict::Step, &advice, token, "");
        }
    }

    /// Returns `None` unless this run writes. It also sends a known token: only the target can compare secrets.
    async fn import(
        &self,
        secret: TokenSecret,
        new: &Translation,
    ) -> Result<Option<(Verdict, Option<TokenId>)>, Error> {
        let Some(target) = self.writable() else {
            return Ok(None);
        };
        let roles = new.roles.iter().map(Role::name).cloned();
        let client = &target.client;
        let description = new.description.clone();
        let result = if self.options.overwrites {
            Box::pin(client.replace_imported_token(secret, roles, description, new.expires_at_ms)).await
        } else {
            Box::pin(client.import_token(secret, roles, description, new.expires_at_ms)).await
        };
        Ok(Some(match result {
            Ok(stored) if stored.value.existed => (Verdict::Present, Some(stored.value.token.id)),
            Ok(stored) => (Verdict::Copied, Some(stored.value.token.id)),
            Err(error) if error.reason() == Some(Reason::AccessChangeRefused) && !self.options.overwrites => {
                (Verdict::Blocks, None)
            }
            Err(error) => return Err(target.error(&error)),
        }))
    }

    /// Stores roles, and returns whether the target has exactly their rules.
    pub(super) async fn roles(&self, roles: &[Role], stored: &mut Stored) -> Result<bool, Error> {
        for role in roles.iter().filter(|it| *it.name() != RoleName::admin()) {
            if !stored.handled.contains_key(role.name()) {
                let (verdict, advice) = self.role(role, stored).await?;
                self.note(verdict, Subject::Policies, advice, role.name().as_str(), "");
                let is_usable = verdict < Verdict::Step;
                if is_usable {
                    self.remember(role_mark(role));
                }
                stored.handled.insert(role.name().clone(), is_usable);
            }
            if !stored.handled[role.name()] {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn role(&self, role: &Role, stored: &mut Stored) -> Result<(Verdict, &'static str), Error> {
        let is_same = |old: &Role| {
            old.rules() == role.rules()
                && old.key_rules() == role.key_rules()
                && old.mirror_rules() == role.mirror_rules()
        };
        let advice = match stored.roles.get(role.name()) {
            Some(old) if is_same(old) => return Ok((Verdict::Present, "")),
            _ if self.knows_name(role_mark(role)) => return Ok((Verdict::Step, KEPT)),
            Some(_) if self.options.overwrites => REPLACES,
            Some(_) => return Ok((Verdict::Blocks, DIFFERENT)),
            // The built-in role does not count.
            None if stored.roles.len() > ROLES_MAX => {
                return Ok((
                    Verdict::Blocks,
                    "a cluster has at most 1,000 roles: delete unused policies and roles",
                ));
            }
            None => "",
        };
        stored.roles.insert(role.name().clone(), role.clone());
        let Some(target) = self.writable() else {
            return Ok((Verdict::Moves, advice));
        };
        if advice == REPLACES {
            target.send(target.client.replace_role(role.clone())).await?;
        } else {
            // The name has the hash of the rules, so a concurrent copy writes the same role.
            target.send(target.client.put_role(role.clone())).await?;
        }
        Ok((Verdict::Copied, advice))
    }

    /// For a check, the flag is only a step.
    pub(super) fn accepts_implied_rights(&self) -> bool {
        self.options.allows_implied_rights || self.target.is_none()
    }

    fn note_token(&self, verdict: Verdict, advice: &str, token: &AclToken, detail: &str) {
        let description = format!("({})", token.note());
        let description = if token.description.is_empty() { "" } else { &description };
        let detail = format!("{detail} {description}");
        self.note(verdict, Subject::Tokens, advice, &token.accessor_id, detail.trim());
    }
}

/// The accessor in the description of an imported token.
fn accessor(description: &str) -> Option<String> {
    let id = description.strip_prefix("Consul ")?.get(..UUID_LEN)?;
    is_uuid(id).then(|| id.to_owned())
}

fn token_mark<'a>(token: &AclToken, roles: impl Iterator<Item = &'a RoleName>, expires_at_ms: Option<u64>) -> Mark {
    let mut roles: Vec<&str> = roles.map(RoleName::as_str).collect();
    roles.sort_unstable();
    let version = format!("{} {}", roles.join(" "), expires_at_ms.unwrap_or_default());
    Mark::new(Subject::Tokens, &token.accessor_id, &version)
}

/// A role has only one version, because its name contains the hash of its rules.
fn role_mark(role: &Role) -> Mark {
    Mark::new(Subject::Policies, role.name().as_str(), "")
}
