//! Members that had xDS clients, fell silent, and were then removed.
//!
//! A host without power closes no connections, so the clients of such a member keep their endpoints. Barriers must
//! name the member until its clients have moved.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{MemberId, limits::MEMBERS_MAX};
use tokio::time::Instant;

/// gRPC sends a ping after 5 minutes, and waits 20 s for the response.
const CLIENTS_NOTICE_WITHIN: Duration = Duration::from_secs(320);

/// The vanished members that this member has observed, or has heard of.
#[derive(Debug, Default)]
pub(super) struct VanishedMembers(BTreeMap<MemberId, Entry>);

/// How this member knows of a vanished member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Observed,
    /// Such a member is not passed on, so that reports never circle.
    Reported,
}

#[derive(Debug)]
struct Entry {
    until: Instant,
    source: Source,
}

impl VanishedMembers {
    /// Records a removed member that has been silent for this time.
    pub(super) fn record(&mut self, id: MemberId, silent_for: Duration, source: Source) {
        let now = Instant::now();
        self.0.retain(|_, entry| entry.until > now);
        if source == Source::Observed || (!self.0.contains_key(&id) && self.0.len() < MEMBERS_MAX) {
            let until = now + CLIENTS_NOTICE_WITHIN.saturating_sub(silent_for);
            self.0.insert(id, Entry { until, source });
        }
    }

    /// The members whose clients may not have moved yet.
    pub(super) fn ids(&self) -> Vec<MemberId> {
        self.current().map(|(id, _)| *id).collect()
    }

    /// The report for other members, which may have started after the removal: for how long each has been silent.
    pub(super) fn report(&self) -> BTreeMap<MemberId, Duration> {
        self.current()
            .filter(|(_, entry)| entry.source == Source::Observed)
            .map(|(id, entry)| (*id, CLIENTS_NOTICE_WITHIN.saturating_sub(entry.until - Instant::now())))
            .collect()
    }

    fn current(&self) -> impl Iterator<Item = (&MemberId, &Entry)> {
        self.0.iter().filter(|(_, entry)| entry.until > Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::{health::Health, timing::Timing};

    #[tokio::test(start_paused = true)]
    async fn only_a_silent_member_with_xds_clients_counts_after_its_removal_and_new_members_learn_of_it() {
        let ids = [1, 2, 3, 4, 5].map(|id: u64| MemberId::try_from(id).unwrap());
        let [observer, silent, without_clients, responsive, new] = ids.map(|id| Health::new(id, Timing::default()));
        let send = |from: &Health, to: &Health| to.receive(from.own, from.gossip_for(to.own));
        observer.set_peers(&ids[1..4]);
        silent.has_xds_clients.set(true);
        responsive.has_xds_clients.set(true);
        send(&silent, &observer);
        send(&without_clients, &observer);
        advance(Duration::from_secs(100)).await;
        send(&responsive, &observer);
        observer.set_peers(&[new.own]);
        new.set_peers(&[observer.own]);
        send(&observer, &new);

        advance(Duration::from_secs(219)).await;
        assert_eq!([observer.vanished(), new.vanished()], [[silent.own]; 2]);
        assert!(new.gossip_for(observer.own).vanished.is_empty());
        advance(Duration::from_secs(1)).await;
        assert!(observer.vanished().is_empty() && new.vanished().is_empty());
    }
}
