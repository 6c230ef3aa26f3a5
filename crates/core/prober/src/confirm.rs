//! Other members confirm a probe that gets no response, because the fault may be in the network of this member.
//!
//! The quorum does not reveal such a fault. Three probing members by default would triple the probes of healthy
//! instances, and taking the member out of the assignment fails if each member lacks another network.
//!
//! - Timeouts, failed lookups and handshakes, and refused or broken connections need a confirmation: firewalls send
//!   resets too. A response with a failure is final, and so is an address that the policy refuses.
//! - The assigned member asks the next two members in the ranking of the check at the same time; the three are a
//!   majority of five. The next one replaces a member that is down or refuses the address. The first response of the
//!   instance is the result. Without one within the timeout and 1 s, the first failure counts.
//! - A request names a check, and no address. The other member applies its own state and policy, and refuses loopback
//!   and link-local addresses, at which another program could respond on its host.
//! - Later probes go to the member that got the response, the *substitute*, until a retry of the assigned member gets
//!   one. The assigned member still counts and reports, so nothing is stored.
//! - An instance that loses connections itself gets no further attempts. The evidence is two outages within 32 probes
//!   in which no member got a response. A check that is critical after one failure is exempt: two restarts look the
//!   same.
//! - A check with several probing members is not confirmed: each vote stays that of one member.
//!
//! So an instance passes if one of three members reaches it, and a silent one becomes critical one timeout later.

use std::{pin::pin, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use quorate_model::{CheckOutput, MemberId, Pace, Verdict};
use tokio::time::timeout;

use crate::{
    CheckTarget,
    probe::{Contact, ProbeClient, ProbeResult},
};

/// The members that are asked at the same time. With this one, they are a majority of five.
pub const CONFIRMING_MEMBERS: usize = 2;

/// How much longer than its probe another member may take: enough to open a connection to it.
const PEER_DELAY_MAX: Duration = Duration::from_secs(1);

/// The other members that run checks.
pub trait Peers: Send + Sync + 'static {
    /// Their ids, in the order in which they are asked about `target`.
    fn candidates(&self, target: &CheckTarget) -> Vec<MemberId>;

    /// Asks `member` to probe `target` once.
    fn probe<'a>(&'a self, member: MemberId, target: &'a CheckTarget) -> BoxFuture<'a, Confirmation>;

    /// Records the member that probes `target` in the place of this one, or that there is none any more.
    fn set_substitute(&self, target: &CheckTarget, substitute: Option<MemberId>);
}

/// The result of a probe by another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Confirmation {
    /// The instance has responded to that member.
    Responded(Verdict, CheckOutput),
    /// The instance has not responded to that member either.
    NoResponse,
    /// That member has not run the probe.
    Unavailable,
}

/// The member that got the last response of a target. It determines where the next probe starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReachedBy {
    /// This member, which is also assumed for a new target.
    Own,
    /// Another member: the check has moved there.
    Substitute(MemberId),
    /// No member. The next probe runs on several at once, so that only the first failure takes two timeouts.
    NoMember,
}

/// Which of the last 32 probes of a target began an outage, in which no member got a response.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outages(u32);

impl Outages {
    /// Records a probe, and returns the result that counts.
    ///
    /// Repeated outages show that the instance itself loses connections. A confirmation would only give it further
    /// attempts, so the first attempt counts. The check still moves: a member with a fault causes one failed probe,
    /// which must not be enough to make the check critical.
    pub(crate) fn judge(&mut self, pace: Pace, result: ProbeResult, last: ReachedBy, now: ReachedBy) -> ProbeResult {
        let has_lost_contact = last != ReachedBy::NoMember && now != last;
        self.0 = self.0 << 1 | u32::from(has_lost_contact && now == ReachedBy::NoMember);
        if has_lost_contact && self.0.count_ones() >= 2 && pace.fall() > 1 && result.verdict != Verdict::Critical {
            let output = CheckOutput::from_lossy("the instance responds to only some connections");
            return ProbeResult::responded(Verdict::Critical, output);
        }
        result
    }
}

/// Probes a target from the member that reached it `last`, and from `peers` if that member gets no response.
pub(crate) async fn probe(
    client: &ProbeClient,
    peers: Option<&dyn Peers>,
    target: &CheckTarget,
    last: ReachedBy,
) -> (ProbeResult, ReachedBy) {
    // If several members run a check, each member has a vote of its own.
    let Some(peers) = peers.filter(|_| target.check().vantage.points() <= 1) else {
        let own = client.probe(target).await;
        let reached_by = if own.contact == Contact::NoResponse {
            last
        } else {
            ReachedBy::Own
        };
        return (own, reached_by);
    };
    if let ReachedBy::Substitute(member) = last
        && let Ok(Confirmation::Responded(verdict, output)) =
            timeout(target.timeout() + PEER_DELAY_MAX, peers.probe(member, target)).await
    {
        return (ProbeResult::responded(verdict, output), last);
    }
    let mut others = pin!(ask_others(peers, target, last));
    let mut own = pin!(client.probe(target));
    let (own, have_others_failed) = tokio::select! {
        biased;
        result = &mut own => (result, false),
        confirmed = &mut others, if last != ReachedBy::Own => match confirmed {
            Some(confirmed) => return confirmed,
            None => (own.await, true),
        },
    };
    if own.contact != Contact::NoResponse {
        return (own, ReachedBy::Own);
    }
    let confirmed = if have_others_failed { None } else { others.await };
    confirmed.unwrap_or((own, ReachedBy::NoMember))
}

/// Returns the first response that another member gets. The next candidate replaces one that does not run the probe.
async fn ask_others(peers: &dyn Peers, target: &CheckTarget, last: ReachedBy) -> Option<(ProbeResult, ReachedBy)> {
    let mut candidates = peers.candidates(target);
    candidates.retain(|member| last != ReachedBy::Substitute(*member));
    let mut candidates = candidates.into_iter();
    let ask = |member: MemberId| async move { (member, peers.probe(member, target).await) };
    let mut asked: FuturesUnordered<_> = candidates.by_ref().take(CONFIRMING_MEMBERS).map(ask).collect();
    let first_response = async {
        loop {
            match asked.next().await? {
                (member, Confirmation::Responded(verdict, output)) => {
                    return Some((ProbeResult::responded(verdict, output), ReachedBy::Substitute(member)));
                }
                (_, Confirmation::NoResponse) => {}
                (_, Confirmation::Unavailable) => asked.extend(candidates.next().map(ask)),
            }
        }
    };
    timeout(target.timeout() + PEER_DELAY_MAX, first_response).await.ok()?
}
