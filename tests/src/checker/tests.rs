//! Tests that the checks accept valid histories and reject invalid ones.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    sample::{SampleOptions, sample},
    *,
};
use crate::record::{
    Availability, Change, ClientRequest, Content, Effect, Freshness, Header, Holder, Instance, Key, Read, ReadResult,
    ReadTarget, Refusal, Stamp, Write, WriteContext, WriteOp, WriteResult,
};

const KEY: Key = Key { service: 1, id: 1 };

/// An update of generation 5.
const UPDATE_OF_5: WriteOp = WriteOp::Update {
    generation: Some(5),
    value: 9,
};

/// A short history, written by hand.
#[derive(Default)]
struct History(Vec<Operation>);

impl History {
    /// Adds an operation between two times; without a response if `to` is 0.
    fn add(mut self, from: u64, to: u64, request: ClientRequest, outcome: Outcome) -> Self {
        let stamp = |sequence: u64| Stamp {
            sequence,
            at: Duration::from_millis(sequence * 100),
        };
        self.0.push(Operation {
            client: 1,
            called: stamp(from),
            returned: (to > 0).then(|| stamp(to)),
            request,
            outcome,
        });
        self
    }

    fn write(self, from: u64, to: u64, op: WriteOp, outcome: Outcome) -> Self {
        let context = WriteContext {
            session: None,
            batch: None,
        };
        self.add(from, to, ClientRequest::Write(Write { key: KEY, op, context }), outcome)
    }

    /// Adds an acknowledged registration that began a generation.
    fn registered(self, from: u64, to: u64, value: u64, revision: u64, change: Change) -> Self {
        self.write(
            from,
            to,
            register(value),
            done(
                revision,
                Effect::Registered {
                    generation: revision,
                    change,
                },
            ),
        )
    }

    /// Adds a list with one instance as registered at a revision, or with none.
    fn list(self, from: u64, to: u64, at: u64, found: Option<(u64, u64)>) -> Self {
        self.read(from, to, Freshness::Linearizable, header(at, Some(0)), found)
    }

    fn read(self, from: u64, to: u64, freshness: Freshness, header: Header, found: Option<(u64, u64)>) -> Self {
        let target = ReadTarget::Instances(KEY.service);
        let result = ReadResult {
            header: Some(header),
            service_known: Some(found.is_some()),
            instances: found.into_iter().map(|(value, at)| instance(value, at)).collect(),
        };
        let is_final = to >= 90;
        let request = ClientRequest::Read(Read::new(target, freshness, is_final));
        self.add(from, to, request, Outcome::Read(result))
    }

    fn record(self) -> Record {
        Record { operations: self.0 }
    }
}

fn header(revision: u64, staleness_ms: Option<u64>) -> Header {
    Header {
        epoch: 1,
        member: 1,
        term: 1,
        revision,
        staleness_ms,
    }
}

fn register(value: u64) -> WriteOp {
    WriteOp::Register {
        holder: Holder {
            owner: Some(1),
            incarnation: Some(value),
        },
        value,
        takeover: false,
    }
}

fn done(revision: u64, effect: Effect) -> Outcome {
    let header = Some(header(revision, None));
    Outcome::Written(WriteResult {
        header,
        revision: None,
        effect,
    })
}

fn instance(value: u64, at: u64) -> Instance {
    Instance {
        key: KEY,
        holder: Holder {
            owner: Some(1),
            incarnation: Some(value),
        },
        content: Some(Content { base: value, value }),
        availability: Availability::Enabled,
        create_revision: at,
        modify_revision: at,
        generation: at,
    }
}

#[track_caller]
fn assert_valid(history: History) {
    let report = check_all(&history.record());
    assert!(report.is_ok(), "{report}");
}

/// Asserts that at least these checks fail.
#[track_caller]
fn assert_violations(history: History, by: &[&str]) {
    let record = history.record();
    let report = check_all(&record);
    for check in by {
        assert!(
            report.violations.contains_key(check),
            "{check} accepts\n{record}{report}"
        );
    }
}

#[test]
fn valid_history_is_accepted() {
    let history = History::default()
        .registered(1, 3, 1, 5, Change::Created)
        .list(2, 4, 4, None)
        .list(5, 6, 5, Some((1, 5)))
        .write(
            7,
            9,
            UPDATE_OF_5,
            done(
                6,
                Effect::Changed {
                    generation: 5,
                    changed: true,
                },
            ),
        )
        .write(
            10,
            11,
            WriteOp::Deregister { generation: Some(4) },
            Outcome::Refused(Refusal::StaleGeneration),
        )
        .write(
            12,
            13,
            WriteOp::Deregister { generation: None },
            done(8, Effect::Deregistered { existed: true }),
        )
        .registered(14, 15, 2, 9, Change::Created)
        .list(90, 91, 9, Some((2, 9)));
    assert_valid(history);
}

#[test]
fn unknown_write_may_take_effect_late_or_never() {
    let unknown = || {
        History::default()
            .write(1, 0, register(1), Outcome::Unknown)
            .list(2, 3, 4, None)
    };
    assert_valid(unknown().list(90, 91, 5, None));
    assert_valid(unknown().list(4, 5, 6, Some((1, 6))).list(90, 91, 6, Some((1, 6))));
    // But not twice, nor at a revision before its request.
    let twice = unknown()
        .list(4, 5, 6, Some((1, 6)))
        .write(
            6,
            7,
            WriteOp::Deregister { generation: None },
            done(7, Effect::Deregistered { existed: true }),
        )
        .list(90, 91, 9, Some((1, 9)));
    assert_violations(twice, &["linearizable", "revisions", "once"]);
    let early = History::default()
        .list(1, 2, 6, None)
        .write(3, 0, register(1), Outcome::Unknown)
        .list(90, 91, 8, Some((1, 5)));
    assert_violations(early, &["revisions"]);
}

#[test]
fn lost_acknowledged_write_is_detected() {
    let history = History::default()
        .registered(1, 2, 1, 5, Change::Created)
        .list(90, 91, 7, None);
    assert_violations(history, &["linearizable", "revisions", "durable"]);
    let superseded = History::default()
        .registered(1, 2, 1, 5, Change::Created)
        .registered(3, 4, 2, 6, Change::Replaced)
        .list(90, 91, 7, Some((1, 5)));
    assert_violations(superseded, &["linearizable", "revisions", "durable"]);
    let unseen = History::default().registered(1, 2, 1, 5, Change::Created);
    assert_violations(unseen, &["durable"]);
}

#[test]
fn linearizable_read_from_a_deposed_leader_is_detected() {
    let history = History::default()
        .registered(1, 2, 1, 5, Change::Created)
        .list(3, 4, 4, None)
        .list(90, 91, 6, Some((1, 5)));
    assert_violations(history, &["linearizable", "revisions"]);
}

#[test]
fn understated_staleness_is_detected() {
    let read = |reported_ms| {
        History::default()
            .registered(1, 2, 1, 5, Change::Created)
            .read(6, 7, Freshness::Stale, header(4, Some(reported_ms)), None)
            .list(90, 91, 6, Some((1, 5)))
    };
    assert_valid(read(400));
    assert_violations(read(399), &["stale"]);
    let beyond = History::default().read(6, 90, Freshness::Bounded(10), header(4, Some(11)), None);
    assert_violations(beyond, &["shape"]);
}

#[test]
fn write_with_a_stale_generation_is_detected() {
    let stale = done(
        7,
        Effect::Changed {
            generation: 6,
            changed: true,
        },
    );
    let history = History::default()
        .registered(1, 2, 1, 5, Change::Created)
        .registered(3, 4, 2, 6, Change::Replaced)
        .write(5, 6, UPDATE_OF_5, stale);
    assert_violations(history, &["linearizable", "revisions"]);
    let deregistered = History::default()
        .registered(1, 2, 1, 5, Change::Created)
        .registered(3, 4, 2, 6, Change::Replaced)
        .write(
            5,
            6,
            WriteOp::Deregister { generation: Some(5) },
            Outcome::Refused(Refusal::StaleGeneration),
        )
        .list(90, 91, 8, None);
    assert_violations(deregistered, &["linearizable", "revisions", "durable"]);
}

#[test]
fn effect_of_a_rejected_or_missing_write_is_detected() {
    for outcome in [Outcome::NotApplied, Outcome::Refused(Refusal::Other)] {
        let history = History::default()
            .write(1, 2, register(1), outcome)
            .list(90, 91, 5, Some((1, 5)));
        assert_violations(history, &["linearizable", "revisions", "once"]);
    }
    assert_violations(History::default().list(90, 91, 5, Some((1, 5))), &["once"]);
}

#[test]
fn write_applied_twice_is_detected() {
    let history = History::default()
        .registered(1, 2, 1, 5, Change::Created)
        .registered(3, 4, 2, 6, Change::Replaced)
        .list(90, 91, 8, Some((1, 8)));
    assert_violations(history, &["linearizable", "revisions", "once"]);
}

#[test]
fn inconsistent_revisions_are_detected() {
    let back = History::default()
        .registered(1, 2, 1, 5, Change::Created)
        .registered(3, 4, 2, 4, Change::Replaced);
    assert_violations(back, &["revisions"]);
    let at_least = History::default().read(1, 90, Freshness::AtLeast(9), header(8, None), None);
    assert_violations(at_least, &["revisions"]);
    let stale = |history: History, found| history.read(3, 90, Freshness::Stale, header(6, None), found);
    let history = History::default().registered(1, 2, 1, 5, Change::Created);
    assert_violations(stale(stale(history, Some((1, 5))), None), &["revisions"]);
}

#[test]
fn undecided_search_is_a_violation() {
    let options = SampleOptions {
        clients: 4,
        steps: 400,
        lost: 0,
        sessions: false,
    };
    let violation = linearizable_within(&sample(1, options), 1).unwrap_err();
    assert!(violation.what.contains("undecided"), "{violation}");
}

#[test]
fn refusal_precedes_a_concurrent_registration_without_backtracking() {
    let history = History::default()
        .write(1, 4, UPDATE_OF_5, Outcome::Refused(Refusal::NotFound))
        .registered(2, 3, 1, 5, Change::Created);
    linearizable_within(&history.record(), 2).unwrap();
}

#[test]
fn records_of_the_real_state_machine_are_accepted() {
    let seed = crate::seed();
    for index in 0..40 {
        let options = SampleOptions {
            clients: 6,
            steps: 3_000,
            lost: [0, 3, 8, 15][usize::try_from(index % 4).unwrap()],
            sessions: index % 3 > 0,
        };
        let record = sample(seed.wrapping_add(index), options);
        let report = check_all(&record);
        assert!(report.is_ok(), "{index}: {report}");
        assert!(report.count("durable", "acknowledged") > 100, "{report}");
    }
}

#[test]
fn single_corrupted_response_is_detected() {
    let seed = crate::seed();
    let mut rng = SmallRng::seed_from_u64(seed);
    let options = SampleOptions {
        clients: 5,
        steps: 1_200,
        lost: 0,
        sessions: false,
    };
    for index in 0..60 {
        let right = sample(seed.wrapping_add(index), options);
        let mut wrong = right.clone();
        let before = corrupt(&mut wrong, &mut rng);
        let report = check_all(&wrong);
        assert!(!report.is_ok(), "{index}: not detected: {before}");
    }
}

/// Makes one response invalid, and returns a description. Without lost responses and sessions, only one response is
/// valid.
fn corrupt(record: &mut Record, rng: &mut SmallRng) -> String {
    loop {
        let index = rng.random_range(0..record.operations.len());
        let has_no_concurrent_write = has_no_concurrent_write(record, index);
        let operation = &mut record.operations[index];
        let before = operation.to_string();
        let is_corrupted = match &mut operation.outcome {
            Outcome::Read(result) => corrupt_read(result, rng),
            Outcome::Written(done) => {
                corrupt_effect(&mut done.effect);
                true
            }
            // With a concurrent write, another rejection may be valid.
            Outcome::Refused(refusal) if has_no_concurrent_write => {
                *refusal = if *refusal == Refusal::NotFound {
                    Refusal::StaleGeneration
                } else {
                    Refusal::NotFound
                };
                true
            }
            Outcome::Refused(_) | Outcome::NotApplied | Outcome::Unknown => false,
        };
        if is_corrupted {
            return format!("{before}\nbecame {operation}");
        }
    }
}

/// Whether no other write to the instance was concurrent with this operation.
fn has_no_concurrent_write(record: &Record, index: usize) -> bool {
    let this = &record.operations[index];
    let ClientRequest::Write(write) = &this.request else {
        return true;
    };
    let mut others = record.operations.iter().enumerate().filter(|(other, operation)| {
        *other != index && matches!(&operation.request, ClientRequest::Write(other) if other.key == write.key)
    });
    others.all(|(_, other)| {
        let is_before = other.returned.is_some_and(|returned| returned < this.called);
        is_before || this.returned.is_some_and(|returned| other.called > returned)
    })
}

fn corrupt_read(result: &mut ReadResult, rng: &mut SmallRng) -> bool {
    let count = result.instances.len();
    if count == 0 {
        return false;
    }
    let index = rng.random_range(0..count);
    let instance = &mut result.instances[index];
    match rng.random_range(0..6) {
        0 => instance.modify_revision -= 1,
        1 => instance.generation -= 1,
        2 => instance.create_revision -= 1,
        3 => instance.availability = Availability::Draining,
        4 => instance.content = None,
        _ => instance.holder.incarnation = Some(77),
    }
    // An instance that was draining before is unchanged.
    instance.availability != Availability::Draining
}

fn corrupt_effect(effect: &mut Effect) {
    match effect {
        Effect::Registered { generation, .. } => *generation += 1,
        Effect::Changed { changed, .. } => *changed = !*changed,
        Effect::Deregistered { existed } => *existed = !*existed,
    }
}
