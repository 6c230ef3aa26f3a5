//! Reads the ACLs of Consul, and works out what they hide from this run.
//!
//! Consul omits unreadable objects, and old versions do not report the omission. Only the token's rules reveal it.

use futures::{StreamExt as _, stream};
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    Migration, Subject, Verdict,
    access::{AclPolicy, AclRole, AclToken, Settings, Translator},
    reader::{HIDDEN, encode, text},
};
use crate::{Error, consul::REQUESTS_MAX};

/// The length of accessors, and of the secrets that Consul generates.
pub(super) const UUID_LEN: usize = 36;

const NO_ACCESSOR: &str = "Consul has not given a new legacy token its accessor yet: repeat the command";

/// The resources of Consul's rules, with the objects that they hide and the right that shows all of them.
const RESOURCES: [(&str, Subject, &str); 6] = [
    ("service", Subject::Services, "needs read for these services"),
    ("node", Subject::Services, "needs read for these nodes"),
    ("key", Subject::Keys, "needs read for these keys"),
    ("session", Subject::Locks, "needs read for the sessions of these nodes"),
    ("acl", Subject::Queries, "needs write for ACLs"),
    ("acl", Subject::Tokens, "needs write for ACLs"),
];

pub(super) struct Acls {
    pub(super) translator: Translator,
    /// The name of each policy, with a token that has only this policy.
    pub(super) policies: Vec<(String, AclToken)>,
    pub(super) tokens: Vec<AclToken>,
    /// The tokens whose secrets Consul hides.
    pub(super) hidden_tokens: Vec<AclToken>,
    /// Whether a token that is not in `tokens` does not exist.
    pub(super) has_all_tokens: bool,
}

impl Migration {
    /// Returns `None` if Consul has no ACLs.
    pub(super) async fn read_acls(&self, settings: Settings) -> Result<Option<Acls>, Error> {
        let path = "/v1/acl/token/self";
        let (head, own) = self.read(path).await?;
        if head.status == StatusCode::UNAUTHORIZED && head.problem.contains("ACL support disabled") {
            return Ok(None);
        }
        self.check_head(Subject::Tokens, path, &head)?;
        let mut policies = Vec::<AclPolicy>::new();
        let mut bearers = Vec::new();
        let visit = |policy: Value| {
            let bearer = self.parse(json!({ "Policies": [{ "ID": policy["ID"] }] }))?;
            // The ids of built-in policies begin with zeros. They need a role only if a token has them.
            if !text(&policy, "ID").starts_with("00000000-") {
                bearers.push((text(&policy, "Name").to_owned(), bearer));
            }
            self.parse(policy).map(|policy| policies.push(policy))
        };
        self.each_in_full(Subject::Policies, "policy", "ID", visit).await?;
        let mut roles = Vec::<AclRole>::new();
        self.each(Subject::Policies, "/v1/acl/roles", |role| roles.push(role))
            .await?;
        let translator = Translator::new(settings, &policies, &roles);
        let own = self.parse::<AclToken>(own).ok();
        self.note_denied(own.and_then(|own| translator.denied(&own).ok()).as_deref());

        let mut tokens = Vec::new();
        let mut hidden_tokens = Vec::new();
        let mut secrets = Vec::new();
        let visit = |json: Value| {
            let secret = text(&json, "SecretID").to_owned();
            let token: AclToken = self.parse(json)?;
            if is_hidden(&secret) {
                self.note(
                    Verdict::Unseen,
                    Subject::Tokens,
                    HIDDEN,
                    &token.accessor_id,
                    "its secret",
                );
                hidden_tokens.push(token);
            } else {
                if !token.is_anonymous() && !is_uuid(&secret) {
                    secrets.push(secret);
                }
                tokens.push(token);
            }
            Ok(())
        };
        self.each_in_full(Subject::Tokens, "token", "AccessorID", visit).await?;
        for token in tokens.iter_mut().chain(&mut hidden_tokens) {
            token.description = without_secrets(&token.description, &secrets);
        }
        Ok(Some(Acls {
            translator,
            policies: bearers,
            tokens,
            hidden_tokens,
            has_all_tokens: !self.has_unseen(Subject::Tokens),
        }))
    }

    /// Reports the names that the token of this run cannot read. If its rules are unknown, these may be any.
    fn note_denied(&self, denied: Option<&[(&str, String)]>) {
        for (resource, subject, right) in RESOURCES {
            if subject == Subject::Services && self.target.is_some() {
                continue;
            }
            let kind = if resource == "node" { "node " } else { "" };
            let Some(denied) = denied else {
                let detail = format!("{right}, and the rules of the token could not be read");
                self.note(Verdict::Unseen, subject, HIDDEN, &format!("{kind}*"), &detail);
                continue;
            };
            for (_, names) in denied.iter().filter(|it| it.0 == resource) {
                self.note(Verdict::Unseen, subject, HIDDEN, &format!("{kind}{names}"), right);
            }
        }
    }

    /// Reads each policy or token on its own, because their lists lack rules and secrets.
    async fn each_in_full(
        &self,
        subject: Subject,
        kind: &str,
        id_field: &str,
        mut visit: impl FnMut(Value) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut paths = Vec::new();
        let add = |stub: Value| match text(&stub, id_field) {
            "" => self.note(Verdict::Unseen, subject, NO_ACCESSOR, "(no accessor)", ""),
            id => paths.push(format!("/v1/acl/{kind}/{}", encode(id))),
        };
        self.each(subject, &format!("/v1/acl/{}", subject.as_str()), add)
            .await?;
        let reads = paths.iter().map(|path| self.read(path));
        let mut reads = stream::iter(reads).buffered(REQUESTS_MAX).enumerate();
        while let Some((index, result)) = reads.next().await {
            let (head, json) = result?;
            // Short-lived tokens end during a run. If that of this run has ended, the list of keys is refused too.
            if !head.problem.contains("ACL not found") {
                self.check_head(subject, &paths[index], &head)?;
            }
            if head.status == StatusCode::OK {
                visit(json)?;
            }
            self.progress("read", index + 1, paths.len(), subject);
        }
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self, json: Value) -> Result<T, Error> {
        serde_json::from_value(json).map_err(|_| self.invalid("/v1/acl/"))
    }
}

/// Whether a secret is missing or a placeholder. Anyone could use an imported placeholder.
fn is_hidden(secret: &str) -> bool {
    let word = secret.trim_matches(|it: char| !it.is_alphanumeric()).to_lowercase();
    ["hidden", "redacted"].contains(&word.as_str()) || word.chars().all(|it| matches!(it, '0' | 'x' | '-'))
}

pub(super) fn is_uuid(text: &str) -> bool {
    text.len() == UUID_LEN && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// Removes every UUID from a description, and the `secrets` that have another form.
fn without_secrets(description: &str, secrets: &[String]) -> String {
    let words = description.split(|it: char| !it.is_ascii_hexdigit() && it != '-');
    let mut found: Vec<&str> = words.filter(|it| it.len() >= UUID_LEN).collect();
    found.extend(
        secrets
            .iter()
            .map(String::as_str)
            .filter(|it| description.contains(*it)),
    );
    // A secret may contain a shorter one.
    found.sort_unstable_by_key(|it| std::cmp::Reverse(it.len()));
    found
        .into_iter()
        .fold(description.to_owned(), |text, it| text.replace(it, "…"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "5ec2e700-0000-4000-8000-000000000001";

    #[test]
    fn placeholders_are_no_secrets() {
        for secret in [
            "",
            "<hidden>",
            "[REDACTED]",
            &"*".repeat(36),
            "00000000-0000-0000-0000-000000000000",
        ] {
            assert!(is_hidden(secret), "{secret}");
        }
        assert!(!is_hidden(UUID) && !is_hidden("anonymous"));
    }

    #[test]
    fn description_loses_secrets() {
        let secrets = ["root", "root-of-another"].map(str::to_owned);
        assert_eq!(
            without_secrets(&format!("root, was {UUID}, root-of-another"), &secrets),
            "…, was …, …"
        );
    }

    #[test]
    fn rules_of_a_token_show_what_it_cannot_read() {
        let rules = "key \"a\" { policy = \"deny\" }\nservice_prefix \"b\" { policy = \"deny\" }\nacl = \"read\"";
        let policy = serde_json::from_value(json!({"ID": "p", "Rules": rules})).unwrap();
        let settings = Settings {
            datacenter: "dc1".to_owned(),
            default_allows: true,
            key_list_policy: false,
        };
        let translator = Translator::new(settings, &[policy], &[]);
        let denied = |id: &str| translator.denied(&serde_json::from_value(json!({"Policies": [{"ID": id}]})).unwrap());
        let expected =
            [("acl", "*"), ("key", "a"), ("service", "b*")].map(|(resource, names)| (resource, names.to_owned()));
        assert_eq!(denied("p").unwrap(), expected);
        assert!(denied("other").unwrap_err().contains("could not be read"));
    }
}
