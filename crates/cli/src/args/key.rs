//! Flags of `key`.

use std::{ffi::OsString, num::NonZeroU64, path::PathBuf};

use bytesize::ByteSize;
use clap::{Args, Subcommand};
use quorate_model::{
    Revision,
    keys::{Comment, HistoryDepth, KeyName, KeyPrefix, KeyRange, Requires, StoreSize, Transaction},
};

use super::{PropagateArgs, ReadArgs};
use crate::failure::Failure;

/// See [`ClientVerb::Key`](super::ClientVerb::Key).
#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    pub(crate) verb: KeyVerb,
}

/// The key command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyVerb {
    /// Print the value of a key.
    ///
    /// A pipe or a file receives the bytes unchanged. On a terminal, control characters are escaped. Exits with 3 if
    /// the key does not exist.
    Get(KeyGetArgs),
    /// Create or replace a key.
    Put(KeyPutArgs),
    /// Delete a key, or all keys with a prefix.
    ///
    /// Exits with 3 if there is no such key.
    Delete(KeyDeleteArgs),
    /// List keys.
    List(KeyListArgs),
    /// Print a key or all keys with a prefix, then every change to them.
    ///
    /// Runs until it is interrupted. A line starts with the revision and a symbol: `=` existing key, `+` created or
    /// changed, `-` deleted. With `-o json`, each line is a JSON object, with the whole values.
    Watch(KeyWatchArgs),
    /// List the versions of a key, the newest first.
    History(KeyHistoryArgs),
    /// Print the differences between two revisions of a key, or of all keys with a prefix.
    Diff(KeyDiffArgs),
    /// Write a key, or all keys with a prefix, as they were at a revision.
    ///
    /// Deletes the keys that did not exist then, and skips locks. Exits with 3 if the history no longer has a needed
    /// version.
    Rollback(KeyRollbackArgs),
    /// Erase the earlier versions of a key, or of all keys with a prefix.
    Purge(KeyRangeArgs),
    /// Change a key with the editor in `VISUAL` or `EDITOR`.
    ///
    /// If another client changes the key meanwhile, nothing is written, and the edited text stays in a file.
    Edit(KeyEditArgs),
    /// Write the keys of a file in the format of `consul kv export`, or the files of a directory.
    ///
    /// Checks all keys first, and deletes none. Up to 1,000 keys and 1 MiB are one transaction; repeat a larger import
    /// if it is interrupted. Skips `.git`, `.hg`, `.svn` and `.DS_Store`, and rejects links that leave the directory.
    Import(KeyImportArgs),
    /// Print keys in the format of `consul kv export`, or write them to a directory.
    ///
    /// Reads one revision, without the keys that exist only while they are held. Warns if the token may read only a
    /// part of the prefix, and exits with 1 if it may read nothing. The files of a directory lack the flags of keys.
    Export(KeyExportArgs),
    /// Show the size of the store, or change its settings.
    Store(KeyStoreArgs),
}

/// A key, or all keys with a prefix.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct KeyRangeArgs {
    /// The key.
    key: Option<KeyName>,
    /// All keys that begin with this text, instead of one key.
    #[arg(long, value_name = "P")]
    prefix: Option<KeyPrefix>,
}

/// Options of all commands that create versions.
#[derive(Debug, Args)]
pub(crate) struct KeyWriteArgs {
    /// A comment for the history.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) comment: Comment,
    #[command(flatten)]
    pub(crate) wait: PropagateArgs,
}

/// The conditions of a write to one key.
#[derive(Debug, Args)]
pub(crate) struct KeyConditionArgs {
    /// Write only if the key has this revision. 0 requires that it does not exist.
    ///
    /// If a condition does not hold, the command changes nothing, and exits with 1.
    #[arg(long, value_name = "R")]
    if_revision: Option<Revision>,
    /// Write only while the key, or that of --lock, is held with this fencing token.
    #[arg(long, value_name = "T")]
    token: Option<Revision>,
    /// The lock that --token belongs to, if it is another key.
    #[arg(long, value_name = "KEY", requires = "token")]
    lock: Option<KeyName>,
    /// Break the lock if the key is held.
    #[arg(long)]
    force: bool,
}

/// See [`KeyVerb::Get`].
#[derive(Debug, Args)]
pub(crate) struct KeyGetArgs {
    /// The key.
    pub(crate) key: KeyName,
    /// Print the value that the key had at this revision.
    #[arg(long, value_name = "R", value_parser = past_revision)]
    pub(crate) revision: Option<Revision>,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`KeyVerb::Put`].
#[derive(Debug, Args)]
pub(crate) struct KeyPutArgs {
    /// The key.
    pub(crate) key: KeyName,
    /// The value, or `-` for the standard input.
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    pub(crate) value: Option<OsString>,
    /// Read the value from this file.
    #[arg(long, conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
    /// A number to store beside the value.
    #[arg(long, value_name = "N", default_value_t)]
    pub(crate) flags: u64,
    #[command(flatten)]
    pub(crate) condition: KeyConditionArgs,
    #[command(flatten)]
    pub(crate) write: KeyWriteArgs,
}

/// See [`KeyVerb::Delete`].
#[derive(Debug, Args)]
pub(crate) struct KeyDeleteArgs {
    /// The key, or with --recursive a prefix that ends with a slash.
    pub(crate) key: KeyName,
    /// Delete all keys with the prefix, and break their locks.
    #[arg(long, conflicts_with_all = ["if_revision", "token", "lock", "force"])]
    pub(crate) recursive: bool,
    /// Delete the keys even if the history cannot keep them, so that no rollback can restore them.
    #[arg(long)]
    pub(crate) permanent: bool,
    #[command(flatten)]
    pub(crate) condition: KeyConditionArgs,
    #[command(flatten)]
    pub(crate) write: KeyWriteArgs,
}

/// See [`KeyVerb::List`].
#[derive(Debug, Args)]
pub(crate) struct KeyListArgs {
    /// The beginning of the keys. By default, all keys of the namespace.
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: KeyPrefix,
    /// List the keys as they were at this revision.
    #[arg(long, value_name = "R", value_parser = past_revision)]
    pub(crate) revision: Option<Revision>,
    /// Include the values.
    #[arg(long)]
    pub(crate) values: bool,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`KeyVerb::Watch`].
#[derive(Debug, Args)]
pub(crate) struct KeyWatchArgs {
    #[command(flatten)]
    pub(crate) keys: KeyRangeArgs,
    /// Exit after this many batches of changes.
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<NonZeroU64>,
}

/// See [`KeyVerb::History`].
#[derive(Debug, Args)]
pub(crate) struct KeyHistoryArgs {
    /// The key, which may have been deleted.
    pub(crate) key: KeyName,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`KeyVerb::Diff`].
#[derive(Debug, Args)]
pub(crate) struct KeyDiffArgs {
    #[command(flatten)]
    pub(crate) keys: KeyRangeArgs,
    /// The old revision. By default, the previous version of the key. A prefix needs it.
    #[arg(long, value_name = "R", value_parser = past_revision)]
    pub(crate) from: Option<Revision>,
    /// The new revision. By default, the current one.
    #[arg(long, value_name = "R", value_parser = past_revision)]
    pub(crate) to: Option<Revision>,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`KeyVerb::Rollback`].
#[derive(Debug, Args)]
pub(crate) struct KeyRollbackArgs {
    #[command(flatten)]
    pub(crate) keys: KeyRangeArgs,
    /// The revision to return to.
    #[arg(long, value_name = "R", value_parser = past_revision)]
    pub(crate) to: Revision,
    /// List the keys that would be written, deleted and skipped, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Let a prefix such as `shop` change the keys of `shopping/` as well as those of `shop/`.
    #[arg(long, conflicts_with = "key")]
    pub(crate) any_prefix: bool,
    /// Roll back even if the history cannot keep the current values, so that no rollback can restore them.
    #[arg(long)]
    pub(crate) permanent: bool,
    #[command(flatten)]
    pub(crate) write: KeyWriteArgs,
}

/// See [`KeyVerb::Edit`].
#[derive(Debug, Args)]
pub(crate) struct KeyEditArgs {
    /// The key, which need not exist.
    pub(crate) key: KeyName,
    #[command(flatten)]
    pub(crate) write: KeyWriteArgs,
}

/// See [`KeyVerb::Import`].
#[derive(Debug, Args)]
pub(crate) struct KeyImportArgs {
    /// A JSON file, `-` for the standard input, or a directory: the path of each file in it is a key.
    pub(crate) source: PathBuf,
    /// Put this text before each key. It must end with a slash.
    #[arg(long, value_name = "P", value_parser = folder)]
    pub(crate) prefix: Option<KeyPrefix>,
    #[command(flatten)]
    pub(crate) write: KeyWriteArgs,
}

/// See [`KeyVerb::Export`].
#[derive(Debug, Args)]
pub(crate) struct KeyExportArgs {
    /// The beginning of the keys. By default, all keys of the namespace.
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: KeyPrefix,
    /// Write a file for each key to this new or empty directory. Its path there is the whole key.
    #[arg(long, value_name = "DIR")]
    pub(crate) directory: Option<PathBuf>,
}

/// See [`KeyVerb::Store`].
#[derive(Debug, Args)]
pub(crate) struct KeyStoreArgs {
    /// Set the limit for all keys with their values and comments: 1MiB to 2GiB.
    #[arg(long, value_name = "SIZE", value_parser = store_size)]
    pub(crate) max_size: Option<StoreSize>,
    /// Set the number of earlier versions that the keys with --prefix keep: 0 to 100, or `default`.
    #[arg(long, value_name = "N", value_parser = depth_setting, requires = "prefix")]
    pub(crate) history_depth: Option<DepthSetting>,
    /// The keys that --history-depth applies to.
    #[arg(long, value_name = "P", requires = "history_depth")]
    pub(crate) prefix: Option<KeyPrefix>,
}

/// The depth of the history for a prefix; none removes the setting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DepthSetting(pub(crate) Option<HistoryDepth>);

// === impl KeyRangeArgs ===

impl KeyRangeArgs {
    pub(crate) fn range(&self) -> KeyRange {
        match (&self.key, &self.prefix) {
            (Some(key), _) => key.clone().into(),
            (None, Some(prefix)) => prefix.clone().into(),
            (None, None) => unreachable!("the parser requires a key or a prefix"),
        }
    }

    /// The keys to change. Refuses a forgotten `--prefix`, and the empty prefix that an unset variable gives.
    pub(crate) fn written_range(&self) -> Result<KeyRange, Failure> {
        let range = self.range();
        let problem = if range.as_str().is_empty() {
            "the empty prefix contains all keys of the namespace: name a longer one"
        } else if !range.is_prefix() && range.as_str().ends_with('/') {
            "the key ends with a slash: for all keys below it, use --prefix"
        } else {
            return Ok(range);
        };
        Err(Failure::Usage(problem.to_owned()))
    }
}

// === impl KeyConditionArgs ===

impl KeyConditionArgs {
    /// Adds the conditions to a transaction that writes `key`.
    pub(crate) fn add_to(&self, mut transaction: Transaction, key: &KeyName) -> Transaction {
        if let Some(token) = self.token {
            let lock = self.lock.as_ref().unwrap_or(key);
            transaction = transaction.require(lock.clone(), Requires::Token(token));
        }
        transaction = match self.if_revision {
            None => transaction,
            Some(Revision::ZERO) => transaction.require(key.clone(), Requires::Absent),
            Some(revision) => transaction.require(key.clone(), Requires::Revision(revision)),
        };
        if self.force { transaction.force() } else { transaction }
    }
}

// === impl KeyDeleteArgs ===

impl KeyDeleteArgs {
    /// The prefix of a recursive deletion.
    pub(crate) fn prefix(&self) -> Result<KeyPrefix, Failure> {
        folder(self.key.as_str()).map_err(|problem| Failure::Usage(format!("--recursive: {problem}")))
    }
}

/// Parses a prefix that ends with a slash, so that `app/` cannot be confused with `apple`.
fn folder(text: &str) -> Result<KeyPrefix, String> {
    if !text.ends_with('/') {
        return Err(format!("the prefix must end with a slash, such as \"{text}/\""));
    }
    KeyPrefix::try_from(text).map_err(|problem| problem.to_string())
}

/// In a request, 0 would select the current revision.
fn past_revision(text: &str) -> Result<Revision, &'static str> {
    let revision = text.parse().ok().filter(|revision| *revision != Revision::ZERO);
    revision.ok_or("expected a revision from 1 on, as `quorate key history` prints it")
}

fn store_size(text: &str) -> Result<StoreSize, String> {
    let size: ByteSize = text.parse().map_err(|_| "expected a size such as 512MiB")?;
    StoreSize::try_from(size.as_u64()).map_err(|problem| problem.to_string())
}

fn depth_setting(text: &str) -> Result<DepthSetting, String> {
    if text == "default" {
        return Ok(DepthSetting(None));
    }
    let depth: u32 = text.parse().map_err(|_| "expected a number or `default`")?;
    let depth = HistoryDepth::try_from(depth).map_err(|problem| problem.to_string())?;
    Ok(DepthSetting(Some(depth)))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::Cli;

    fn is_accepted(line: &str) -> bool {
        Cli::try_parse_from(["quorate"].into_iter().chain(line.split_whitespace())).is_ok()
    }

    #[test]
    fn incomplete_and_contradictory_arguments_are_rejected() {
        for (accepted, rejected) in [
            ("key put a -1", "key put a"),
            ("key put a --file f", "key put a 1 --file f"),
            ("key put a 1 --lock b --token 7", "key put a 1 --lock b"),
            ("key delete --recursive a/", "key delete --recursive a/ --token 7"),
            ("key get a --revision 1", "key get a --revision 0"),
            ("key purge --prefix=", "key purge"),
            ("key rollback a --to 7", "key rollback a --prefix a --to 7"),
            ("key import - --prefix a/", "key import - --prefix a"),
            ("key store --max-size 1GiB", "key store --max-size 3GiB"),
            ("key store --history-depth 0 --prefix a", "key store --history-depth 0"),
            ("key store --history-depth default --prefix a", "key store --prefix a"),
            ("lock run a -- ls -n", "lock run a"),
            ("lock run a --lock-delay 0s -- ls", "lock run a --lock-delay 61s -- ls"),
            (
                "lock run a --no-wait -- ls",
                "lock run a --no-wait --wait-timeout 1s -- ls",
            ),
        ] {
            assert!(is_accepted(accepted), "{accepted}");
            assert!(!is_accepted(rejected), "{rejected}");
        }
    }
}
