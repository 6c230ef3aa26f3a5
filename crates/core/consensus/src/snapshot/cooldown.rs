//! The cooldown after a snapshot did not fit the disk.

use std::{io, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Time until the next attempt. Each attempt may write most of the state before the disk is full and it fails.
const COOLDOWN: Duration = Duration::from_secs(30);

/// Postpones snapshots, built or received, while the disk is full. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct FullDiskCooldown {
    /// End of the last cooldown; `None` once the disk had space again.
    until: Arc<Mutex<Option<Instant>>>,
}

// === impl FullDiskCooldown ===

impl FullDiskCooldown {
    /// Starts a cooldown if `error` means that the disk is full. Logs only the first of consecutive failures.
    pub(crate) fn begin_if_full(&self, error: &io::Error) -> bool {
        if error.kind() != io::ErrorKind::StorageFull {
            return false;
        }
        let until = Instant::now() + COOLDOWN;
        if self.lock().replace(until).is_none() {
            tracing::warn!(
                %error,
                retry_after_s = COOLDOWN.as_secs(),
                "postponed a snapshot: the disk is full; the last snapshot and the log are kept"
            );
        }
        true
    }

    /// Returns the end of the cooldown, if there is one now.
    pub(crate) fn ends_at(&self) -> Option<Instant> {
        self.lock().filter(|until| *until > Instant::now())
    }

    /// Ends the cooldown, because a snapshot was written or space was freed.
    pub(crate) fn end(&self) {
        if self.lock().take().is_some() {
            tracing::info!("the disk has space for snapshots again");
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.until.lock()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_full_disk_starts_a_cooldown() {
        let cooldown = FullDiskCooldown::default();
        assert!(!cooldown.begin_if_full(&io::Error::other("a broken disk")));
        assert_eq!(cooldown.ends_at(), None);
        assert!(cooldown.begin_if_full(&io::ErrorKind::StorageFull.into()));
        assert_eq!(cooldown.ends_at(), Some(Instant::now() + COOLDOWN));
        advance(COOLDOWN).await;
        assert_eq!(cooldown.ends_at(), None);
    }
}
