//! Tests of opening data directories: leftovers, errors, and that a rejected directory is not changed.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use quorate_model::{
    ClusterId, FeatureLevel, Identity, JoinNonce, MemberId,
    envelope::{self, Kind},
};
use quorate_storage::{DataDir, DataDirError, Storage, StorageEngine};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
use tempfile::TempDir;

use crate::common::{ENGINES, append, drive, entries, identity, open_dir, open_dir_as, open_dir_with, read_all};

/// Creates a directory with a closed log of five entries.
fn used_dir() -> TempDir {
    used_dir_with(StorageEngine::Sled)
}

fn used_dir_with(engine: StorageEngine) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let Storage { log, mut writer, .. } = open_dir_with(dir.path(), engine).unwrap();
    append(&log, &mut writer, 0..5);
    drive(&mut writer, log.close()).unwrap();
    dir
}

/// Returns all files below `dir` with their content.
pub(crate) fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
            found.insert(path, Vec::new());
        } else {
            found.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    found
}

/// Opens a directory, which must fail without changing it, and returns the error.
pub(crate) fn refused(dir: &Path) -> DataDirError {
    let before = contents(dir);
    let error = open_dir(dir).unwrap_err();
    assert_eq!(contents(dir), before, "{error}");
    error
}

#[test]
fn missing_directory_is_created_with_its_parents() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a/b");
    assert_eq!(DataDir::lock(&path).unwrap().identity(), None);
    open_dir(&path).unwrap();
}

#[test]
fn directory_in_use_is_rejected_with_its_path() {
    let dir = used_dir();
    let storage = open_dir(dir.path()).unwrap();
    // The DataDir was dropped, but the open log holds the lock.
    let error = open_dir(dir.path()).unwrap_err();
    assert!(matches!(error, DataDirError::Locked { .. }), "{error}");
    assert!(error.to_string().contains(&dir.path().display().to_string()));
    drop(storage);
    open_dir(dir.path()).unwrap();
}

#[test]
fn foreign_directory_is_rejected_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("family.jpg"), "picture").unwrap();
    let error = refused(dir.path());
    assert!(matches!(error, DataDirError::Foreign { .. }), "{error}");
    assert!(error.to_string().contains("family.jpg"));

    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("sled")).unwrap();
    let error = refused(dir.path());
    assert!(
        matches!(error, DataDirError::Foreign { .. }),
        "a sled directory without our LOCK did not count as foreign: {error}"
    );

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("FORMAT"), "a text file").unwrap();
    assert!(matches!(refused(dir.path()), DataDirError::Foreign { .. }));
    assert!(matches!(
        open_dir(&dir.path().join("FORMAT")),
        Err(DataDirError::Foreign { .. })
    ));
}

#[test]
fn new_file_system_counts_as_an_empty_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    open_dir(dir.path()).unwrap();
    assert!(dir.path().join("lost+found").exists());
}

#[test]
fn directory_of_another_owner_is_rejected_unchanged() {
    let dir = used_dir();
    let before = contents(dir.path());
    let other_cluster = Identity {
        cluster_id: ClusterId::new(2),
        ..identity()
    };
    let other_member = Identity {
        member_id: MemberId::try_from(8).unwrap(),
        ..identity()
    };
    for other in [other_cluster, other_member] {
        let error = open_dir_as(dir.path(), other).unwrap_err();
        assert!(matches!(error, DataDirError::OtherIdentity { .. }), "{error}");
        assert!(error.to_string().contains(&identity().to_string()) && error.to_string().contains(&other.to_string()));
    }
    assert_eq!(contents(dir.path()), before);
}

#[test]
fn newer_format_is_rejected_unchanged() {
    let dir = used_dir();
    // The format is the feature level plus 1.
    let supported = FeatureLevel::NEWEST.get() + 1;
    let newer = envelope::seal(Kind::Format, supported + 1, &"unknown content").unwrap();
    fs::write(dir.path().join("FORMAT"), newer).unwrap();
    let error = refused(dir.path());
    assert!(
        matches!(error, DataDirError::NewerFormat { found, known, .. } if (found, known) == (supported + 1, supported)),
        "{error}"
    );
}

#[test]
fn directory_of_a_removed_member_is_rejected_unchanged() {
    let dir = used_dir();
    DataDir::lock(dir.path()).unwrap().mark_removed().unwrap();
    let error = refused(dir.path()).to_string();
    let member = identity().member_id;
    assert!(
        error.contains(&format!("member {member} was removed")) && error.contains("wipe"),
        "{error}"
    );
}

#[test]
fn data_of_a_removed_member_is_set_aside_after_an_interruption_at_any_step() {
    let steps = ["sled", "segments", "long", "snapshots", "watermark", "FORMAT"];
    for done in 0..=steps.len() {
        let dir = used_dir();
        assert_eq!(DataDir::set_aside_if_removed(dir.path()).unwrap(), None);
        DataDir::lock(dir.path()).unwrap().mark_removed().unwrap();
        let former = dir.path().join("former");
        let target = former.join(format!("{}-{}", identity().cluster_id, identity().member_id));
        fs::create_dir_all(&target).unwrap();
        for name in steps[..done].iter().filter(|name| dir.path().join(name).exists()) {
            fs::rename(dir.path().join(name), target.join(name)).unwrap();
        }
        assert!(DataDir::set_aside_if_removed(dir.path()).unwrap().is_some());
        let emptied = DataDir::lock(dir.path()).unwrap();
        assert_eq!((emptied.identity(), emptied.has_former_data()), (None, true));
        assert_eq!(DataDir::lock(&target).unwrap().identity(), Some(identity()));
    }
}

#[test]
fn only_the_data_of_the_latest_removal_is_kept() {
    let dir = used_dir();
    let name = format!("former/{}-77", identity().cluster_id);
    let (earlier, saved) = (dir.path().join(&name), dir.path().join(format!("{name}.copy")));
    for directory in [&earlier, &saved] {
        fs::create_dir_all(directory).unwrap();
        fs::write(directory.join("FORMAT"), "").unwrap();
    }
    DataDir::lock(dir.path()).unwrap().mark_removed().unwrap();
    let latest = DataDir::set_aside_if_removed(dir.path()).unwrap().unwrap();
    assert_eq!(
        [&earlier, &saved, &latest].map(|path| path.exists()),
        [false, true, true]
    );
}

#[test]
fn format_file_has_golden_bytes() {
    let dir = used_dir();
    let golden = [
        0x5E, 6, 1, 0, 7, 0, 0, 0, 0x2A, 0xED, 0x54, 0xBA, 252, 0, 0, 0x80, 0, 0xC1, 7,
    ];
    assert_eq!(fs::read(dir.path().join("FORMAT")).unwrap(), golden);
}

#[test]
fn damaged_format_is_rejected() {
    let dir = used_dir();
    let mut bytes = fs::read(dir.path().join("FORMAT")).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(dir.path().join("FORMAT"), bytes).unwrap();
    assert!(matches!(refused(dir.path()), DataDirError::Damaged { .. }));
}

#[test]
fn interrupted_first_open_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    drop(DataDir::lock(dir.path()).unwrap());
    fs::create_dir_all(dir.path().join("sled/blobs")).unwrap();
    fs::write(dir.path().join("sled/db"), "half of it").unwrap();
    fs::create_dir(dir.path().join("snapshots")).unwrap();
    fs::write(dir.path().join("FORMAT.tmp"), "half").unwrap();
    fs::write(dir.path().join("watermark.tmp"), "half").unwrap();
    let Storage { log, mut writer, .. } = open_dir(dir.path()).unwrap();
    append(&log, &mut writer, 0..3);
    assert!(!dir.path().join("FORMAT.tmp").exists());
}

#[test]
fn leftovers_of_an_interrupted_open_are_removed() {
    let dir = used_dir();
    let generating = dir.path().join("sled/snap.00000000000000FF.generating");
    fs::write(&generating, "half of a snapshot").unwrap();
    fs::write(dir.path().join("snapshots/half.tmp"), "half").unwrap();
    fs::write(dir.path().join("watermark.tmp"), "half").unwrap();
    let storage = open_dir(dir.path()).unwrap();
    assert_eq!(read_all(&storage.log), entries(0..5));
    for leftover in [
        generating,
        dir.path().join("snapshots/half.tmp"),
        dir.path().join("watermark.tmp"),
    ] {
        assert!(!leftover.exists(), "{}", leftover.display());
    }
}

#[test]
fn damaged_recovery_snapshots_of_sled_are_moved_aside() {
    let dir = used_dir();
    // A second open writes a recovery snapshot.
    drop(open_dir(dir.path()).unwrap());
    let snaps: Vec<_> = fs::read_dir(dir.path().join("sled"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("snap."))
        .collect();
    assert_ne!(snaps.len(), 0);
    for snap in &snaps {
        let mut bytes = fs::read(snap).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0xFF;
        fs::write(snap, bytes).unwrap();
    }
    let storage = open_dir(dir.path()).unwrap();
    assert_eq!(read_all(&storage.log), entries(0..5));
}

#[test]
fn emptied_or_missing_database_is_rejected() {
    let damage: [fn(&Path); 4] = [
        |dir| fs::write(dir.join("sled/db"), "").unwrap(),
        |dir| fs::remove_file(dir.join("sled/db")).unwrap(),
        |dir| fs::remove_dir_all(dir.join("sled")).unwrap(),
        |dir| fs::remove_file(dir.join("watermark")).unwrap(),
    ];
    for (number, damage) in damage.into_iter().enumerate() {
        let dir = used_dir();
        damage(dir.path());
        let error = open_dir(dir.path()).unwrap_err();
        assert!(
            matches!(error, DataDirError::Damaged { .. }),
            "damage {number}: {error}"
        );
        let message = error.to_string();
        assert!(
            message.contains("join again as a new member") && message.contains("--replace 7"),
            "{message}"
        );
    }
}

#[test]
fn existing_log_keeps_its_engine() {
    for (engine, other) in [(ENGINES[0], ENGINES[1]), (ENGINES[1], ENGINES[0])] {
        let dir = used_dir_with(engine);
        let storage = open_dir_with(dir.path(), other).unwrap();
        assert_eq!(read_all(&storage.log), entries(0..5));
    }
}

#[test]
fn emptied_or_missing_segments_are_rejected() {
    let damage: [fn(&Path); 4] = [
        |dir| fs::write(first_segment(dir), "").unwrap(),
        |dir| fs::write(first_segment(dir), vec![0; 8 << 20]).unwrap(),
        |dir| fs::remove_file(first_segment(dir)).unwrap(),
        |dir| fs::remove_dir_all(dir.join("segments")).unwrap(),
    ];
    for (number, damage) in damage.into_iter().enumerate() {
        let dir = used_dir_with(StorageEngine::Segments);
        damage(dir.path());
        let error = open_dir(dir.path()).unwrap_err();
        assert!(
            matches!(error, DataDirError::Damaged { .. }),
            "damage {number}: {error}"
        );
    }
}

fn first_segment(dir: &Path) -> PathBuf {
    dir.join("segments/00000000000000000001.log")
}

#[test]
fn directory_with_a_blob_is_rejected() {
    let dir = used_dir();
    fs::write(dir.path().join("sled/blobs/123"), "blob").unwrap();
    assert!(matches!(open_dir(dir.path()), Err(DataDirError::Damaged { .. })));
}

#[test]
fn flipped_bytes_in_the_database_are_detected_or_harmless() {
    // Enough records for log data in most of the file.
    let dir = tempfile::tempdir().unwrap();
    let Storage { log, mut writer, .. } = open_dir(dir.path()).unwrap();
    append(&log, &mut writer, 0..500);
    drive(&mut writer, log.close()).unwrap();
    drop((log, writer));
    let db = dir.path().join("sled/db");
    let intact = fs::read(&db).unwrap();
    let used = intact.iter().rposition(|byte| *byte != 0).unwrap();
    let mut refused = 0;
    for step in 0..12 {
        let mut bytes = intact.clone();
        bytes[used * step / 12 + 7] ^= 0x20;
        fs::write(&db, bytes).unwrap();
        for snap in fs::read_dir(dir.path().join("sled")).unwrap() {
            let snap = snap.unwrap().path();
            if snap.file_name().unwrap().to_string_lossy().contains("snap.") {
                fs::remove_file(snap).unwrap();
            }
        }
        match open_dir(dir.path()) {
            Ok(storage) => assert_eq!(read_all(&storage.log), entries(0..500), "step {step}"),
            Err(DataDirError::Damaged { .. }) => refused += 1,
            Err(other) => panic!("step {step}: {other}"),
        }
    }
    assert!(refused > 0, "no flipped byte was detected");
}

#[test]
fn unwritable_directory_is_reported() {
    assert!(matches!(
        open_dir(Path::new("/proc/no/such")),
        Err(DataDirError::Unwritable { .. })
    ));
}

#[test]
fn directory_without_permissions_is_reported() {
    let check = || {
        // Without its capabilities, permissions also apply to root. This affects only the current thread.
        let none = CapabilitySet::empty();
        let sets = CapabilitySets {
            effective: none,
            permitted: none,
            inheritable: none,
        };
        set_capabilities(None, sets).unwrap();
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o500)).unwrap();
        assert!(matches!(open_dir(dir.path()), Err(DataDirError::Unwritable { .. })));
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o000)).unwrap();
        assert!(matches!(open_dir(dir.path()), Err(DataDirError::Unreadable { .. })));
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o700)).unwrap();
    };
    std::thread::scope(|scope| drop(scope.spawn(check)));
}

#[test]
fn existing_directory_and_its_entries_become_private() {
    let dir = used_dir();
    let entries = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let paths: Vec<PathBuf> = entries.chain([dir.path().to_owned()]).collect();
    for path in &paths {
        fs::set_permissions(path, fs::Permissions::from_mode(0o775)).unwrap();
    }
    DataDir::lock(dir.path()).unwrap();
    for path in &paths {
        let mode = fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{}", path.display());
    }
}

#[test]
fn join_nonce_is_removed_when_the_directory_gets_its_identity() {
    let dir = tempfile::tempdir().unwrap();
    let nonce = JoinNonce::new(u128::MAX - 5);
    {
        let dir = DataDir::lock(dir.path()).unwrap();
        assert_eq!(dir.join_nonce().unwrap(), None);
        dir.save_join_nonce(nonce).unwrap();
    }
    assert_eq!(DataDir::lock(dir.path()).unwrap().join_nonce().unwrap(), Some(nonce));
    drop(open_dir(dir.path()).unwrap());
    assert_eq!(DataDir::lock(dir.path()).unwrap().join_nonce().unwrap(), None);
}

#[test]
fn free_bytes_returns_the_free_space() {
    let dir = tempfile::tempdir().unwrap();
    assert!(DataDir::lock(dir.path()).unwrap().free_bytes().unwrap() > 0);
}
