//! Key commands.

mod consul_format;
mod diff;
mod directory;
mod edit;
mod transfer;
mod undo;

use std::{
    fs::File,
    io::{self, Read as _},
    num::NonZeroU64,
    os::unix::ffi::OsStrExt as _,
    path::Path,
    sync::Arc,
};

use quorate_client::{
    ClusterResponse, Error,
    keys::{KeyEvent, KeyWatcher, Keys, Written},
};
use quorate_model::{
    PageRequest,
    keys::{KeyEntry, KeyName, KeySelection, Value, limits::VALUE_LEN_MAX},
};
use tokio::time::timeout;

use super::{Context, change::require_propagated, watch::print_line};
use crate::{
    args::{
        KeyArgs, KeyDeleteArgs, KeyGetArgs, KeyListArgs, KeyPutArgs, KeyStoreArgs, KeyVerb, KeyWatchArgs, KeyWriteArgs,
        OutputFormat,
    },
    failure::Failure,
    output::{self, KeyChange, KeyStoreView, KeyView, KeyWatchView, KeysView, KeysWrittenView, VersionsView},
    signals::Signals,
};

/// The path that stands for the standard input.
const STDIN: &str = "-";

pub(super) async fn run(context: &Context, args: &KeyArgs) -> Result<(), Failure> {
    match &args.verb {
        KeyVerb::Get(args) => get(context, args).await,
        KeyVerb::Put(args) => put(context, args).await,
        KeyVerb::Delete(args) => delete(context, args).await,
        KeyVerb::List(args) => list(context, args).await,
        KeyVerb::Watch(args) => watch(context, args).await,
        KeyVerb::History(args) => {
            let keys = context.keys().consistency(args.read.consistency);
            let response = context.send(keys.versions(&args.key)).await?;
            context.print(&VersionsView::from(&response))
        }
        KeyVerb::Diff(args) => diff::run(context, args).await,
        KeyVerb::Rollback(args) => undo::rollback(context, args).await,
        KeyVerb::Purge(args) => undo::purge(context, args.written_range()?).await,
        KeyVerb::Edit(args) => edit::run(context, args).await,
        KeyVerb::Import(args) => transfer::import(context, args).await,
        KeyVerb::Export(args) => transfer::export(context, args).await,
        KeyVerb::Store(args) => store(context, args).await,
    }
}

async fn get(context: &Context, args: &KeyGetArgs) -> Result<(), Failure> {
    let keys = context.keys().consistency(args.read.consistency);
    let failure = |error| context.failure(&error);
    let response: ClusterResponse<Arc<KeyEntry>> = if let Some(revision) = args.revision {
        keys.get_at(&args.key, revision).await.map_err(failure)?
    } else {
        let ClusterResponse { header, value } = keys.get(&args.key).await.map_err(failure)?;
        let value = value.ok_or_else(|| no_key(context, &args.key))?;
        ClusterResponse { header, value }
    };
    if context.output == OutputFormat::Json {
        return context.print(&KeyView::from(&response));
    }
    output::print_bytes(&response.value.value)
}

async fn put(context: &Context, args: &KeyPutArgs) -> Result<(), Failure> {
    let value = match args.value.as_ref().filter(|value| *value != STDIN) {
        Some(value) => Value::new(value.as_bytes().to_vec()).map_err(|problem| Failure::Usage(problem.to_string()))?,
        None => read_value(args.file.as_deref().unwrap_or(Path::new(STDIN)))?,
    };
    let keys = writer(context, &args.write);
    let transaction = args.condition.add_to(keys.transaction(), &args.key);
    let transaction = transaction.put_with_flags(args.key.clone(), value, args.flags);
    let response = context.send_write(&args.write.wait, keys.transact(transaction)).await?;
    print_written(context, &response, KeyChange::Written)
}

async fn delete(context: &Context, args: &KeyDeleteArgs) -> Result<(), Failure> {
    let keys = writer(context, &args.write).undoable(!args.permanent);
    let wait = &args.write.wait;
    let response = if args.recursive {
        undo::send_removal(context, wait, true, keys.delete_prefix(args.prefix()?)).await?
    } else {
        let transaction = args.condition.add_to(keys.transaction(), &args.key);
        let transaction = transaction.delete(args.key.clone());
        undo::send_removal(context, wait, false, keys.transact(transaction)).await?
    };
    print_written(context, &response, KeyChange::Deleted)?;
    if response.value.changed > 0 {
        return Ok(());
    }
    if args.recursive {
        let prefix = args.key.as_str();
        let namespace = &context.namespace;
        return Err(Failure::NotFound(format!(
            "no key begins with {prefix:?} in namespace {namespace}"
        )));
    }
    Err(no_key(context, &args.key))
}

async fn list(context: &Context, args: &KeyListArgs) -> Result<(), Failure> {
    let keys = context.keys().consistency(args.read.consistency);
    let selection = args.revision.map_or(KeySelection::All, KeySelection::At);
    let mut entries = Vec::new();
    let mut after = None;
    loop {
        let page = PageRequest::new(0, after);
        let request = keys.list_page(&args.prefix, selection, args.values, &page);
        let ClusterResponse { header, value: page } = context.send(request).await?;
        entries.extend(page.entries.into_iter().zip(page.sizes));
        after = page.next;
        if after.is_none() {
            return context.print(&KeysView::of_keys(&header, &entries, args.values));
        }
    }
}

/// Prints changes until the process receives a signal to stop, the reader closes stdout, or `--count` is reached.
async fn watch(context: &Context, args: &KeyWatchArgs) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    let keys = context.discovering_client()?.keys(context.namespace.clone());
    let mut watcher = keys.watch(args.keys.range());
    let printing = async {
        let mut batches_left = args.count.map(NonZeroU64::get);
        let mut event = first_event(context, &mut watcher).await?;
        while print_line(context, &KeyWatchView::from(&event)).await? {
            batches_left = batches_left.map(|left| left - u64::from(event.reset.is_none()));
            if batches_left == Some(0) {
                break;
            }
            event = watcher.next().await.map_err(|error| context.failure(&error))?;
        }
        Ok(())
    };
    let end = tokio::select! {
        end = printing => end,
        () = signals.next() => Ok(()),
        () = output::stdout_closed() => Ok(()),
    };
    watcher.close().await;
    end
}

/// Waits for the state with which a watch begins. The watcher itself retries without a time limit.
async fn first_event(context: &Context, watcher: &mut KeyWatcher) -> Result<KeyEvent, Failure> {
    let silent = |_| {
        let message = format!("no member sent the keys within {:.1?} (--timeout)", context.timeout);
        Err(Error::Deadline { message })
    };
    let event = timeout(context.timeout, watcher.next()).await.unwrap_or_else(silent);
    event.map_err(|error| context.failure(&error))
}

async fn store(context: &Context, args: &KeyStoreArgs) -> Result<(), Failure> {
    let keys = context.keys();
    if let Some(size) = args.max_size {
        context.send(keys.set_store_size(size)).await?;
    }
    if let (Some(depth), Some(prefix)) = (args.history_depth, &args.prefix) {
        let transaction = keys.transaction().set_history_depth(prefix.clone(), depth.0);
        context.send(keys.transact(transaction)).await?;
    }
    let mut view = KeyStoreView::from(&context.send(keys.store()).await?);
    // A failed read of the usage must not fail a change that has succeeded.
    if context.output != OutputFormat::Json
        && let Ok(usage) = context.client.usage(None, 0).await
    {
        view.prefixes = output::prefix_table(&usage.value.prefixes);
    }
    context.print(&view)
}

/// The keys of the namespace, for writes with these options.
fn writer(context: &Context, args: &KeyWriteArgs) -> Keys {
    with_options(context.keys(), args)
}

fn with_options(keys: Keys, args: &KeyWriteArgs) -> Keys {
    let keys = keys.comment(args.comment.clone());
    match args.wait.propagate() {
        Some(propagate) => keys.propagate(propagate),
        None => keys,
    }
}

fn print_written(context: &Context, response: &ClusterResponse<Written>, change: KeyChange) -> Result<(), Failure> {
    if let Some(before) = response.value.revision_before {
        output::print_message(format_args!(
            "this took several transactions: the revision before the first is {before}"
        ));
    }
    context.print(&KeysWrittenView::new(response, change))?;
    require_propagated(response.value.propagation.as_ref())
}

fn no_key(context: &Context, key: &KeyName) -> Failure {
    let key = key.as_str();
    let namespace = &context.namespace;
    Failure::NotFound(format!("key {key:?} not found in namespace {namespace}"))
}

/// Reads a file or the standard input as a value.
fn read_value(path: &Path) -> Result<Value, Failure> {
    Value::new(read(path, VALUE_LEN_MAX)?).map_err(|problem| Failure::Usage(problem.to_string()))
}

/// Reads a file or the standard input, unless it has more than `len_max` bytes.
fn read(path: &Path, len_max: usize) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let limit = len_max as u64 + 1;
    let result = if path == Path::new(STDIN) {
        io::stdin().take(limit).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes))
    };
    if result.map_err(|error| file_failure("read", path, &error))? > len_max {
        let problem = format!("{}: over the limit of {len_max} bytes: split it", path.display());
        return Err(Failure::Usage(problem));
    }
    Ok(bytes)
}

fn file_failure(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot {action} {}: {error}", path.display()))
}
