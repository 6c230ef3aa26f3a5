//! All members observe the same times, authors and causes.

use std::{sync::Mutex, time::Duration};

use quorate_consensus::{Exchange, MembershipChange, MembershipError};
use quorate_state::{
    Command, RecordedUse, Sender, State,
    applied_entry::{AppliedEntry, Author, EntryObserver, ExchangeCause, LeaderCause},
};

use crate::cluster::{Cluster, DEADLINE, allocate};

/// The entries that a member has applied, without their changes.
#[derive(Debug, Default)]
pub(crate) struct Observed(Mutex<Vec<AppliedEntry>>);

impl EntryObserver for Observed {
    fn applied(&self, entry: AppliedEntry) {
        self.0.lock().unwrap().push(AppliedEntry {
            revision: entry.revision,
            wall_ms: entry.wall_ms,
            author: entry.author,
            command: entry.command,
            leader: entry.leader,
            members: entry.members,
            ..AppliedEntry::default()
        });
    }

    fn installed(&self, _: &State) {}
}

#[tokio::test]
async fn members_observe_the_same_times_and_causes_also_after_a_restart() {
    let mut cluster = Cluster::without_elections(3).await;
    let operator = Author {
        sender: Some(Sender::Administrator),
        address: "10.0.0.7".parse().ok(),
    };
    let (second, third) = (2.try_into().unwrap(), 3.try_into().unwrap());
    let attribution = cluster.node(1).membership().attribute_to(operator.clone());
    cluster
        .node(1)
        .membership()
        .change_membership(MembershipChange::Demote(third), DEADLINE)
        .await
        .unwrap();
    cluster.converge().await;
    assert_eq!(
        cluster.node(1).succession().transfer_leadership(second, DEADLINE).await,
        Some(second)
    );
    drop(attribution);
    cluster.write(2, 1).await;
    let disk = cluster.crash(3).await;
    cluster.restart(3, disk).await;
    cluster.converge().await;

    let observed = |id: u64| cluster.nodes[&id].observed.0.lock().unwrap().clone();
    let entries = observed(1);
    for id in [2, 3] {
        assert_eq!(format!("{:?}", observed(id)), format!("{entries:?}"));
    }
    let revisions = 0..=cluster.node(1).view().revision().get();
    assert!(entries.iter().map(|it| it.revision.get()).eq(revisions), "{entries:?}");
    assert!(entries.is_sorted_by_key(|it| it.wall_ms.unwrap()), "{entries:?}");
    let causes = entries
        .iter()
        .filter_map(|it| Some((it.leader.as_ref()?.cause?, it.author.clone())));
    let expected = [
        (LeaderCause::Start, Author::default()),
        (LeaderCause::Transfer, operator.clone()),
    ];
    assert_eq!(causes.collect::<Vec<_>>(), expected);
    let requested = entries
        .iter()
        .filter(|it| it.author == operator)
        .filter_map(|it| it.members.as_ref());
    let votes: Vec<_> = requested
        .map(|it| (it.before[2].is_voter, it.after[2].is_voter))
        .collect();
    assert_eq!(votes, [(true, false)]);
}

#[tokio::test]
async fn exchange_needs_the_judged_membership_and_has_its_cause_on_all_members() {
    let cluster = Cluster::without_elections(3).await;
    let (leader, cause) = (cluster.node(1), ExchangeCause::Spread);
    let (voter, spare) = (2.try_into().unwrap(), 3.try_into().unwrap());
    let exchange = Exchange { voter, spare, cause };
    cluster.converge().await;
    let outdated = leader.status();
    leader
        .membership()
        .change_membership(MembershipChange::Demote(spare), DEADLINE)
        .await
        .unwrap();
    cluster.converge().await;
    let refused = leader.membership().exchange(exchange, &outdated, DEADLINE).await;
    assert!(matches!(refused, Err(MembershipError::InProgress)), "{refused:?}");

    leader
        .membership()
        .exchange(exchange, &leader.status(), DEADLINE)
        .await
        .unwrap();
    cluster.converge().await;
    for node in cluster.nodes.values() {
        let entries = node.observed.0.lock().unwrap();
        let change = entries.iter().rev().find_map(|it| it.members.as_ref()).unwrap();
        let roles: Vec<_> = change.after.iter().map(|it| (it.is_voter, it.is_spare)).collect();
        assert_eq!(roles, [(true, false), (false, true), (true, false)]);
        assert_eq!(change.exchange, Some(cause));
    }
}

#[tokio::test]
async fn commit_after_an_outage_is_recorded_with_the_time_of_its_entry() {
    let mut cluster = Cluster::without_elections(2).await;
    cluster.converge().await;
    let disk = cluster.crash(2).await;
    let (leader, outage) = (1.try_into().unwrap(), Duration::from_millis(2_200));
    let write = cluster.node(1).propose(leader, allocate(77), outage);
    let (written, ()) = tokio::join!(write, tokio::time::sleep(outage));
    assert!(written.is_err(), "{written:?}");
    cluster.restart(2, disk).await;
    tokio::time::timeout(DEADLINE, cluster.node(1).record_late_commit())
        .await
        .unwrap();
    cluster.converge().await;
    for node in cluster.nodes.values() {
        let entries = node.observed.0.lock().unwrap();
        let [late, record] = entries.last_chunk::<2>().unwrap();
        let expected = Command::RecordUse(RecordedUse::LateCommit(late.wall_ms.unwrap()));
        assert_eq!(record.command, Some(expected));
    }
}
