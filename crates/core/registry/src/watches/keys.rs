//! The stream of a client that watches keys.

use std::{fmt, sync::Arc, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{Consistency, Epoch, Permission, ResetReason, ResumePoint, Revision, keys::KeyScope};
use quorate_state::Rejection;
use quorate_watch::{AckBeyondSent, KeyPart, KeySession, KeyTarget, KeyUpdate};
use tokio::time::Interval;

use super::{
    Parts, STATE_RETRY_AFTER, Watcher,
    access::{TIMEOUT, WatchAccess},
    catch_up::{CatchUp, FreshnessMark},
    progress_timer,
};
use crate::{CallerRegistry, Error, Share, access::Needs};

/// The most keys that a stream collects on the runtime. That takes a fraction of a millisecond.
const SMALL_STATE_KEYS_MAX: usize = 2_000;

/// A message for a client that watches keys.
#[derive(Debug)]
pub enum KeyWatchUpdate {
    /// A part of the whole state, or of the changes of one revision.
    Part(KeyPart),
    /// All changes up to a revision have been sent.
    Progress {
        /// The epoch.
        epoch: Epoch,
        /// The revision.
        revision: Revision,
        /// The maximum staleness of that revision, if it is known.
        staleness: Option<Duration>,
    },
    /// No message yet: the front end has to call [`KeyWatch::load_state`] before it asks for the next one.
    NeedsLargeState(ResetReason),
}

/// The stream of a client that watches keys. Dropping it without [`KeyWatch::close`] counts as a disconnect.
pub struct KeyWatch {
    session: KeySession,
    target: Arc<KeyTarget>,
    consensus: Consensus,
    caller: CallerRegistry,
    access: WatchAccess,
    catch_up: CatchUp<Consensus>,
    progress_timer: Interval,
    is_progress_due: bool,
    freshness_mark: FreshnessMark,
    /// The changes up to this revision were made before the stream was opened.
    opened_at: Revision,
    /// Whether the client sends no more requests, but still receives updates.
    is_one_way: bool,
    /// Its part of the member's limit of watch streams.
    _share: Share,
}

impl KeyWatch {
    /// Waits until this member has reached the state of the client, or else that of the cluster.
    pub(crate) async fn open(
        parts: Parts,
        (watcher, progress_interval): (Watcher, Duration),
        scope: KeyScope,
        from: Option<ResumePoint>,
    ) -> Result<Self, Error> {
        let Parts {
            consensus,
            reader,
            clock,
            caller,
            share,
            ..
        } = parts;
        let hub = consensus.hub();
        let catch_up = CatchUp::new(reader, hub.clone(), clock);
        let start = match from {
            Some(from) => catch_up.clone().wait_for_revision(from).await?,
            None if catch_up.is_current() => Err(ResetReason::New),
            None => catch_up.clone().wait_until_current().await?,
        };
        // Created first, so that it notices each change of the rules after the authorization.
        let mut access = WatchAccess::new(caller.clone());
        let deadline = caller.deadline(TIMEOUT);
        let authorized = caller.authorize_read(Needs::to_list(&scope), Consistency::Stale, &deadline);
        let (view, grants) = authorized.await?;
        access.read_expiry();
        // The client may have keys that it can no longer read, or lack some that it can read now.
        let narrowed_at = view.state.access().narrowed_at();
        let start = start.and_then(|from| {
            (from.revision >= narrowed_at)
                .then_some(from)
                .ok_or(ResetReason::Compacted)
        });
        let visible = grants.visible_keys(&scope);
        let target = Arc::new(KeyTarget {
            scope,
            visible,
            readable: grants.readable_key_patterns(),
        });
        let session = hub.watch_keys(watcher, Arc::clone(&target), start);
        Ok(Self {
            session: session.ok_or_else(|| overloaded(format!("{} watch streams", hub.sessions_max())))?,
            target,
            access,
            progress_timer: progress_timer(progress_interval, caller.clock().now()),
            caller,
            is_progress_due: true,
            freshness_mark: catch_up.freshness_mark(),
            catch_up,
            opened_at: view.state.revision(),
            is_one_way: false,
            _share: share,
            consensus,
        })
    }

    /// Waits for the next message. After an error, the stream has to end. Cancel-safe.
    pub async fn next(&mut self) -> Result<KeyWatchUpdate, Error> {
        loop {
            if self.is_progress_due {
                self.freshness_mark = self.catch_up.clone().hub_freshness().await;
                self.is_progress_due = false;
                self.session.request_progress();
            }
            let update = self.session.pull();
            // After the pull: a change that follows the loss of a permission must not be sent.
            self.check_access()?;
            match update {
                Some(KeyUpdate::NeedsState(reason)) if self.has_large_state() => {
                    return Ok(KeyWatchUpdate::NeedsLargeState(reason));
                }
                Some(KeyUpdate::NeedsState(reason)) => self.load_state(reason)?,
                Some(KeyUpdate::Searching) => tokio::task::yield_now().await,
                Some(KeyUpdate::Part(part)) if self.has_erased_value(&part) => {
                    self.session.reset(ResetReason::Compacted);
                }
                Some(KeyUpdate::Part(part)) => return Ok(KeyWatchUpdate::Part(part)),
                Some(KeyUpdate::Progress(epoch, revision)) => return Ok(self.progress(epoch, revision)),
                None => tokio::select! {
                    biased;
                    () = self.session.wait_for_updates() => {}
                    error = self.access.admin_token_revoked() => return Err(error),
                    _ = self.progress_timer.tick() => self.is_progress_due = true,
                },
            }
        }
    }

    /// Records that the client has applied all changes up to a revision.
    pub fn acknowledge(&self, revision: Revision) -> Result<(), AckBeyondSent> {
        self.session.acknowledge(revision)
    }

    /// Continues for a client that sends no more requests. Updates count as acknowledged when they are sent.
    pub fn continue_one_way(&mut self) {
        self.is_one_way = true;
        self.session.close_on_drop();
    }

    /// Closes the stream at the request of the client.
    pub fn close(mut self) {
        self.session.close_on_drop();
    }

    /// Fails if the watcher may read other keys than before. It then starts again with the whole state.
    fn check_access(&mut self) -> Result<(), Error> {
        if !self.access.may_have_narrowed() {
            return Ok(());
        }
        self.access.follow();
        self.caller.check_still_allowed(Permission::Token)?;
        let grants = self.caller.judge_current(Needs::to_list(&self.target.scope))?;
        if grants.visible_keys(&self.target.scope) != self.target.visible {
            return Err(Rejection::AccessNarrowed.into());
        }
        Ok(())
    }

    /// Whether a part would let a client that resumes read an earlier value of a key without history.
    fn has_erased_value(&self, part: &KeyPart) -> bool {
        if part.reset.is_some() || part.revision > self.opened_at {
            return false;
        }
        let state = self.consensus.view();
        part.versions.iter().any(|version| state.keys().is_erased(version))
    }

    fn has_large_state(&self) -> bool {
        let state = self.consensus.view();
        let mut entries = (self.target.visible.iter()).flat_map(|scope| state.keys().list(scope, None));
        entries.nth(SMALL_STATE_KEYS_MAX).is_some()
    }

    /// Collects all watched keys for the next messages. The time for that depends on their number.
    pub fn load_state(&self, reason: ResetReason) -> Result<(), Error> {
        let state = self.consensus.view();
        let epoch = state.cluster().map_or(Epoch::ZERO, |cluster| cluster.epoch);
        let entries = (self.target.visible.iter()).flat_map(|scope| state.keys().list(scope, None));
        let keys = entries.cloned().collect();
        let is_sent = self.session.send_state((epoch, state.revision()), reason, keys);
        is_sent
            .then_some(())
            .ok_or_else(|| overloaded("state snapshots for watches".to_owned()))
    }

    fn progress(&self, epoch: Epoch, revision: Revision) -> KeyWatchUpdate {
        if self.is_one_way {
            // Writes must not wait for a client that cannot acknowledge them.
            let _was_sent = self.session.acknowledge(revision);
        }
        KeyWatchUpdate::Progress {
            epoch,
            revision,
            staleness: self.catch_up.staleness(revision, self.freshness_mark),
        }
    }
}

impl fmt::Debug for KeyWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyWatch")
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

fn overloaded(what: String) -> Error {
    let retry_after = STATE_RETRY_AFTER;
    Error::Overloaded { what, retry_after }
}
