//! Blocking reads of the definitions of prepared queries.
//!
//! The state keeps no trace of a deleted query, so each member compares the queries with those that it has seen last.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_model::Revision;
use quorate_state::Queries;
use tokio::time::{sleep, timeout};

use crate::{
    call::{Call, Needs, Read},
    read::wait_for_isolation,
    refusal::Refusal,
    request::parameters::ReadMode,
};

/// Definitions change rarely, and few clients wait for them.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(250);

/// The queries, and the first revision at which a read has found them so.
#[derive(Debug, Default)]
pub(crate) struct LastChange(Mutex<(Queries, Revision)>);

impl LastChange {
    /// The revision of the last change of the queries in a read, or a later one.
    fn of(&self, read: &Read) -> Revision {
        let queries = read.view.0.all_queries();
        let revision = read.view.0.revision();
        let mut last = self.0.lock();
        if revision > last.1 && *queries != last.0 {
            *last = (queries.clone(), revision);
        }
        last.1.min(revision)
    }
}

/// If the client sends an index, waits until a query has changed since. The revision in the header is the new index.
pub(super) async fn wait(call: &Call, mut read: Read) -> Result<Read, Refusal> {
    let options = call.parameters.read_options()?;
    let last_change = &call.shared.last_query_change;
    let is_current = |read: &Read| (last_change.of(read)..=read.view.0.revision()).contains(&options.after);
    if options.after > Revision::ZERO && is_current(&read) {
        drop(read);
        let changed = async {
            while is_current(&call.read(ReadMode::Stale, Needs::Nothing).await?) && !call.shared.stopping.is_cancelled()
            {
                sleep(COMPARISON_INTERVAL).await;
            }
            Ok(())
        };
        let ended = async {
            tokio::select! {
                result = timeout(options.wait, changed) => result.unwrap_or(Ok(())),
                refusal = wait_for_isolation(call, options.mode), if options.mode != ReadMode::Stale => Err(refusal),
            }
        };
        call.admitted.block(options.wait, ended).await??;
        read = call.read(ReadMode::Stale, Needs::Nothing).await?;
    }
    read.header.revision = if is_current(&read) {
        options.after
    } else {
        last_change.of(&read)
    };
    Ok(read)
}
