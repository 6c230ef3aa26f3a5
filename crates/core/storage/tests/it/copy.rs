//! Tests of copies of data directories.

use std::sync::Arc;

use quorate_storage::{Clock, DataDirCopy, DataDirError, Storage};

use crate::{
    common::{ENGINES, ManualClock, append, entries, identity, ignore_fatal, open_dir, open_dir_with, read_all},
    open::contents,
};

#[test]
fn copy_has_the_same_log_and_the_original_does_not_change() {
    for engine in ENGINES {
        let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let Storage { log, mut writer, .. } = open_dir_with(source.path(), engine).unwrap();
        append(&log, &mut writer, 0..5);
        let in_use = DataDirCopy::make(source.path(), target.path());
        assert!(matches!(in_use, Err(DataDirError::Locked { .. })), "{in_use:?}");
        drop((log, writer));

        let before = contents(source.path());
        let mut copy = DataDirCopy::make(source.path(), target.path()).unwrap();
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::default());
        let Storage { log, writer, .. } = copy.dir.open(identity(), &clock, &ignore_fatal()).unwrap();
        assert_eq!(read_all(&log), entries(0..5));
        assert_eq!(contents(source.path()), before);
        let locked = open_dir(source.path());
        assert!(matches!(locked, Err(DataDirError::Locked { .. })), "{locked:?}");
        drop((log, writer, copy));
        open_dir(source.path()).unwrap();
    }
}
