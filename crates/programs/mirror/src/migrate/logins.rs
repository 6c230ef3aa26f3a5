//! Copies the auth methods for JWTs as issuers, and their binding rules as bindings.

use std::collections::BTreeMap;

use quorate_model::{Issuer, IssuerName};
use serde_json::Value;

use super::{
    DIFFERENT, Migration, REPLACES, Subject, Verdict,
    access::{Login, Names},
    reader::{encode, text},
    record::{KEPT, Mark},
    sight::Acls,
    tokens::{IMPLIED, Stored},
};
use crate::Error;

const SKIPPED: &str = "they are skipped, so the programs that log in with them need an issuer or tokens of Quorate before \
                       they move: see docs/guides/logins.md";

const STALE: &str =
    "an earlier copy has created their issuers, and Consul no longer has them: run `quorate issuer delete NAME`";
const LOWER_CASE: &str =
    "Consul converts their claims to lower case in names, and Quorate does not: check for capitals";

impl Migration {
    pub(super) async fn logins(&self, acls: &Acls, stored: &mut Stored) -> Result<(), Error> {
        let methods = self.list("/v1/acl/auth-methods").await?;
        let issuers = self.stored_issuers().await?;
        for (name, issuer) in &issuers {
            if self.knows_name(mark_of(name, issuer)) && methods.iter().all(|it| text(it, "Name") != name.as_str()) {
                self.note(Verdict::Blocks, Subject::Logins, STALE, name.as_str(), "");
            }
        }
        if methods.is_empty() {
            return Ok(());
        }
        let rules = self.list("/v1/acl/binding-rules").await?;
        let names = Names {
            roles: self.list("/v1/acl/roles").await?,
            policies: self.list("/v1/acl/policies").await?,
        };

        for listed in &methods {
            let name = text(listed, "Name");
            let path = format!("/v1/acl/auth-method/{}", encode(name));
            let (head, method) = self.read(&path).await?;
            self.check_head(Subject::Logins, &path, &head)?;
            let own_rules: Vec<&Value> = rules.iter().filter(|it| text(it, "AuthMethod") == name).collect();
            match acls.translator.login(&method, &own_rules, &names) {
                Ok(login) => {
                    let (verdict, advice) = Box::pin(self.login(&login, issuers.get(&login.name), stored)).await?;
                    self.note(verdict, Subject::Logins, advice, name, "");
                    if own_rules.iter().any(|rule| rule.to_string().contains("${")) {
                        self.note(Verdict::Step, Subject::Logins, LOWER_CASE, name, "");
                    }
                }
                Err(problem) => self.note(Verdict::Blocks, Subject::Logins, SKIPPED, name, &problem),
            }
        }
        Ok(())
    }

    async fn stored_issuers(&self) -> Result<BTreeMap<IssuerName, Issuer>, Error> {
        let Some(target) = &self.target else {
            return Ok(BTreeMap::new());
        };
        let listed = target.send(target.client.list_issuers()).await?;
        Ok(listed.into_iter().map(|it| (it.name, it.issuer)).collect())
    }

    async fn list(&self, path: &str) -> Result<Vec<Value>, Error> {
        let mut all = Vec::new();
        self.each(Subject::Logins, path, |it| all.push(it)).await?;
        Ok(all)
    }

    async fn login(
        &self,
        login: &Login,
        old: Option<&Issuer>,
        stored: &mut Stored,
    ) -> Result<(Verdict, &'static str), Error> {
        let mark = |issuer: &Issuer| mark_of(&login.name, issuer);
        if let Some(change) = self.local_change(mark(&login.issuer), old.map(mark)) {
            return Ok(change);
        }
        let is_same = old == Some(&login.issuer);
        if !is_same {
            for right in &login.implied {
                let advice = format!("with --allow-implied-rights, each may also {right}");
                self.note(Verdict::Step, Subject::Logins, &advice, login.name.as_str(), "");
            }
            if !login.implied.is_empty() && !self.accepts_implied_rights() {
                return Ok((Verdict::Blocks, IMPLIED));
            }
            if old.is_some() && !self.knows_name(mark(&login.issuer)) {
                return Ok((
                    Verdict::Blocks,
                    "Quorate has issuers with their names that no copy has created",
                ));
            }
            if old.is_some() && !self.options.overwrites {
                return Ok((Verdict::Blocks, DIFFERENT));
            }
        }
        if !self.roles(&login.roles, stored).await? {
            return Ok(if is_same {
                (Verdict::Step, KEPT)
            } else {
                (Verdict::Blocks, "one of their roles is not copied")
            });
        }
        let advice = if old.is_some() { REPLACES } else { "" };
        let outcome = match self.writable() {
            _ if is_same => (Verdict::Present, ""),
            Some(target) => {
                target
                    .send(target.client.set_issuer(&login.name, &login.issuer))
                    .await?;
                (Verdict::Copied, advice)
            }
            None => (Verdict::Moves, advice),
        };
        self.remember(mark(&login.issuer));
        Ok(outcome)
    }
}

fn mark_of(name: &IssuerName, issuer: &Issuer) -> Mark {
    let version = serde_json::to_string(issuer).expect("an issuer has only texts and numbers");
    Mark::new(Subject::Logins, name.as_str(), &version)
}
