//! Leaves a member whose state is outdated.
//!
//! An isolated member keeps serving stale reads, because it cannot know whether the others have a quorum. So the client
//! compares its staleness with theirs. All reads and streams of a member share one comparison.

use std::{sync::Arc, time::Duration};

use quorate_model::limits::VOTERS_MAX;
use quorate_proto::status::Reason;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout_at},
};

use super::{AnySend, AnyValue, Failure, MemberChannel, MemberPool, RequestKind, RetryState, RpcClient};
use crate::{ClusterResponse, Error, Header};

/// The highest staleness of a current member: longer than an election.
const STALENESS_MS_MAX: u64 = 5_000;

/// The smallest difference in staleness that counts. Members that lost the quorum together differ by less.
const MARGIN_MS: u64 = 1_000;

/// The shortest interval between two comparisons for one member, and the timeout of their requests.
const INTERVAL: Duration = Duration::from_secs(2);

/// The time for which reads wait for a comparison: the default time to connect.
const WAIT: Duration = Duration::from_secs(1);

/// The wait if the previous comparison found no current member, so that reads stay fast without a quorum.
const OUTAGE_WAIT: Duration = Duration::from_millis(50);

/// The age at which a comparison no longer indicates an outage.
const RETENTION: Duration = Duration::from_secs(60);

/// The recent comparisons: at most one for each member.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    recent: Vec<Comparison>,
    tasks: JoinSet<()>,
}

#[derive(Debug, Clone)]
struct Comparison {
    member: Arc<MemberChannel>,
    started: Instant,
    wait: Duration,
    /// Closed at the end of the comparison.
    finding: watch::Receiver<Finding>,
}

/// The result of a comparison so far.
#[derive(Debug, Clone, Default)]
struct Finding {
    /// The freshest member, unless that is the compared one.
    fresher: Option<Arc<MemberChannel>>,
    /// Whether the freshest member is current.
    is_current: bool,
}

// === impl RpcClient ===

impl RpcClient {
    /// Repeats a lookup on a fresher member if `member` is outdated. Returns `None` if its result stands. `header` is
    /// that of its response: a rejection has none.
    pub(super) async fn look_up_fresher(
        &self,
        member: &Arc<MemberChannel>,
        header: Option<&Header>,
        retry: &RetryState,
        send: &AnySend<'_>,
    ) -> Result<Option<ClusterResponse<AnyValue>>, Error> {
        if header.is_some_and(|header| is_current(header.staleness_ms)) {
            return Ok(None);
        }
        let finding = self.compare(member, header, retry.remaining() / 2).await;
        let Some(fresher) = finding.fresher.filter(|fresher| !fresher.is_cooling_down()) else {
            return Ok(None);
        };
        match fresher.send(&(), &send, retry.shared_timeout(2)).await {
            Ok(parsed) => {
                let response = self.check(&fresher, parsed).ok();
                Ok(response.inspect(|response| self.record_response(&fresher, RequestKind::Lookup, &response.header)))
            }
            Err(failure @ Failure::Refused { reason, .. }) if reason != Reason::Unimplemented => {
                Err(failure.into_error(RequestKind::Lookup, false))
            }
            Err(_) => Ok(None),
        }
    }

    /// Whether the member that has opened a stream with `header` is outdated, while another one is current.
    pub(crate) async fn is_left_behind(&self, member: &Arc<MemberChannel>, header: &Header) -> bool {
        if is_current(header.staleness_ms) {
            return false;
        }
        self.refresh_members(member).await;
        let finding = self.compare(member, Some(header), WAIT).await;
        finding.is_current && finding.fresher.is_some()
    }

    /// Records the staleness in a progress marker. All streams of an outdated member end if another one is current.
    pub(crate) fn record_progress(&self, member: &Arc<MemberChannel>, staleness_ms: Option<u64>) {
        if is_current(staleness_ms) {
            self.stream_succeeded(member);
        } else {
            self.comparison(member, None);
        }
    }

    async fn compare(&self, member: &Arc<MemberChannel>, header: Option<&Header>, max_wait: Duration) -> Finding {
        let Some(mut comparison) = self.comparison(member, header) else {
            return Finding::default();
        };
        let until = (comparison.started + comparison.wait).min(Instant::now() + max_wait);
        if Instant::now() < until {
            let _has_ended = timeout_at(until, comparison.finding.wait_for(|_| false)).await.is_ok();
        }
        comparison.finding.borrow().clone()
    }

    /// Returns the comparison for `member`, and starts one if it is due. Returns `None` if there is no other member.
    fn comparison(&self, member: &Arc<MemberChannel>, header: Option<&Header>) -> Option<Comparison> {
        let Comparisons { recent, tasks } = &mut *self.comparisons.lock();
        recent.retain(|comparison| comparison.started.elapsed() < RETENTION);
        let mut wait = WAIT;
        if let Some(index) = recent.iter().position(|it| Arc::ptr_eq(&it.member, member)) {
            let finding = recent[index].finding.borrow().clone();
            let is_refuted = header.is_some() && finding.is_current && finding.fresher.is_none();
            if recent[index].started.elapsed() < INTERVAL && !is_refuted {
                return Some(recent[index].clone());
            }
            if !finding.is_current {
                wait = OUTAGE_WAIT;
            }
            recent.swap_remove(index);
        }
        if self.members.by_preference(false).len() == 1 {
            return None;
        }
        while tasks.try_join_next().is_some() {}
        let (sender, finding) = watch::channel(Finding::default());
        let members = Arc::clone(&self.members);
        let member = Arc::clone(member);
        tasks.spawn(find_freshest(members, Arc::clone(&member), header.cloned(), sender));
        recent.push(Comparison {
            member,
            started: Instant::now(),
            wait,
            finding,
        });
        recent.last().cloned()
    }
}

/// Requests the status of the other members at the same time, until one is current, and prefers the freshest.
async fn find_freshest(
    members: Arc<MemberPool>,
    member: Arc<MemberChannel>,
    mut header: Option<Header>,
    finding: watch::Sender<Finding>,
) {
    if header.is_none() {
        header = member.request_header(INTERVAL).await.ok().flatten();
    }
    let Some(mut best) = header else { return };
    if is_current(best.staleness_ms) {
        return finding.send_modify(|finding| finding.is_current = true);
    }
    let mut others = members.by_preference(false);
    others.retain(|other| other.address() != member.address());
    let mut requests = JoinSet::new();
    // Limits the connections of a client in a large cluster.
    for other in others.into_iter().take(VOTERS_MAX) {
        requests.spawn(async move { (other.request_header(INTERVAL).await, other) });
    }
    while let Some(result) = requests.join_next().await {
        let Ok((Ok(Some(header)), other)) = result else {
            continue;
        };
        if !is_fresher(&header, &best) {
            continue;
        }
        members.record_response(&other, false, &header);
        let fresher = Some(other);
        let is_current = is_current(header.staleness_ms);
        finding.send_replace(Finding { fresher, is_current });
        if is_current {
            return member.mark_replaced();
        }
        best = header;
    }
}

pub(super) fn is_current(staleness_ms: Option<u64>) -> bool {
    staleness_ms.is_some_and(|ms| ms <= STALENESS_MS_MAX)
}

/// A member with a lower revision is never fresher: without a quorum, it cannot serve the next read of this client.
fn is_fresher(header: &Header, than: &Header) -> bool {
    let staleness_ms = |header: &Header| header.staleness_ms.unwrap_or(u64::MAX);
    header.cluster_id == than.cluster_id
        && header.revision >= than.revision
        && staleness_ms(header).saturating_add(MARGIN_MS) < staleness_ms(than)
}

#[cfg(test)]
mod tests;
