//! Tests of the store and the recorder, with paused time.

use std::{
    fs, io,
    ops::{ControlFlow, RangeInclusive},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use proptest::prelude::Strategy;
use quorate_fuzz::Fuzz;
use quorate_model::{
    Clock, ClusterId, Endpoint, Epoch, ResolveRule, Resync, Revision, ServiceKey, TokenId, WatchScope, Weight,
    keys::Key,
};
use quorate_state::applied_entry::{AppliedEntry, EntryObserver};
use tokio::{
    task::JoinSet,
    time::{Instant, advance},
};

use super::{
    PAUSE, codec,
    frame::{Builder, Frame, Input, Output, Row, seal},
    marks::{Mark, Marks},
    shares::ACCOUNTS_MAX,
};
use crate::{
    Author, Category, Coverage, DiskFiles, Event, EventAddress, Files, Gap, Kind, MemoryFiles, Position, Record,
    Recorder, Retention, Scan, Selection, Store, Subject, Target, TimelineError,
};

/// Each written block gets a file of its own.
const SMALL: Retention = Retention {
    age: Duration::from_secs(1000),
    bytes_max: 32 << 10,
};

#[derive(Debug)]
struct TestClock(Instant);

impl Clock for TestClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    /// Far ahead of all events.
    fn wall_ms(&self) -> u64 {
        1 << 50
    }
}

struct Member {
    store: Store,
    tasks: JoinSet<()>,
}

impl Member {
    /// Without its loops, it behaves as on a hanging disk.
    fn stopped(files: impl Files + 'static, retention: Retention, epoch: u64) -> Self {
        let store = Store::new(Arc::new(files), retention, Arc::new(TestClock(Instant::now())));
        store.set_cluster(ClusterId::new(1), Epoch::new(epoch));
        let tasks = JoinSet::new();
        Self { store, tasks }
    }

    async fn start(mut self) -> Self {
        self.tasks.spawn(self.store.clone().run_writer());
        self.tasks.spawn(self.store.clone().run_reader());
        assert!(self.store.flush().await);
        self
    }

    async fn open(files: &MemoryFiles, retention: Retention) -> Self {
        Self::stopped(files.clone(), retention, 1).start().await
    }

    fn append(&self, revisions: RangeInclusive<u64>, team: &str, subject: impl Fn(u64) -> Subject) {
        let (first, last) = (Revision::new(*revisions.start()), Revision::new(*revisions.end()));
        let records: Vec<_> = revisions.map(|at| record(at, team, subject(at))).collect();
        self.store.append(first, last, &records);
    }

    async fn write(&self, revisions: RangeInclusive<u64>) -> bool {
        self.append(revisions, "shop", |_| service("web"));
        self.store.flush().await
    }

    /// Reads pages of `page_size` events. Returns the coverage of the last one.
    async fn pages(&self, mut scan: Scan, page_size: usize) -> (Vec<Position>, Coverage) {
        let mut found = Vec::new();
        loop {
            let page = self.store.scan(&scan, |position, _, _| {
                found.push(position);
                if found.len().is_multiple_of(page_size) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
            let page = page.await;
            let Some(rest) = page.rest else {
                return (found, page.coverage);
            };
            scan.range = rest;
        }
    }

    async fn read(&self, name: &str) -> (Vec<u64>, Coverage) {
        let (found, coverage) = self.pages(Scan::new(Selection::Service(key(name))), usize::MAX).await;
        (found.iter().map(|position| position.revision.get()).collect(), coverage)
    }

    async fn expect(&self, revisions: impl Iterator<Item = u64>, gaps: &[(u64, u64)]) -> Coverage {
        let (found, coverage) = self.read("web").await;
        assert_eq!(found, revisions.collect::<Vec<_>>());
        assert_eq!(bounds(&coverage.gaps), gaps);
        coverage
    }

    async fn fill_from(&self, peer: &Self) {
        for gap in self.store.missing() {
            let mut next = Some(Position::first_of(gap.first));
            while let Some(from) = next {
                let page = peer.store.export(from, gap.last).await;
                assert!(page.len() < (2 << 20), "{}", page.len());
                next = self.store.import(&page).await.unwrap();
            }
        }
    }
}

fn key(name: &str) -> ServiceKey {
    ServiceKey {
        namespace: "default".parse().unwrap(),
        service: name.parse().unwrap(),
    }
}

fn service(name: &str) -> Subject {
    Subject::Service(key(name))
}

fn record(revision: u64, team: &str, subject: Subject) -> Record {
    Record {
        revision: Revision::new(revision),
        at_ms: 1000 + revision,
        team: team.into(),
        events: vec![Event::new(subject, Category::Instance, Kind::Entered, "registered")],
        ..Record::default()
    }
}

fn full_record(revision: u64) -> Record {
    let mut record = record(revision, "shop", service("web"));
    record.is_local_time = true;
    record.author = Some(Author {
        token: Some(TokenId::from_random(7)),
        name: "deployer".into(),
        address: Some("::1".parse().unwrap()),
    });
    let event = &mut record.events[0];
    event.id = Some("web-1".parse().unwrap());
    event.rule = Some(ResolveRule::Guard);
    event.addresses.push(EventAddress {
        address: "web.example".parse().unwrap(),
        port: Some("81".parse().unwrap()),
    });
    event.after = Some(Target {
        endpoint: Some(Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "8080".parse().unwrap(),
            protocol: Some("http".parse().unwrap()),
        }),
        version: Some("1.0.0".parse().unwrap()),
        zone: Some("a".parse().unwrap()),
        weight: Weight::new(300),
    });
    record
}

/// A record whose events differ only in their ids.
fn run_record(revision: u64, len: usize) -> Record {
    let mut record = full_record(revision);
    let event = |number: usize| Event {
        id: Some(format!("web-{number}").parse().unwrap()),
        ..record.events[0].clone()
    };
    record.events = (1..=len).map(event).collect();
    record
}

fn frame_of(record: &Record) -> Vec<u8> {
    let mut builder = Builder::new(0);
    builder.cover(&(Position::MIN..Position::MAX));
    codec::Encoder::default().encode(record, &mut builder);
    builder.finish()[0].unwritten().unwrap().to_vec()
}

fn decode(frame: &[u8]) -> Option<Record> {
    let frame = Frame::parse(frame)?;
    let events = frame.rows().map(|row| codec::decode_event(row.common, row.event));
    Some(Record {
        events: events.collect::<Option<_>>()?,
        ..codec::decode_head(&frame.rows().next()?)?
    })
}

fn bounds(gaps: &[Gap]) -> Vec<(u64, u64)> {
    gaps.iter().map(|gap| (gap.first.get(), gap.last.get())).collect()
}

fn edit(files: &MemoryFiles, index: usize, change: impl FnOnce(&mut Vec<u8>)) {
    let (name, size) = files.list().unwrap().remove(index);
    let mut bytes = files.read(&name, 0, size.try_into().unwrap()).unwrap();
    change(&mut bytes);
    files.replace(&name, &bytes).unwrap();
}

/// A member with the revisions 0 to 29 in three frames.
async fn three_frames(files: &MemoryFiles, retention: Retention) -> Member {
    let member = Member::open(files, retention).await;
    for first in [0, 10, 20] {
        assert!(member.write(first..=first + 9).await);
    }
    member
}

#[test]
fn all_fields_survive_encoding() {
    assert_eq!(decode(&frame_of(&full_record(5))), Some(full_record(5)));
}

#[test]
fn each_common_field_ends_a_run() {
    let changes: [fn(&mut Event); 5] = [
        |event| event.subject = service("db"),
        |event| event.category = Category::Guard,
        |event| event.kind = Kind::Left,
        |event| event.rule = None,
        |event| event.explanation = "other".into(),
    ];
    for change in changes {
        let mut record = run_record(5, 5);
        change(&mut record.events[2]);
        let bytes = frame_of(&record);
        let ends: Vec<_> = Frame::parse(&bytes).unwrap().rows().map(|row| row.ends_run).collect();
        assert_eq!(ends, [false, true, true, false, true]);
        assert_eq!(decode(&bytes), Some(record));
    }
}

#[test]
fn run_without_one_row_keeps_the_other_events_and_their_positions() {
    for evicted in 0..4 {
        let mut record = run_record(5, 4);
        let (bytes, mut builder) = (frame_of(&record), Builder::new(0));
        let mut rows: Vec<_> = Frame::parse(&bytes).unwrap().rows().collect();
        rows.remove(evicted);
        record.events.remove(evicted);
        builder.cover(&(Position::MIN..Position::MAX));
        for row in &rows {
            builder.push(row);
        }
        let copy = builder.finish()[0].unwritten().unwrap();
        assert_eq!(decode(&copy), Some(record));
        let copied: Vec<_> = Frame::parse(&copy).unwrap().rows().collect();
        assert!(
            copied
                .iter()
                .map(|row| row.position)
                .eq(rows.iter().map(|row| row.position))
        );
        assert!(
            evicted > 0 || copied.iter().map(Row::cost).eq(rows.iter().map(Row::cost)),
            "evicting the oldest row must not enlarge the others"
        );
    }
}

#[test]
fn event_of_a_later_release_is_readable() {
    let mut common = b"\x00\x00\x00\x05novel\x05newer\x04rule\x03why".to_vec();
    let mut event = vec![0_u8; 4];
    common.put_bytes(b"a new field");
    event.put_bytes(b"another field");
    let expected = Event::new(Subject::Cluster, Category::Access, Kind::Changed, "why");
    assert_eq!(codec::decode_event(&common, &event), Some(expected));
}

#[test]
fn decoders_survive_damage_behind_a_correct_checksum() {
    let bodies = (0..1000_u64).prop_map(|at| Input(&frame_of(&run_record(at, 2))).unseal().unwrap().0.to_vec());
    Fuzz::new("timeline frame", bodies).decodes(|body| {
        Marks::decode(&mut Input(body));
        decode(&seal(body)).is_some()
    });
}

#[tokio::test(start_paused = true)]
async fn scans_select_and_page_in_both_directions() {
    let member = Member::open(&MemoryFiles::default(), Retention::default()).await;
    let subjects = [service("web"), Subject::Cluster, service("db")];
    member.append(0..=8999, "", |at| subjects[usize::try_from(at % 3).unwrap()].clone());
    assert!(member.store.flush().await);
    let revisions = (100..=8000_u64).filter(|at| at % 3 != 2).map(Revision::new);
    let mut expected: Vec<_> = revisions.map(Position::first_of).collect();
    for is_backward in [false, true] {
        let scan = Scan {
            since_ms: 1100,
            until_ms: 9000,
            is_backward,
            budget_bytes: 0,
            ..Scan::new(Selection::Service(key("web")))
        };
        assert_eq!(member.pages(scan, 3000).await.0, expected);
        expected.reverse();
    }
}

#[tokio::test(start_paused = true)]
async fn torn_tail_and_flipped_byte_lose_only_their_frames_until_a_peer_fills_them() {
    let files = MemoryFiles::default();
    let peer = three_frames(&MemoryFiles::default(), SMALL).await;
    assert!(three_frames(&files, Retention::default()).await.write(30..=39).await);
    edit(&files, 0, |bytes| {
        let in_second = bytes.len() * 3 / 8;
        bytes[in_second] ^= 1;
        bytes.pop();
    });
    let member = Member::open(&files, Retention::default()).await;
    let gap = member.expect((0..10).chain(20..30), &[(10, 19)]).await.gaps[0];
    assert_eq!((gap.from_ms, gap.until_ms), (1009, 1020));
    let recorder = Recorder::new(member.store.clone());
    assert_eq!(
        [9, 10, 29, 30].map(|at| recorder.wants(Revision::new(at))),
        [false, true, false, true]
    );
    member.fill_from(&peer).await;
    assert!(member.write(25..=39).await);
    drop(member);
    Member::open(&files, Retention::default())
        .await
        .expect(0..40, &[])
        .await;
}

#[tokio::test(start_paused = true)]
async fn damage_while_running_becomes_a_gap() {
    let files = MemoryFiles::default();
    let member = three_frames(&files, SMALL).await;
    edit(&files, 1, |bytes| bytes[50] ^= 1);
    member.expect((0..10).chain(20..30), &[(10, 19)]).await;
    assert_eq!(bounds(&member.store.missing()), [(10, 19)]);
}

#[tokio::test(start_paused = true)]
async fn deleted_directory_is_created_again() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("timeline");
    let member = Member::stopped(DiskFiles::new(path.clone()), SMALL, 1).start().await;
    assert!(member.write(0..=4).await);
    fs::remove_dir_all(path).unwrap();
    assert!(member.write(5..=9).await);
    assert_eq!(member.expect(5..10, &[]).await.first.get(), 5);
    assert_eq!(bounds(&member.store.missing()), [(0, 4)]);
}

#[tokio::test(start_paused = true)]
async fn other_epochs_and_versions_are_ignored_and_give_way_first() {
    let files = MemoryFiles::default();
    let mut page = three_frames(&files, SMALL)
        .await
        .store
        .export(Position::MIN, Revision::new(9))
        .await;
    files.replace("v3-later.timeline", b"unknown").unwrap();
    let member = Member::stopped(files.clone(), SMALL, 2).start().await;
    let foreign_bytes = member.store.stats().bytes;
    assert!(member.write(30..=39).await);
    assert_eq!(member.store.import(&page).await, Err(TimelineError::OtherCluster));
    page[3] += 1;
    assert_eq!(member.store.import(&page).await, Err(TimelineError::Unreadable));
    assert_eq!(files.list().unwrap().len(), 5);
    member.store.give_way(foreign_bytes);
    assert!(!member.store.flush().await);
    assert_eq!(files.list().unwrap().len(), 1);
    member.expect(30..40, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn full_disk_keeps_recent_events_readable_and_writing_resumes() {
    let files = MemoryFiles::default();
    let member = three_frames(&files, SMALL).await;
    files.set_failing(true);
    assert!(!member.write(30..=39).await);
    assert!(member.store.stats().is_failing);
    member.expect(0..40, &[]).await;
    member.store.give_way(1);
    assert!(!member.store.flush().await);
    files.set_failing(false);
    advance(PAUSE).await;
    assert!(member.store.flush().await);
    drop(member);
    let member = Member::open(&files, SMALL).await;
    let coverage = member.expect(10..40, &[]).await;
    assert_eq!(
        (coverage.first.get(), coverage.since_ms, coverage.has_dropped),
        (10, 1010, true)
    );
    assert_eq!(member.store.missing(), []);
}

#[tokio::test(start_paused = true)]
async fn hanging_disk_is_a_gap_until_it_responds() {
    let mut member = three_frames(&MemoryFiles::default(), SMALL).await;
    member.tasks.shutdown().await;
    assert!(!member.write(30..=39).await);
    member.expect(30..40, &[(0, 29)]).await;
    member.start().await.expect(0..40, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn events_expire_by_age_but_not_by_one_wrong_clock() {
    let files = MemoryFiles::default();
    let member = three_frames(&files, SMALL).await;
    member.expect(0..30, &[]).await;
    for (first, late) in [(30, 1_000_015), (1_000_016, 2_000_030)] {
        assert!(!member.read("web").await.1.has_dropped, "before {late}");
        let records = [record(late, "", service("db"))];
        member.store.append(Revision::new(first), Revision::new(late), &records);
        assert!(member.store.flush().await);
    }
    assert_eq!(member.expect(10..30, &[]).await.since_ms, 1010);
    assert_eq!(member.store.missing(), []);
}

#[tokio::test(start_paused = true)]
async fn flapping_service_evicts_only_its_own_oldest_events() {
    let files = MemoryFiles::default();
    let member = three_frames(&files, SMALL).await;
    for first in (30..2030).step_by(100) {
        member.append(first..=first + 99, "shop", |_| service("flapping"));
        assert!(member.store.flush().await);
        assert!(member.store.stats().bytes <= SMALL.bytes_max);
    }
    drop(member);
    let restarted = Member::open(&files, SMALL).await;
    let joined = Member::open(&MemoryFiles::default(), SMALL).await;
    joined.store.skip_to(Revision::new(2029));
    joined.fill_from(&restarted).await;
    for member in [restarted, joined] {
        assert!(!member.expect(0..30, &[]).await.has_dropped);
        let (found, coverage) = member.read("flapping").await;
        assert!(coverage.has_dropped && found.len() > 100, "{coverage:?}");
        assert_eq!(found, (coverage.first.get()..2030).collect::<Vec<_>>());
        assert_eq!(member.store.missing(), []);
    }
    edit(&files, 0, Vec::clear);
    let (found, coverage) = Member::open(&files, SMALL).await.read("flapping").await;
    assert_eq!(coverage.first.get(), found[0], "without the file of marks");
}

#[tokio::test(start_paused = true)]
async fn flood_of_new_names_leaves_other_timelines_complete() {
    let member = three_frames(&MemoryFiles::default(), SMALL).await;
    let last = ACCOUNTS_MAX as u64 + 2000;
    member.append(30..=999, "shop", |at| {
        Subject::Key(Key::new(key("web").namespace, format!("key-{at}").parse().unwrap()))
    });
    member.append(1000..=last, "careless", |at| service(&format!("job-{at}")));
    assert!(member.store.flush().await);
    assert!(member.store.stats().bytes <= SMALL.bytes_max);
    assert!(!member.expect(0..30, &[]).await.has_dropped);
    let (found, coverage) = member.read("job-1000").await;
    assert!(found.is_empty() && coverage.first.get() > 1000, "{coverage:?}");
}

#[tokio::test(start_paused = true)]
async fn entry_with_100_000_events_is_copied_in_pages() {
    let peer = Member::open(&MemoryFiles::default(), Retention::default()).await;
    let member = Member::open(&MemoryFiles::default(), Retention::default()).await;
    let mut large = full_record(1);
    let revision = large.revision;
    large.events = vec![large.events[0].clone(); 100_000];
    peer.store.append(Revision::ZERO, revision, &[large]);
    member.store.skip_to(revision);
    member.fill_from(&peer).await;
    assert_eq!(member.store.missing(), []);
    let mut scan = Scan::new(Selection::All);
    scan.range.start = Position {
        revision,
        index: 98_000,
    };
    let (found, _) = member.pages(scan, 700).await;
    assert!(found.iter().map(|position| position.index).eq(98_000..100_000));
}

#[tokio::test(start_paused = true)]
async fn full_queue_becomes_a_gap_except_during_the_replay() {
    let mut member = Member::open(&MemoryFiles::default(), SMALL).await;
    let recorder = Recorder::new(member.store.clone());
    member.tasks.spawn(recorder.clone().run());
    for (revisions, gaps) in [(0..20, vec![]), (20..40, vec![(32, 39)])] {
        for at in revisions {
            recorder.applied(AppliedEntry {
                revision: Revision::new(at),
                command_len: 4 << 20,
                ..AppliedEntry::default()
            });
        }
        recorder.flush().await;
        assert_eq!(member.store.index().unwritten_bytes, 0);
        assert_eq!(bounds(&member.store.missing()), gaps);
        recorder.end_replay();
    }
}

#[tokio::test(start_paused = true)]
async fn ordinary_and_large_entries_keep_their_order_and_their_gaps() {
    let mut member = Member::open(&MemoryFiles::default(), SMALL).await;
    let recorder = Recorder::new(member.store.clone());
    member.tasks.spawn(recorder.clone().run());
    let revisions = [0, 1, 2, 3, 6, 7];
    for at in revisions {
        recorder.applied(AppliedEntry {
            revision: Revision::new(at),
            wall_ms: Some(1000 + at),
            follows_restore: true,
            command_len: if at == 2 { 4 << 20 } else { 0 },
            ..AppliedEntry::default()
        });
    }
    recorder.flush().await;
    member.expect(revisions.into_iter(), &[(4, 5)]).await;
}

/// Other bytes need a new `frame::VERSION`.
#[test]
fn frames_and_marks_have_their_golden_bytes() {
    let frame: &[u8] = b"\
        \xff\x51\x54\x02\x39\xbb\x04\xb7\xe1\x01\x00\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00\x00\
        \x00\x2f\x02\x07\x64\x65\x66\x61\x75\x6c\x74\x03\x77\x65\x62\x08\x69\x6e\x73\x74\x61\x6e\x63\x65\
        \x07\x65\x6e\x74\x65\x72\x65\x64\x05\x67\x75\x61\x72\x64\x0a\x72\x65\x67\x69\x73\x74\x65\x72\x65\
        \x64\x05\x00\xed\x07\x38\xbc\xfb\xf3\x37\x9b\x12\x0e\x50\xbc\xa3\xcc\xf5\xa3\x31\xf6\x24\x01\x04\
        \x73\x68\x6f\x70\x01\x01\x07\x08\x64\x65\x70\x6c\x6f\x79\x65\x72\x01\x06\x00\x00\x00\x00\x00\x00\
        \x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x33\x01\x05\x77\x65\x62\x2d\x31\x01\x00\x0b\x77\x65\x62\
        \x2e\x65\x78\x61\x6d\x70\x6c\x65\x01\x51\x00\x01\x01\x04\x0a\x00\x00\x01\x90\x3f\x01\x04\x68\x74\
        \x74\x70\x01\x05\x31\x2e\x30\x2e\x30\x01\x01\x61\xac\x02\x00\x33\x01\x05\x77\x65\x62\x2d\x32\x01\
        \x00\x0b\x77\x65\x62\x2e\x65\x78\x61\x6d\x70\x6c\x65\x01\x51\x00\x01\x01\x04\x0a\x00\x00\x01\x90\
        \x3f\x01\x04\x68\x74\x74\x70\x01\x05\x31\x2e\x30\x2e\x30\x01\x01\x61\xac\x02";
    assert_eq!(frame_of(&run_record(5, 2)), frame);
    assert_eq!(decode(frame), Some(run_record(5, 2)));

    let golden: &[u8] = b"\
        \x00\x00\x00\x00\x01\x37\x9b\x12\x0e\x06\xee\x07\x01\x37\x9b\x12\x0e\x50\xbc\xa3\xcc\xf5\xa3\x31\
        \xf6\x06\xee\x07";
    let (mut marks, mut bytes, tag) = (Marks::default(), Vec::<u8>::new(), codec::service_tag(&key("web")));
    let mark = Mark {
        first: Revision::new(6),
        since_ms: 1006,
    };
    marks.raise_only(tag, mark);
    marks.raise_scope(tag.scope, mark);
    marks.encode(&mut bytes);
    assert_eq!(bytes, golden);
    assert_eq!(Marks::decode(&mut Input(golden)).unwrap().of_subject(tag), mark);
}

#[tokio::test(start_paused = true)]
async fn costly_entries_in_a_full_queue_shorten_only_the_timeline_of_their_service() {
    let mut member = three_frames(&MemoryFiles::default(), SMALL).await;
    let recorder = Recorder::new(member.store.clone());
    member.tasks.spawn(recorder.clone().run());
    recorder.end_replay();
    for at in 30..130 {
        let mut entry = AppliedEntry {
            revision: Revision::new(at),
            wall_ms: Some(1000 + at),
            states: Some(Box::default()),
            ..AppliedEntry::default()
        };
        entry
            .changes
            .anew
            .push(Resync::Scope(WatchScope::Service(key("large"))));
        recorder.applied(entry);
    }
    recorder.flush().await;
    assert!(!member.expect(0..30, &[]).await.has_dropped);
    let (_, coverage) = member.read("large").await;
    assert_eq!((coverage.first.get(), coverage.since_ms), (130, 1130));
}

/// Keeps a copy of the directory after each deletion, as a crash would leave it.
#[derive(Debug, Clone, Default)]
struct CrashPoints(MemoryFiles, Arc<Mutex<Vec<MemoryFiles>>>);

impl Files for CrashPoints {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        self.0.list()
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.0.read(name, offset, len)
    }

    fn append(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.append(name, offset, bytes)
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.0.replace(name, bytes)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)?;
        let copy = MemoryFiles::default();
        for (name, size) in self.list()? {
            copy.replace(&name, &self.read(&name, 0, size.try_into().unwrap())?)?;
        }
        self.1.lock().push(copy);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn crash_during_an_eviction_keeps_the_exact_beginning_of_each_subject() {
    let files = CrashPoints::default();
    let member = Member::stopped(files.clone(), SMALL, 1).start().await;
    assert!(member.write(0..=29).await);
    for first in (30..1030).step_by(100) {
        member.append(first..=first + 99, "other", |_| Subject::Cluster);
        assert!(member.store.flush().await);
    }
    assert!(member.store.coverage(&Selection::All).has_dropped);
    let copies = files.1.lock().clone();
    for copy in copies {
        let restarted = Member::open(&copy, Retention::default()).await;
        assert!(
            !restarted
                .store
                .coverage(&Selection::OnlyService(key("web")))
                .has_dropped
        );
        let (found, coverage) = restarted.read("web").await;
        assert!(
            (coverage.first.get()..=coverage.last.get()).all(|at| found.contains(&at)),
            "{coverage:?}"
        );
    }
}
