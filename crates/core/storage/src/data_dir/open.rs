//! Opens or creates the log and the snapshots of a locked directory.

use std::{
    fs::{self, File},
    io,
    panic::{self, AssertUnwindSafe},
    path::Path,
    sync::Arc,
};

use super::{DataDir, DataDirError, FORMAT, Format, JOIN, LONG_RECORDS, SNAPSHOTS, WATERMARK, leftovers};
use crate::{
    Clock, Damage, FileFormat, FileWatermark, Log, LogOpenError, LogParts, LogPosition, LogStore, OnFatal,
    SnapshotStore, Storage, StorageEngine, Writer,
    engine::{
        self, EngineOpenError, LongRecords, Slot,
        segments::SegmentStore,
        sled::{self, SledStore},
    },
    files,
    snapshot::NewestIntact,
};

/// Initializes a new directory. FORMAT is written last: until then all files are leftovers.
///
/// The caller has checked that the directory contains no data.
pub(super) fn create(
    dir: &DataDir,
    format: Format,
    clock: &Arc<dyn Clock>,
    on_fatal: &OnFatal,
) -> Result<Storage, DataDirError> {
    leftovers::remove(&dir.path)?;
    let snapshots = open_snapshots(dir)?;
    let name = dir.engine.name();
    fs::create_dir(dir.path.join(name)).map_err(|error| dir.unwritable(name, error))?;
    let engine = open_engine(dir, format, dir.engine)?;
    let parts = parts(dir, format, engine, clock, on_fatal);
    let (log, writer) = Log::create(parts).map_err(|error| log_error(dir, dir.engine, error))?;
    files::replace(&dir.path.join(FORMAT), &format.seal()).map_err(|error| dir.unwritable(FORMAT, error))?;
    // The directory has its identity now: the join nonce is no longer needed.
    leftovers::remove_file(&dir.path.join(JOIN))?;
    leftovers::remove_file(&dir.refusal_path())?;
    Ok(Storage { log, writer, snapshots })
}

/// Opens a directory that was initialized completely.
pub(super) fn open(
    dir: &DataDir,
    format: Format,
    clock: &Arc<dyn Clock>,
    on_fatal: &OnFatal,
) -> Result<Storage, DataDirError> {
    let engine = find_engine(dir)?;
    files::remove_unfinished(&dir.path).map_err(|error| dir.unwritable("", error))?;
    let snapshots = open_snapshots(dir)?;
    let open = || open_log(dir, format, engine, &snapshots, clock, on_fatal);
    let (log, writer) = match open() {
        Err(DataDirError::Damaged { problem, .. }) if engine == StorageEngine::Sled => {
            tracing::warn!(%problem, "cannot open the raft log: retrying without sled's recovery snapshots");
            sled::move_snapshots_aside(&dir.path.join(engine.name()))
                .map_err(|error| dir.unwritable(engine.name(), error))?;
            open()?
        }
        other => other?,
    };
    Ok(Storage { log, writer, snapshots })
}

/// Returns the engine of the existing log.
fn find_engine(dir: &DataDir) -> Result<StorageEngine, DataDirError> {
    let exists = |engine: &StorageEngine| dir.path.join(engine.name()).is_dir();
    let mut found = StorageEngine::ALL.into_iter().filter(exists);
    match (found.next(), found.next()) {
        (Some(engine), None) => Ok(engine),
        (None, _) => {
            let names = StorageEngine::ALL.map(StorageEngine::name).join(" or ");
            Err(dir.damaged(format!("the raft log is missing: there is no directory {names}")))
        }
        (Some(one), Some(other)) => Err(two_logs(dir, one, other)),
    }
}

fn two_logs(dir: &DataDir, one: StorageEngine, other: StorageEngine) -> DataDirError {
    // An unreadable log counts as data, so that the error never advises moving it away.
    let is_empty = |engine: StorageEngine| {
        let holds_data = engine::data_check(engine)(&dir.path.join(engine.name()));
        holds_data.is_ok_and(|holds_data| !holds_data)
    };
    let advice = match (is_empty(one), is_empty(other)) {
        (true, false) => format!(
            "{one} contains no data, move {} away",
            dir.path.join(one.name()).display()
        ),
        (false, true) => format!(
            "{other} contains no data, move {} away",
            dir.path.join(other.name()).display()
        ),
        (true, true) | (false, false) => {
            "keep the one that this member used last, and move the other one away".to_owned()
        }
    };
    DataDirError::TwoLogs {
        path: dir.path.clone(),
        engines: format!("{one} and {other}"),
        advice,
    }
}

/// Opens the engine and checks the whole log. sled may panic on damaged files, in this thread or in others.
fn open_log(
    dir: &DataDir,
    format: Format,
    engine: StorageEngine,
    snapshots: &SnapshotStore,
    clock: &Arc<dyn Clock>,
    on_fatal: &OnFatal,
) -> Result<(Log, Writer), DataDirError> {
    let open = || {
        let store = open_engine(dir, format, engine)?;
        refuse_missing_snapshot(dir, format, store.as_ref(), snapshots)?;
        let parts = parts(dir, format, store, clock, on_fatal);
        Log::open(parts).map_err(|error| log_error(dir, engine, error))
    };
    panic::catch_unwind(AssertUnwindSafe(open))
        .unwrap_or_else(|_| Err(dir.damaged(format!("{engine}: the engine panicked while it opened the raft log"))))
}

/// Rejects a log that was purged beyond the newest intact snapshot: the state in between is lost.
fn refuse_missing_snapshot(
    dir: &DataDir,
    format: Format,
    log: &dyn LogStore,
    snapshots: &SnapshotStore,
) -> Result<(), DataDirError> {
    // `Log::open` reports an unreadable engine and a damaged position.
    let Ok(Some(Ok(position))) = log
        .load(Slot::Purged)
        .map(|position| position.map(|bytes| LogPosition::open(&bytes)))
    else {
        return Ok(());
    };
    let path = dir.path.join(SNAPSHOTS);
    let NewestIntact { intact, damaged } = snapshots
        .check_newest()
        .map_err(|error| DataDirError::unreadable(&path, io::Error::other(error)))?;
    let directory = path.display();
    let problem = match (intact, damaged) {
        (Some(newest), _) if newest.name().index >= position.index => return Ok(()),
        (Some(newest), 0) => format!(
            "the newest snapshot in {directory} ends with entry {}",
            newest.name().index
        ),
        (Some(newest), _) => format!(
            "the newest snapshot in {directory} is damaged, the one before it ends with entry {}",
            newest.name().index
        ),
        (None, 0) => format!("there is no snapshot in {directory}"),
        (None, _) => format!("all snapshots in {directory} are damaged"),
    };
    Err(DataDirError::SnapshotMissing {
        member: format.identity.member_id,
        purged: position.index,
        problem,
    })
}

fn parts(
    dir: &DataDir,
    format: Format,
    engine: Arc<dyn LogStore>,
    clock: &Arc<dyn Clock>,
    on_fatal: &OnFatal,
) -> LogParts {
    LogParts {
        format,
        format_slot: Box::new(FileFormat::new(dir.path.join(FORMAT))),
        engine,
        watermark: Box::new(FileWatermark::new(dir.path.join(WATERMARK))),
        clock: Arc::clone(clock),
        on_fatal: Arc::clone(on_fatal),
    }
}

fn open_engine(dir: &DataDir, format: Format, engine: StorageEngine) -> Result<Arc<dyn LogStore>, DataDirError> {
    let path = dir.path.join(engine.name());
    let lock = Arc::clone(&dir.lock);
    let opened = match engine {
        StorageEngine::Sled => open_sled(&path, format, lock).map(|store| Arc::new(store) as Arc<dyn LogStore>),
        StorageEngine::Segments => SegmentStore::open(&path, format.segment_bytes, format.feature_level, lock)
            .map(|store| Arc::new(store) as _),
    };
    let opened = opened.and_then(|engine| Ok(LongRecords::open(engine, dir.path.join(LONG_RECORDS))?));
    let opened = opened.map(|store| Arc::new(store) as Arc<dyn LogStore>);
    opened.map_err(|error| match error {
        EngineOpenError::Io(error) if is_refused_write(&error) => dir.unwritable(engine.name(), error),
        EngineOpenError::Io(error) => dir.unreadable(engine.name(), error),
        EngineOpenError::Damaged(problem) => dir.damaged(format!("{engine}: {problem}")),
    })
}

/// Whether the error can only come from a write. Opening an engine both reads and writes.
fn is_refused_write(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::ReadOnlyFilesystem
    )
}

fn open_sled(path: &Path, format: Format, lock: Arc<File>) -> Result<SledStore, EngineOpenError> {
    for leftover in sled::generating_files(path)? {
        tracing::info!(file = %leftover.display(), "removing a leftover file of an interrupted open");
        fs::remove_file(leftover)?;
    }
    SledStore::open(path, format.segment_bytes, format.feature_level, lock)
}

fn open_snapshots(dir: &DataDir) -> Result<SnapshotStore, DataDirError> {
    SnapshotStore::directory(&dir.path.join(SNAPSHOTS)).map_err(|error| dir.unwritable(SNAPSHOTS, error))
}

fn log_error(dir: &DataDir, engine: StorageEngine, error: LogOpenError) -> DataDirError {
    match error {
        // sled reports damage that it finds while reading this way.
        LogOpenError::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            dir.damaged(format!("{engine}: {error}"))
        }
        LogOpenError::Io(error) => dir.unreadable(engine.name(), error),
        LogOpenError::Damaged(damage @ Damage::Watermark(_)) => dir.damaged(damage.to_string()),
        LogOpenError::Damaged(damage) => dir.damaged(format!("{engine}: {damage}")),
    }
}
