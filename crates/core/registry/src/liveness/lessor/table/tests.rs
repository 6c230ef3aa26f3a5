//! The renewals in the table, their replication, and due leases.

use quorate_model::{
    ClusterId, Epoch, FeatureLevel, Incarnation, LeaseTtl, LogIndex, LogTime, MemberId, RemoveAfter, Term, TokenId,
};
use quorate_state::{Command, EntryPosition, Sender, State};

use super::*;

/// The TTL of all leases.
const TTL: Duration = Duration::from_secs(10);

/// A member with its table, its state and its clock.
struct Node {
    table: LeaseTable,
    state: State,
    now: Duration,
}

fn leadership(term: u64) -> Leadership {
    Leadership {
        term: Term::new(term),
        leader: MemberId::FIRST,
    }
}

/// Renewals of the given ages in milliseconds, without loads.
fn without_loads(renewals: &[(LeaseId, u64)]) -> RenewalTable {
    let last = |(lease, age_ms): &(LeaseId, u64)| last(*lease, *age_ms, None);
    renewals.iter().map(last).collect()
}

fn last(lease: LeaseId, age_ms: u64, load: Option<Load>) -> LastRenewal {
    LastRenewal { lease, age_ms, load }
}

fn message(term: u64, sequence: u64, table: &[(LeaseId, u64)]) -> RenewalReplication {
    RenewalReplication {
        leadership: leadership(term),
        sequence,
        membership_index: 0,
        table: without_loads(table),
        completes: false,
        replaces: false,
    }
}

impl Node {
    fn new() -> Self {
        let now = Duration::from_secs(77);
        let mut node = Self {
            table: LeaseTable::new(now),
            state: State::new(),
            now,
        };
        node.apply(&Command::Bootstrap {
            cluster_id: ClusterId::new(7),
            epoch: Epoch::new(1),
            level: FeatureLevel::NEWEST,
            enforces_access: false,
        });
        node
    }

    /// Applies a command, and synchronizes the table.
    fn apply(&mut self, command: &Command) {
        let before = self.apply_only(command);
        for (old, new) in self.state.lease_changes(&before) {
            let id = old.or(new).unwrap().lease().id;
            self.table.sync_lease(id, new, self.now);
        }
        self.table.finish_sync(self.state.revision());
    }

    /// Applies a command that the table does not learn of. Returns the previous state.
    fn apply_only(&mut self, command: &Command) -> State {
        let at = EntryPosition {
            index: LogIndex::new(self.state.applied().get() + 1),
            time: LogTime::ZERO,
            leadership: leadership(1),
        };
        let before = self.state.clone();
        self.state.apply(at, command);
        before
    }

    fn grant(&mut self) -> LeaseId {
        self.apply(&self.next_grant());
        LeaseId::new(self.state.revision().get())
    }

    fn next_grant(&self) -> Command {
        let ttl = LeaseTtl::try_from(TTL).unwrap();
        Command::GrantLease {
            owner: None,
            incarnation: Incarnation::try_from(self.state.applied().get() + 1).unwrap(),
            ttl,
            remove_after: RemoveAfter::default_for(ttl),
            granted_at_ms: 0,
        }
    }

    fn lapse(&mut self, id: LeaseId) {
        let since = self.state.lease(id).unwrap().changed_at();
        self.apply(&Command::LapseLeases {
            by: leadership(1),
            leases: vec![(id, since)],
        });
    }

    /// Advances the time tick by tick, while a leader is confirmed.
    fn advance(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now += Duration::from_millis(250);
            self.table.tick(self.now, Some(self.now));
            while self.table.turn_wheel(self.now, 4) {}
        }
    }

    fn renew(&mut self, id: LeaseId) -> ClassifiedLeases {
        let state = self.state.clone();
        self.table.renew(&state, &[(id, None)], Duration::ZERO, self.now)
    }

    fn due(&mut self) -> Vec<LeaseId> {
        self.table.take_due(&self.state, self.now, 100)
    }
}

#[test]
fn lease_that_is_granted_renewed_and_removed_between_two_synchronizations_is_unknown() {
    let mut node = Node::new();
    node.apply_only(&node.next_grant());
    let (id, granted) = (LeaseId::new(node.state.revision().get()), node.state.clone());
    assert_eq!(node.renew(id).live, [id]);
    node.apply_only(&Command::RevokeLease { id });
    node.table.finish_sync(node.state.revision());
    assert_eq!(node.renew(id).unknown, [id]);
    // A request that has loaded its view before the removal.
    node.table.renew(&granted, &[(id, None)], Duration::ZERO, node.now);
    assert_eq!(node.renew(id).unknown, [id]);
}

#[test]
fn lease_is_due_a_twentieth_after_its_ttl() {
    let mut node = Node::new();
    node.table.start_leading();
    let id = node.grant();
    node.advance(Duration::from_millis(10_250));
    assert_eq!(node.due(), []);
    node.advance(Duration::from_millis(750));
    assert_eq!(node.due(), [id]);
}

#[test]
fn older_reported_renewal_makes_a_lease_due_earlier() {
    let mut node = Node::new();
    let id = node.grant();
    node.table.start_leading();
    // The lease was granted long before this member started and applied the grant.
    node.table
        .merge_renewals(&without_loads(&[(id, 9_000)]), ReportSource::Member, node.now);
    node.advance(Duration::from_secs(2));
    assert_eq!(node.due(), [id]);
    // The outdated entry in the wheel has no effect.
    node.table.settle(&[id], node.now);
    node.renew(id);
    node.advance(Duration::from_secs(10));
    assert_eq!(node.due(), []);
    node.advance(Duration::from_secs(1));
    assert_eq!(node.due(), [id]);
}

#[test]
fn renewal_counts_from_when_it_was_received() {
    let mut node = Node::new();
    node.table.start_leading();
    let id = node.grant();
    node.advance(Duration::from_secs(6));
    let state = node.state.clone();
    let classified = node
        .table
        .renew(&state, &[(id, None)], Duration::from_secs(2), node.now);
    assert_eq!((classified.live, classified.log_end), (vec![id], 2));
    node.advance(Duration::from_secs(8));
    assert_eq!(node.due(), []);
    node.advance(Duration::from_secs(1));
    assert_eq!(node.due(), [id]);
}

#[test]
fn leases_become_due_only_while_this_member_leads() {
    let mut node = Node::new();
    let id = node.grant();
    node.advance(Duration::from_secs(30));
    assert!(!node.table.has_due());
    node.table.start_leading();
    node.advance(Duration::from_millis(1_500));
    assert_eq!(node.due(), [id]);
}

#[test]
fn renewal_waits_for_a_proposed_lapse_and_succeeds_if_it_failed() {
    let mut node = Node::new();
    node.table.start_leading();
    let id = node.grant();
    node.advance(Duration::from_secs(11));
    assert_eq!(node.due(), [id]);
    assert_eq!(node.renew(id).proposed, [id]);
    node.table.settle(&[id], node.now);
    assert_eq!(node.renew(id).live, [id]);
    node.advance(Duration::from_secs(10));
    assert_eq!(node.due(), []);
}

#[test]
fn leases_that_ended_since_the_synchronization_are_not_renewed() {
    let mut node = Node::new();
    node.table.start_leading();
    let (lapsed, removed) = (node.grant(), node.grant());
    let granted_at = node.state.lease(lapsed).unwrap().changed_at();
    node.apply_only(&Command::LapseLeases {
        by: leadership(1),
        leases: vec![(lapsed, granted_at)],
    });
    node.apply_only(&Command::RevokeLease { id: removed });
    let lapsed_at = node.state.lease(lapsed).unwrap().changed_at();
    assert_eq!(node.renew(lapsed).lapsed, [(lapsed, lapsed_at)]);
    assert_eq!(node.renew(removed).unknown, [removed]);
}

#[test]
fn lapsed_and_removed_leases_are_classified_and_never_due() {
    let mut node = Node::new();
    node.table.start_leading();
    let (lapsed, removed) = (node.grant(), node.grant());
    node.lapse(lapsed);
    node.apply(&Command::RevokeLease { id: removed });
    assert_eq!(
        node.renew(lapsed).lapsed,
        [(lapsed, node.state.lease(lapsed).unwrap().changed_at())]
    );
    assert_eq!(node.renew(removed).unknown, [removed]);
    node.advance(Duration::from_secs(30));
    assert_eq!(node.due(), []);
}

#[test]
fn repeatedly_revived_lease_is_due_once() {
    let mut node = Node::new();
    let id = node.grant();
    for _ in 0..50 {
        node.lapse(id);
        let lapse = node.state.lease(id).unwrap().changed_at();
        node.apply(&Command::ReviveLeases {
            by: leadership(1),
            leases: vec![(id, lapse)],
        });
    }
    node.table.start_leading();
    node.advance(Duration::from_secs(12));
    assert_eq!(node.due(), [id]);
}

#[test]
fn messages_are_accepted_in_order_and_the_newest_renewal_wins() {
    let mut node = Node::new();
    let id = node.grant();
    assert_eq!(
        node.table.accept(&message(3, 1, &[]), node.now),
        ReplicationOutcome::OutOfOrder
    );
    assert_eq!(
        node.table.accept(&message(3, 0, &[(id, 4_000)]), node.now),
        ReplicationOutcome::Stored
    );
    assert_eq!(
        node.table.accept(&message(3, 1, &[(id, 9_000)]), node.now),
        ReplicationOutcome::Stored
    );
    let timing = node.table.timing(id, node.now).unwrap();
    assert_eq!(timing.renewed_ago, Duration::from_secs(4));
    assert_eq!(timing.remaining, Duration::from_secs(6));
    assert_eq!(
        node.table.accept(&message(3, 1, &[]), node.now),
        ReplicationOutcome::OutOfOrder,
        "a repeated message"
    );
}

#[test]
fn complete_table_of_a_leader_replaces_renewals() {
    let mut node = Node::new();
    let id = node.grant();
    node.table.accept(&message(3, 0, &[(id, 1_000)]), node.now);
    let truth = RenewalReplication {
        completes: true,
        replaces: true,
        membership_index: 9,
        ..message(4, 0, &[(id, 7_000)])
    };
    assert!(!node.table.is_complete());
    node.table.accept(&truth, node.now);
    assert_eq!(
        node.table.timing(id, node.now).unwrap().renewed_ago,
        Duration::from_secs(7)
    );
    assert!(node.table.is_complete());
    assert_eq!(node.table.membership_index(), 9);
}

#[test]
fn messages_of_earlier_leaders_are_rejected_after_a_query() {
    let mut node = Node::new();
    let id = node.grant();
    assert_eq!(
        node.table.accept(&message(3, 0, &[]), node.now),
        ReplicationOutcome::Stored
    );
    assert_eq!(node.table.fence(leadership(5)), Ok(()));
    assert_eq!(
        node.table.accept(&message(3, 1, &[(id, 0)]), node.now),
        ReplicationOutcome::Fenced(leadership(5))
    );
    assert_eq!(node.table.fence(leadership(4)), Err(leadership(5)));
}

#[test]
fn renewal_before_the_grant_is_retained_and_one_after_the_removal_is_not() {
    let mut node = Node::new();
    let removed = node.grant();
    node.apply(&Command::RevokeLease { id: removed });
    let future = LeaseId::new(node.state.revision().get() + 1);
    node.table
        .accept(&message(3, 0, &[(removed, 0), (future, 3_000)]), node.now);
    let (renewals, next) = node.table.renewals_after(None, 10, node.now);
    assert_eq!((renewals, next), (without_loads(&[(future, 3_000)]), None));
    assert_eq!(node.grant(), future);
    assert_eq!(
        node.table.timing(future, node.now).unwrap().renewed_ago,
        Duration::from_secs(3)
    );
}

#[test]
fn estimated_renewal_is_not_sent_and_is_replaced_by_a_reported_one() {
    let mut node = Node::new();
    let id = node.grant();
    assert_eq!(node.table.renewals_after(None, 10, node.now).0, []);
    node.advance(Duration::from_secs(2));
    node.table.accept(&message(3, 0, &[(id, 8_000)]), node.now);
    assert_eq!(
        node.table.renewals_after(None, 10, node.now).0,
        without_loads(&[(id, 8_000)])
    );
}

#[test]
fn renewals_are_returned_in_parts_in_lease_order() {
    let mut node = Node::new();
    node.table.start_leading();
    let ids: Vec<LeaseId> = (0..5).map(|_| node.grant()).collect();
    let mut leases = Vec::new();
    let mut after = None;
    loop {
        let (part, next) = node.table.renewals_after(after, 2, node.now);
        leases.extend(part.into_iter().map(|last| last.lease));
        after = next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(leases, ids);
}

#[test]
fn reset_restarts_the_ttl_of_every_lease() {
    let mut node = Node::new();
    let ids: Vec<LeaseId> = (0..5).map(|_| node.grant()).collect();
    node.advance(Duration::from_secs(9));
    node.table.start_leading();
    let mut after = None;
    node.table.begin_reset(node.now);
    loop {
        after = node.table.reset(after, 2);
        if after.is_none() {
            break;
        }
    }
    node.advance(Duration::from_secs(10));
    assert_eq!(node.due(), []);
    node.advance(Duration::from_secs(1));
    let mut due = node.due();
    due.sort_unstable();
    assert_eq!(due, ids);
}

#[test]
fn registrations_get_a_grace_as_long_as_the_outage_until_their_first_renewal() {
    for (outage_s, grace_s) in [(Some(85), 85), (Some(3_600), 150), (Some(2), 10), (None, 10)] {
        let mut node = Node::new();
        let (silent, renewed) = (node.grant(), node.grant());
        node.table.start_leading();
        node.table.begin_reset(node.now);
        node.table.reset(None, 9);
        node.table.set_outage(outage_s.map(Duration::from_secs));
        node.advance(Duration::from_millis(250));
        node.renew(renewed);
        let from_backup = [silent, renewed].map(|id| node.table.is_from_backup(id));
        assert_eq!(from_backup, [outage_s.is_none(), false]);

        node.advance(Duration::from_secs(grace_s - 1));
        assert_eq!(node.due(), Vec::from_iter((grace_s > 10).then_some(renewed)));
        node.advance(Duration::from_secs(2));
        assert!(node.due().contains(&silent), "{outage_s:?}");
    }
}

#[test]
fn updates_contain_renewals_until_the_leadership_ends() {
    let mut node = Node::new();
    node.table.start_leading();
    let id = node.grant();
    node.advance(Duration::from_secs(3));
    node.renew(id);
    node.advance(Duration::from_secs(1));
    assert_eq!(
        node.table.updates_from(1, 10, node.now),
        Some((without_loads(&[(id, 1_000)]), 2))
    );
    assert_eq!(node.table.updates_end(), 2);
    node.table.stop_leading(node.now);
    assert_eq!(node.table.updates_from(0, 10, node.now), None);
}

#[test]
fn due_and_proposed_leases_are_due_again_in_the_next_leadership() {
    let mut node = Node::new();
    node.table.start_leading();
    let (due, proposed) = (node.grant(), node.grant());
    node.advance(Duration::from_secs(11));
    let taken = node.table.take_due(&node.state, node.now, 1);
    assert_eq!(taken, [proposed]);
    node.table.stop_leading(node.now);
    node.table.start_leading();
    node.advance(Duration::from_secs(1));
    let mut leases = node.due();
    leases.sort_unstable();
    assert_eq!(leases, [due, proposed]);
}

#[test]
fn own_renewals_do_not_count_after_a_query_of_a_later_leader() {
    let mut node = Node::new();
    let id = node.grant();
    assert_eq!(node.renew(id).log_end, u64::MAX, "this member does not lead");
    node.table.fence(leadership(3)).unwrap();
    node.table.start_leading();
    let log_end = node.renew(id).log_end;
    assert!(log_end > 0);
    assert_eq!(node.table.own_position(leadership(3)), log_end);
    node.table.fence(leadership(4)).unwrap();
    assert_eq!(node.table.own_position(leadership(3)), 0);
}

#[test]
fn reported_lease_that_a_snapshot_does_not_contain_is_removed() {
    let mut node = Node::new();
    let before = node.state.clone();
    let (removed, last) = (node.grant(), node.grant());
    node.apply(&Command::RevokeLease { id: removed });
    let mut behind = LeaseTable::new(node.now);
    let later = LeaseId::new(node.state.revision().get() + 1);
    behind.accept(&message(3, 0, &[(removed, 0), (last, 0), (later, 0)]), node.now);
    for (old, new) in node.state.lease_changes(&before) {
        behind.sync_lease(old.or(new).unwrap().lease().id, new, node.now);
    }
    behind.finish_sync(node.state.revision());
    assert_eq!(
        behind.renewals_after(None, 10, node.now).0,
        without_loads(&[(last, 0), (later, 0)])
    );
}

// --- loads ---

fn load(load: u32) -> Option<Load> {
    Load::try_from(load).ok()
}

impl Node {
    /// Renews a live lease with the load that its holder reports.
    fn renew_with_load(&mut self, id: LeaseId, load: Option<Load>, age: Duration) {
        let state = self.state.clone();
        let classified = self.table.renew(&state, &[(id, load)], age, self.now);
        assert_eq!(classified.live, [id]);
    }

    fn load_changes(&self) -> u64 {
        self.table.load_changes().load(Ordering::Relaxed)
    }
}

#[test]
fn load_applies_until_another_is_reported_and_fits_into_the_entry() {
    let mut node = Node::new();
    node.table.start_leading();
    let id = node.grant();
    assert_eq!((node.table.load(id), node.load_changes()), (None, 0));
    node.renew_with_load(id, load(7), Duration::ZERO);
    node.advance(Duration::from_secs(2));
    node.renew_with_load(id, None, Duration::ZERO);
    assert_eq!((node.table.load(id), node.load_changes()), (load(7), 1));
    node.renew_with_load(id, load(7), Duration::ZERO);
    assert_eq!(node.load_changes(), 1, "an equal load is not a change");
    node.renew_with_load(id, load(0), Duration::ZERO);
    assert_eq!((node.table.load(id), node.load_changes()), (load(0), 2));
    assert_eq!(node.table.load(LeaseId::new(99)), None);
    assert_eq!(size_of::<LeaseEntry>(), 24);
}

#[test]
fn delayed_renewal_does_not_overwrite_a_later_load() {
    let mut node = Node::new();
    node.table.start_leading();
    let (id, without_loads) = (node.grant(), node.grant());
    node.advance(Duration::from_secs(5));
    node.renew_with_load(id, load(3), Duration::ZERO);
    node.renew_with_load(id, load(9), Duration::from_secs(2));
    assert_eq!(node.table.load(id), load(3));
    // Without a known load, even an old one applies.
    node.renew_with_load(without_loads, None, Duration::ZERO);
    node.renew_with_load(without_loads, load(9), Duration::from_secs(2));
    assert_eq!(node.table.load(without_loads), load(9));
}

#[test]
fn load_is_removed_when_the_lease_lapses_or_is_removed() {
    let mut node = Node::new();
    node.table.start_leading();
    let (lapsed, removed) = (node.grant(), node.grant());
    for id in [lapsed, removed] {
        node.renew_with_load(id, load(5), Duration::ZERO);
    }
    let before = node.load_changes();
    node.lapse(lapsed);
    node.apply(&Command::RevokeLease { id: removed });
    assert_eq!((node.table.load(lapsed), node.table.load(removed)), (None, None));
    assert_eq!(node.load_changes(), before + 2);
    let lapse = node.state.lease(lapsed).unwrap().changed_at();
    node.apply(&Command::ReviveLeases {
        by: leadership(1),
        leases: vec![(lapsed, lapse)],
    });
    assert_eq!(
        node.table.load(lapsed),
        None,
        "a revived lease has no load until one is reported"
    );
    node.renew_with_load(lapsed, load(6), Duration::from_secs(1));
    assert_eq!(node.table.load(lapsed), load(6));
}

#[test]
fn member_stores_the_loads_that_its_leader_sends() {
    let mut node = Node::new();
    let id = node.grant();
    let message = |sequence, age_ms, load, replaces| RenewalReplication {
        table: vec![last(id, age_ms, load)],
        replaces,
        ..message(3, sequence, &[])
    };
    node.table.accept(&message(0, 1_000, load(4), false), node.now);
    assert_eq!(node.table.load(id), load(4));
    // The message took longer, but the leader received this load later.
    node.table.accept(&message(1, 1_500, load(8), false), node.now);
    assert_eq!(node.table.load(id), load(8));
    node.table.accept(&message(2, 0, None, false), node.now);
    assert_eq!(
        node.table.load(id),
        load(8),
        "a missing load of a leader without the complete table does not clear it"
    );
    node.table.accept(&message(3, 0, None, true), node.now);
    assert_eq!(node.table.load(id), None, "the complete table replaces the load");
    assert_eq!(node.load_changes(), 3);
}

#[test]
fn load_reported_before_the_grant_applies_from_the_grant_on() {
    let mut node = Node::new();
    let future = LeaseId::new(node.state.revision().get() + 1);
    let early = RenewalReplication {
        table: vec![last(future, 0, load(4))],
        ..message(3, 0, &[])
    };
    node.table.accept(&early, node.now);
    let before = node.load_changes();
    assert_eq!(node.table.load(future), None);
    assert_eq!(node.grant(), future);
    assert_eq!(node.table.load(future), load(4));
    assert!(node.load_changes() > before);
}

#[test]
fn new_leader_merges_the_load_of_the_newest_renewal() {
    let mut node = Node::new();
    let ids: Vec<LeaseId> = (0..3).map(|_| node.grant()).collect();
    let merge_response = |node: &mut Node, renewals: [u64; 3], loads: [Option<Load>; 3]| {
        let table = (0..3)
            .map(|index| last(ids[index], renewals[index], loads[index]))
            .collect();
        node.table.merge_renewals(&table, ReportSource::Member, node.now);
    };
    merge_response(&mut node, [3_000, 3_000, 3_000], [load(1), load(1), None]);
    merge_response(&mut node, [1_000, 5_000, 5_000], [load(2), load(2), load(2)]);
    merge_response(&mut node, [0, 0, 0], [None, None, None]);
    let loads: Vec<_> = ids.iter().map(|id| node.table.load(*id)).collect();
    assert_eq!(loads, [load(2), load(1), load(2)]);
    // The load is part of the table and of the updates that this member sends.
    let message: Vec<_> = node
        .table
        .renewals_after(None, 10, node.now)
        .0
        .iter()
        .map(|last| last.load)
        .collect();
    assert_eq!(message, loads);
    node.table.start_leading();
    node.renew_with_load(ids[0], load(9), Duration::ZERO);
    node.renew_with_load(ids[1], None, Duration::ZERO);
    let (updates, _) = node.table.updates_from(0, 10, node.now).unwrap();
    assert_eq!(updates, [last(ids[0], 0, load(9)), last(ids[1], 0, load(1))]);
}

#[test]
fn lease_in_the_middle_of_the_mass_lapse_of_another_token_does_not_wait() {
    let mut node = Node::new();
    node.table.start_leading();
    let leases = [1, 1, 1, 1, 1, 1, 2, 1, 1, 1, 1, 1, 1].map(|token| {
        let at = EntryPosition {
            index: LogIndex::new(node.state.applied().get() + 1),
            time: LogTime::ZERO,
            leadership: leadership(1),
        };
        let (grant, sender) = (node.next_grant(), Sender::Token(TokenId::from_random(token)));
        node.state.apply_from(at, &grant, Some(&sender));
        let id = LeaseId::new(node.state.revision().get());
        node.table.sync_lease(id, node.state.lease(id), node.now);
        id
    });
    node.advance(Duration::from_secs(11));
    let taken = node.table.take_due(&node.state, node.now, 2);
    assert!(taken.contains(&leases[6]), "{taken:?}");
    assert_eq!(node.due().len(), 11);
}

#[test]
fn renewal_can_wait_only_while_half_of_the_ttl_is_certainly_left() {
    let mut node = Node::new();
    let id = node.grant();
    let can_wait = |node: &Node| node.table.can_wait(id, node.now);
    assert!(!can_wait(&node), "the age is an estimate");
    node.renew(id);
    node.advance(TTL / 2);
    assert!(can_wait(&node));
    node.advance(TTL / 10);
    assert!(!can_wait(&node), "the renewal is late");
    node.renew(id);
    node.now += TTL;
    assert!(!can_wait(&node), "the process has just resumed");
    node.advance(TTL / 10);
    assert!(!can_wait(&node), "the age lacks the pause");
    node.renew(id);
    assert!(can_wait(&node));
    node.lapse(id);
    assert!(!can_wait(&node), "the lease has lapsed");
}

#[test]
fn renewal_with_a_short_ttl_cannot_wait() {
    let mut node = Node::new();
    let id = node.grant();
    node.renew(id);
    node.table.entries.get_mut(&id).unwrap().ttl = NonZeroU32::new(5_999);
    assert!(!node.table.can_wait(id, node.now));
}
