//! Options of `token`, `role` and `access`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use quorate_model::{AnyRule, Role, RoleName, TokenDescription, TokenId};

use super::duration;
use crate::failure::Failure;

/// See [`ClientVerb::Token`](super::ClientVerb::Token).
#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    pub(crate) verb: TokenVerb,
}

/// The token command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenVerb {
    /// Create a token, and print it.
    ///
    /// It cannot be shown again. Only the token is printed on stdout, so that it can be redirected to a file. Run
    /// `umask 077` before, or use `--out`: otherwise, other users may be able to read the file.
    Create(TokenCreateArgs),
    /// List the tokens with their last use, and without their secrets.
    ///
    /// Members keep the uses in memory: `none in 3 h` covers the time since the token was created or the latest member
    /// started. `unknown` and `or later` mean that a member did not report its uses.
    List,
    /// Revoke a token. Members refuse it as soon as they have applied this, and end its streams.
    ///
    /// Exits with 3 if the token does not exist.
    Revoke(TokenRevokeArgs),
    /// End the sessions and strict leases of a token, also of a revoked one.
    ///
    /// Their keys become free after the delay of `lock break`.
    EndSessions(EndSessionsArgs),
}

/// See [`TokenVerb::EndSessions`].
#[derive(Debug, Args)]
pub(crate) struct EndSessionsArgs {
    /// The id of the token, see `quorate lease list`.
    // A text, as that of `revoke`.
    pub(crate) id: String,
    /// Also revoke the leases of its registrations, which deregisters their instances.
    #[arg(long)]
    pub(crate) all_leases: bool,
}

/// See [`TokenVerb::Create`].
#[derive(Debug, Args)]
pub(crate) struct TokenCreateArgs {
    /// A role of the token; may be repeated. `admin` allows everything.
    #[arg(long = "role", value_name = "ROLE", required = true)]
    pub(crate) roles: Vec<RoleName>,
    /// A note for operators, such as the application that uses it.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) description: TokenDescription,
    /// Let the token expire after this time, such as `30d`. By default, it does not expire.
    #[arg(long, value_name = "TIME", value_parser = duration::parse_long)]
    pub(crate) expires_after: Option<Duration>,
    /// Write the token to a new file that only its owner can read, instead of stdout.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Write a new file with all that a program needs for `QUORATE_CREDENTIALS`; `-` is stdout.
    ///
    /// It has the endpoints of this command, the certificate authorities and the token. A role that does not exist is
    /// created for the service with its name: it may register this service, and read the namespace.
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    pub(crate) credentials: Option<PathBuf>,
    /// Store the token in this file, instead of generating one. If the cluster has it with these roles, change nothing.
    ///
    /// This generates a token: printf 'qrt_%s_%s' $(openssl rand -hex 6) $(openssl rand -hex 32)
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    pub(crate) from_file: Option<PathBuf>,
}

/// See [`TokenVerb::Revoke`].
#[derive(Debug, Args)]
pub(crate) struct TokenRevokeArgs {
    /// The id of the token: its second part, see `quorate token list`.
    // A text, because the parser repeats invalid values in its error: this one may be a whole token.
    id: String,
    /// Revoke it even if it is the last way to administer the cluster.
    #[arg(long)]
    pub(crate) force: bool,
    /// Wait until every member refuses the token.
    ///
    /// If some members do not respond in time, they are listed, and the command exits with 4.
    #[arg(long)]
    wait: bool,
    /// The timeout of --wait, in addition to --timeout.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "10s", requires = "wait")]
    wait_timeout: Duration,
}

/// See [`ClientVerb::Role`](super::ClientVerb::Role).
#[derive(Debug, Args)]
pub(crate) struct RoleArgs {
    #[command(subcommand)]
    pub(crate) verb: RoleVerb,
}

/// The role command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum RoleVerb {
    /// Create a role, or replace all its rules.
    ///
    /// A rule is an action with a pattern of services, such as "read default/*". `register` and `operate` include
    /// `read`. The rules `cluster-read`, `cluster-manage` and `access-manage` have no pattern.
    ///
    /// `key-read` and `key-write` have a pattern of keys, such as "key-write default/shop/*".
    ///
    /// `mirror` has an origin and a pattern of services, such as "mirror east default/*". It allows a mirror to write
    /// the copies of this origin.
    ///
    /// The role loses each rule that is not given, and the output lists these rules.
    Set(RoleSetArgs),
    /// List the roles with their rules.
    List,
    /// Delete a role that no token has.
    ///
    /// Exits with 3 if the role does not exist.
    Delete(RoleDeleteArgs),
}

/// See [`RoleVerb::Set`].
#[derive(Debug, Args)]
pub(crate) struct RoleSetArgs {
    /// The name of the role.
    name: RoleName,
    /// The rules, each as one argument, such as "read default/*".
    ///
    /// A pattern is `NAMESPACE/SERVICE` or `NAMESPACE/KEY`. Each part may end with `*`.
    #[arg(required = true, value_name = "RULE")]
    rules: Vec<AnyRule>,
    /// Set the role even if that removes the last way to administer the cluster.
    #[arg(long)]
    pub(crate) force: bool,
}

/// See [`RoleVerb::Delete`].
#[derive(Debug, Args)]
pub(crate) struct RoleDeleteArgs {
    /// The name of the role.
    pub(crate) name: RoleName,
}

/// See [`ClientVerb::Access`](super::ClientVerb::Access).
#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    pub(crate) verb: AccessVerb,
}

/// The access command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum AccessVerb {
    /// Show whether access is enforced, and the permissions of your token.
    Check(AccessCheckArgs),
    /// Refuse requests without a token that allows them.
    ///
    /// Run `quorate access check --callers` first, which lists the callers that would be refused. Fails while members
    /// accept plain text on their peer port.
    Enforce(AccessEnforceArgs),
    /// Accept all requests again, with or without a token.
    ///
    /// Fails unless all members are on loopback without the secret, or have `insecure`.
    Open,
}

/// See [`AccessVerb::Check`].
#[derive(Debug, Args)]
pub(crate) struct AccessCheckArgs {
    /// List the callers that lacked a permission since the members started. While access is open, they were not
    /// refused.
    #[arg(long)]
    pub(crate) callers: bool,
}

/// See [`AccessVerb::Enforce`].
#[derive(Debug, Args)]
pub(crate) struct AccessEnforceArgs {
    /// Enforce access although members accept plain text on their peer port, because only members can reach it.
    #[arg(long)]
    pub(crate) peer_network_is_private: bool,
}

// === impl TokenRevokeArgs ===

impl TokenRevokeArgs {
    /// The id.
    pub(crate) fn id(&self) -> Result<TokenId, Failure> {
        self.id
            .parse()
            .map_err(|problem| Failure::invalid_flag("<ID>", &problem))
    }

    /// The timeout, if waiting is requested.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.wait.then_some(self.wait_timeout)
    }
}

// === impl RoleSetArgs ===

impl RoleSetArgs {
    /// The role.
    pub(crate) fn role(&self) -> Result<Role, Failure> {
        let role = Role::new(self.name.clone(), self.rules.clone());
        role.map_err(|problem| Failure::Usage(problem.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{
        super::{Cli, ClientVerb, Verb},
        *,
    };

    fn error(words: &[&str]) -> Option<String> {
        let words = ["quorate"].iter().chain(words);
        Cli::try_parse_from(words).err().map(|error| error.to_string())
    }

    #[test]
    fn rules_are_one_argument_each() {
        assert_eq!(error(&["role", "set", "a", "read default/*", "cluster-read"]), None);
        let separate = error(&["role", "set", "a", "read", "default/*"]).unwrap();
        assert!(separate.contains("read default/*"), "{separate}");
        assert!(error(&["role", "set", "a"]).is_some());
    }

    #[test]
    fn token_needs_a_role_and_an_id_that_is_not_the_whole_token() {
        assert_eq!(
            error(&[
                "token",
                "create",
                "--role",
                "a",
                "--role",
                "b",
                "--expires-after",
                "30d"
            ]),
            None
        );
        assert!(error(&["token", "create"]).is_some());
        assert_eq!(error(&["token", "revoke", "00000000000a", "--wait"]), None);
        assert!(error(&["token", "revoke", "00000000000a", "--wait-timeout", "1s"]).is_some());
        let secret = "5a".repeat(32);
        let whole = format!("qrt_00000000000a_{secret}");
        let Verb::Client(ClientVerb::Token(TokenArgs {
            verb: TokenVerb::Revoke(args),
        })) = Cli::try_parse_from(["quorate", "token", "revoke", &whole])
            .unwrap()
            .verb
        else {
            panic!("not revoke")
        };
        let problem = args.id().unwrap_err().to_string();
        assert!(
            problem.contains("token list") && !problem.contains(&secret),
            "{problem}"
        );
    }
}
