//! Snapshot commands: save the state of a cluster or of a stopped member, inspect a file, restore a cluster.

mod directory;
mod schedule;
mod target;

use std::{
    fs::Permissions,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
    process::ExitCode,
};

use quorate_client::{ClusterResponse, Reason};
use quorate_server::{
    BackupError, LocalAccess, RestoredAddresses, inspect_snapshot, restore_snapshot, stopped_snapshot, verify_snapshot,
};
use tokio::task::spawn_blocking;

use super::{Context, run_on_this_thread};
use crate::{
    args::{GlobalArgs, OutputFormat, RestoreArgs, SaveArgs, SnapshotArgs, SnapshotVerb},
    failure::Failure,
    output::{self, NewerSnapshotView, SnapshotView},
};
use schedule::Schedule;
use target::{Saved, Target};

pub(super) fn run(mut global: GlobalArgs, args: &SnapshotArgs) -> Result<ExitCode, Failure> {
    let output = global.output;
    let mut floor = 0;
    if let SnapshotVerb::Save(SaveArgs {
        config: Some(config),
        file,
        ..
    }) = &args.verb
    {
        let member = LocalAccess::read(config).map_err(|error| Failure::Usage(error.to_string()))?;
        global.default_to_member(&member)?;
        if member.data_dir.is_some_and(|data| !is_on_other_disk(&data, file)) {
            floor = member.min_free_disk_bytes;
        }
    }
    match &args.verb {
        SnapshotVerb::Save(args) => match args.schedule() {
            Some((every, keep)) => {
                let reserve = floor.saturating_mul(2);
                run_on_this_thread(schedule::run(global, &args.file, Schedule { every, keep, reserve }))?;
                Ok(ExitCode::SUCCESS)
            }
            None => save(global, args),
        },
        SnapshotVerb::Inspect(args) => inspect(&args.file, output),
        SnapshotVerb::Restore(args) => restore(args, output),
    }
}

fn is_on_other_disk(one: &Path, other: &Path) -> bool {
    let devices = [one, other].map(|path| path.metadata().map(|file| file.dev()));
    matches!(devices, [Ok(one), Ok(other)] if one != other)
}

/// Verifies a snapshot file, and prints a summary of its contents.
fn inspect(file: &Path, output: OutputFormat) -> Result<ExitCode, Failure> {
    let summary = inspect_snapshot(file).map_err(|error| Failure::Failed(error.to_string()))?;
    output::print(&SnapshotView::new(file, &summary), output)?;
    Ok(ExitCode::SUCCESS)
}

fn restore(args: &RestoreArgs, output: OutputFormat) -> Result<ExitCode, Failure> {
    let addresses = RestoredAddresses {
        client: args.advertise_client.clone(),
        peer: args.advertise_peer.clone(),
    };
    let file = if args.file.is_dir() {
        let newest = directory::newest(&args.file)?;
        output::print_message(format_args!("restoring {}", newest.display()));
        newest
    } else {
        args.file.clone()
    };
    let summary = restore_snapshot(&file, &args.data_dir, args.storage_engine, addresses);
    let summary = summary.map_err(|error| Failure::Failed(error.to_string()))?;
    output::print(&SnapshotView::new(&args.data_dir, &summary), output)?;
    Ok(ExitCode::SUCCESS)
}

/// Saves the state of the cluster, or of a stopped member.
fn save(global: GlobalArgs, args: &SaveArgs) -> Result<ExitCode, Failure> {
    let output = global.output;
    let target = Target::open(&args.file, args.force)?;
    let is_stream = matches!(target, Target::Stream { .. });
    let saving = async {
        let saved = match &args.data_dir {
            Some(directory) => save_stopped(directory, target).await?,
            None => save_cluster(&Context::open(global)?, target).await?,
        };
        if is_stream {
            // The message must not be mixed into standard output.
            output::print_message(format_args!("wrote a snapshot of {} bytes", saved.len));
            return Ok(());
        }
        print_saved(&args.file, &saved, output)
    };
    run_on_this_thread(saving)?;
    Ok(ExitCode::SUCCESS)
}

fn print_saved(file: &Path, saved: &Saved, format: OutputFormat) -> Result<(), Failure> {
    match &saved.summary {
        Some(summary) => output::print(&SnapshotView::new(file, summary), format),
        None => output::print(&NewerSnapshotView::new(file, saved.len), format),
    }
}

async fn save_cluster(context: &Context, target: Target) -> Result<Saved, Failure> {
    let failed = |error| Failure::from_request_error(&error, &context.endpoints);
    let ClusterResponse { value: mut pieces, .. } = context.send(context.client.save_snapshot()).await?;
    let mut sink = target.begin()?;
    while let Some(piece) = pieces.next_piece().await.map_err(failed)? {
        sink.write(&piece).await?;
    }
    let saved = sink.finish(verify_snapshot).await?;
    // A cluster below feature level 5 records no backups.
    if let Err(error) = context.client.record_backup().await
        && !matches!(error.reason(), Some(Reason::UpgradePending | Reason::Unimplemented))
    {
        output::print_message(format_args!(
            "warning: the snapshot is saved, but `status` may not show it: {error}"
        ));
    }
    Ok(saved)
}

async fn save_stopped(directory: &Path, target: Target) -> Result<Saved, Failure> {
    let failed = |error: BackupError| Failure::Failed(error.to_string());
    let scratch = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(|error| Failure::Failed(format!("cannot create a temporary directory: {error}; set TMPDIR")))?;
    let directory = directory.to_path_buf();
    let scratch_path = scratch.path().to_path_buf();
    let pieces = spawn_blocking(move || stopped_snapshot(&directory, &scratch_path)).await;
    let pieces = pieces
        .map_err(|error| Failure::Failed(error.to_string()))?
        .map_err(failed)?;
    let mut sink = target.begin()?;
    for piece in pieces {
        sink.write(&piece).await?;
    }
    sink.finish(verify_snapshot).await
}
