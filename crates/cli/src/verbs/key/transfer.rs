//! `key import` and `key export`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use quorate_client::{
    ClusterResponse, DEADLINE_MAX, Propagation, Reason,
    keys::{Keys, Written},
};
use quorate_model::{
    PageRequest, Revision,
    keys::{KeyEntry, KeyName, KeyPrefix, KeyScope, KeySelection, Transaction, Value, limits::OPERATIONS_MAX},
    limits::REQUEST_LEN_MAX,
};

use super::{Context, STDIN, consul_format, directory, first_event, print_written, read, writer};
use crate::{
    args::{KeyExportArgs, KeyImportArgs},
    failure::Failure,
    output::{self, KeyChange, count_text},
};

/// The maximum length of an imported file, in bytes: enough for a full store of the default size. A path such as
/// `/dev/zero` must not fill the memory.
const FILE_LEN_MAX: usize = 512 << 20;

/// The bytes of a request that are left for its operations. The rest is for its namespace, comment and request key.
const OPERATIONS_LEN_MAX: usize = REQUEST_LEN_MAX - (1 << 10);

/// The most bytes that the encoding of an operation adds to its key and its value.
const OPERATION_OVERHEAD: usize = 32;

/// The number of watches that an export opens, if they reach members that lag behind.
const WATCHES_MAX: usize = 3;

/// The additional time for the rules of the token. A member waits 2 s for a peer that hangs before it reports them, and
/// an attempt has a third of the deadline.
const RULES_EXTRA_TIME: Duration = Duration::from_secs(6);

/// A key of a file or a directory, before its name is checked.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Imported {
    pub(super) name: String,
    pub(super) value: Value,
    pub(super) flags: u64,
}

/// A key with its value and its flags.
type Put = (KeyName, (Value, u64));

pub(super) async fn import(context: &Context, args: &KeyImportArgs) -> Result<(), Failure> {
    let puts = read_source(args)?;
    let batches = batches(&puts);
    let keys = writer(context, &args.write);
    let transactions: Vec<Transaction> = batches.iter().map(|batch| transaction_of(&keys, batch)).collect();
    if batches.len() > 1 {
        preview(context, &keys, &transactions).await?;
        let keys = puts.len();
        let transactions = batches.len();
        output::print_message(format_args!(
            "{keys} keys do not fit into one transaction: writing {transactions}, and readers see each of them"
        ));
    }
    let mut total = None;
    let mut done = 0;
    let mut before = None;
    for (batch, transaction) in batches.iter().zip(transactions) {
        let response = context.send_write(&args.write.wait, keys.transact(transaction)).await;
        let mut response = response.inspect_err(|_| {
            if let Some(before) = before {
                let all = puts.len();
                output::print_message(format_args!(
                    "{done} of {all} keys were imported, after revision {before}; a repetition is safe"
                ));
            }
        })?;
        response.value.revision_before = before;
        if before.is_none() && response.value.changed > 0 {
            before = Some(Revision::new(response.value.revision.get().saturating_sub(1)));
        }
        total = Some(add(total, response));
        done += batch.len();
    }
    total.map_or(Ok(()), |total| print_written(context, &total, KeyChange::Written))
}

fn transaction_of(keys: &Keys, puts: &[Put]) -> Transaction {
    let add_put = |transaction: Transaction, (name, (value, flags)): &Put| {
        transaction.put_with_flags(name.clone(), value.clone(), *flags)
    };
    puts.iter().fold(keys.transaction(), add_put)
}

/// Fails if one of the transactions would be refused. During an upgrade, a member may be too old to tell.
async fn preview(context: &Context, keys: &Keys, transactions: &[Transaction]) -> Result<(), Failure> {
    match keys.preview_import(transactions).await {
        Err(error) if error.reason() != Some(Reason::Unimplemented) => {
            output::print_message(format_args!(
                "nothing was imported; the check ends at the first error, so later keys are not counted"
            ));
            Err(context.failure(&error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Reads and checks all keys. Of two with the same name, the later one counts.
fn read_source(args: &KeyImportArgs) -> Result<Vec<Put>, Failure> {
    let source = &args.source;
    let invalid = |problem| Failure::Usage(format!("{}: {problem}", source.display()));
    let imported = if source.as_os_str() != STDIN && source.is_dir() {
        directory::read(source)?
    } else {
        consul_format::parse(&read(source, FILE_LEN_MAX)?).map_err(invalid)?
    };
    let prefix = args.prefix.as_ref().map_or("", KeyPrefix::as_str);
    let mut puts = BTreeMap::new();
    let mut repeated = BTreeSet::new();
    for Imported { name, value, flags } in imported {
        let key = KeyName::try_from(format!("{prefix}{name}").as_str());
        let key = key.map_err(|problem| invalid(problem.to_string()))?;
        if puts.insert(key, (value, flags)).is_some() {
            repeated.insert(name);
        }
    }
    if let Some(first) = repeated.first() {
        let source = source.display();
        let count = count_text(repeated.len() as u64, "key");
        output::print_message(format_args!(
            "{source} has {count} more than once, such as {first:?}: the last value counts"
        ));
    }
    Ok(puts.into_iter().collect())
}

/// Splits the keys into transactions: at least one.
fn batches(puts: &[Put]) -> Vec<&[Put]> {
    let mut batches = Vec::new();
    let mut start = 0;
    let mut len = 0;
    for (index, (name, (value, _))) in puts.iter().enumerate() {
        let added = name.as_str().len() + value.len() + OPERATION_OVERHEAD;
        if index - start == OPERATIONS_MAX || len + added > OPERATIONS_LEN_MAX {
            batches.push(&puts[start..index]);
            start = index;
            len = 0;
        }
        len += added;
    }
    batches.push(&puts[start..]);
    batches
}

/// The result of consecutive transactions. A propagation that is incomplete stays.
fn add(earlier: Option<ClusterResponse<Written>>, mut last: ClusterResponse<Written>) -> ClusterResponse<Written> {
    if let Some(ClusterResponse { value: earlier, .. }) = earlier {
        let total = &mut last.value;
        total.changed += earlier.changed;
        total.revision = total.revision.max(earlier.revision);
        if !earlier.propagation.as_ref().is_none_or(Propagation::is_complete) {
            total.propagation = earlier.propagation;
        }
    }
    last
}

pub(super) async fn export(context: &Context, args: &KeyExportArgs) -> Result<(), Failure> {
    let mut entries = read_at_one_revision(context, &args.prefix).await?;
    check_readable(context, &args.prefix).await?;
    // They exist only while they are held, and an import would make them permanent.
    entries.retain(|entry| !entry.is_ephemeral());
    let Some(root) = &args.directory else {
        return output::write(&mut io::stdout(), &consul_format::format(&entries));
    };
    directory::write(root, &entries)?;
    let count = count_text(entries.len() as u64, "key");
    output::print_message(format_args!("exported {count} to {}", root.display()));
    let with_flags = entries.iter().filter(|entry| entry.flags != 0).count();
    if with_flags > 0 {
        let count = count_text(with_flags as u64, "key");
        output::print_message(format_args!("the files lack the flags of {count}"));
    }
    Ok(())
}

/// Members leave out the keys that the token may not read, so an incomplete export would look complete.
async fn check_readable(context: &Context, prefix: &KeyPrefix) -> Result<(), Failure> {
    let deadline = (context.timeout + RULES_EXTRA_TIME).min(DEADLINE_MAX);
    let client = context.builder.clone().discover(false).deadline(deadline).build();
    let report = client.map_err(|error| context.failure(&error))?.access_report().await;
    let report = report.map_err(|error| context.failure(&error))?.value;
    let scope = KeyScope::new(context.namespace.clone(), prefix.clone());
    let rules = report.key_rules.iter();
    let readable: BTreeSet<KeyScope> = rules.filter_map(|rule| rule.pattern().restrict(&scope)).collect();
    if !report.status.enforced || readable.contains(&scope) {
        return Ok(());
    }
    if readable.is_empty() {
        return Err(Failure::Failed(format!(
            "the token may read none of these keys: it needs the rule `key-read {scope}`"
        )));
    }
    let parts: Vec<String> = readable.iter().map(ToString::to_string).collect();
    output::print_message(format_args!(
        "the export may be incomplete: of {scope}, the token may read only {}",
        parts.join(", ")
    ));
    Ok(())
}

/// Reads keys with all writes that were acknowledged before. The pages of a list may be of different revisions, but the
/// first event of a watch is not.
async fn read_at_one_revision(context: &Context, prefix: &KeyPrefix) -> Result<Vec<Arc<KeyEntry>>, Failure> {
    let keys = context.keys();
    let page = PageRequest::new(1, None);
    let listed = keys.list_page(prefix, KeySelection::All, false, &page).await;
    let current = listed.map_err(|error| context.failure(&error))?.header.revision;
    for _ in 0..WATCHES_MAX {
        let mut watcher = keys.watch(prefix.clone().into());
        let event = first_event(context, &mut watcher).await;
        watcher.close().await;
        let event = event?;
        if event.revision >= current {
            return Ok(event
                .changes
                .iter()
                .filter_map(|version| version.entry().cloned())
                .collect());
        }
    }
    Err(Failure::Unavailable(format!(
        "the member has not reached revision {current}: retry, or select another one with --endpoints"
    )))
}

#[cfg(test)]
mod tests {
    use quorate_model::keys::limits::VALUE_LEN_MAX;

    use super::*;

    fn batch_lens(count: usize, value_len: usize) -> Vec<usize> {
        let put = ("a".parse().unwrap(), (Value::new(vec![0; value_len]).unwrap(), 0));
        batches(&vec![put; count]).iter().map(|batch| batch.len()).collect()
    }

    #[test]
    fn keys_are_split_at_the_limits_of_a_transaction() {
        assert_eq!(batch_lens(0, 1), [0]);
        assert_eq!(batch_lens(1_000, 1), [1_000]);
        assert_eq!(batch_lens(2_001, 1), [1_000, 1_000, 1]);
        assert_eq!(batch_lens(2, VALUE_LEN_MAX), [1, 1]);
        assert_eq!(batch_lens(3, VALUE_LEN_MAX - 1_000), [2, 1]);
    }
}
