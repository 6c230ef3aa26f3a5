//! Records the file operations of three real nodes under load, and replays them into images that a power cut may leave.
//! The nodes start from these images, and must have all writes that were acknowledged before the cut.
//!
//! Snapshots, purges and elections happen all the time, and isolated leaders are deposed, so that they have to truncate
//! their logs. The recorder and the disk model are those of the storage crate's own test, which documents them; they
//! need `cc`, which linking needs anyway, and no root.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use futures::future::join_all;
use quorate_client::{ClusterResponse, Reason, Role, Status};
use quorate_model::{Consistency, InstanceId, ServiceName, Term};
use quorate_tests::{
    Cluster, History, Load, Member, ProcessEnvironment, READY_WITHIN, RunResults, SETTLED_WITHIN, ensure, eventually,
    id, parts, registration, report_figure, seed, service, skip,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::time::Instant;

use self::replay::{Disk, Operation, Syncs};

#[expect(dead_code, reason = "the output of a node acknowledges no writes")]
#[path = "../../../crates/core/storage/tests/it/power_loss/replay.rs"]
mod replay;

const RECORDER: &str = "crates/core/storage/tests/it/power_loss/recorder.c";

/// The number of images of each member. `QUORATE_TEST_POWER_IMAGES` overrides it.
const IMAGES: usize = 6;

/// The maximum number of images in the run that must fail. It ends with the first one that does.
const PLANTED_IMAGES: usize = 8;

const MEMBERS: u64 = 3;

/// Concurrent writers: enough that some write is always in flight when the power is cut.
const WRITERS: usize = 6;

/// Acknowledged writes before the first moment, so that there is a snapshot.
const WARM_UP_WRITES: usize = 150;

/// The number of moments between two leaders that are deposed.
const MOMENTS_PER_LEADER: usize = 8;

/// The deadline of a write to an isolated leader, which cannot acknowledge it.
const ISOLATED_DEADLINE: Duration = Duration::from_millis(200);

/// Snapshots and purges all the time, fast elections, and no ballast, which would be a part of every image.
const CONFIGURATION: &str = "snapshot_every_entries = 100\nlog_keep_entries = 10\ndisk_ballast_bytes = 0\n\
                             heartbeat_ms = 50\nelection_timeout_min_ms = 250\nelection_timeout_max_ms = 500\n";

/// The command that repeats the measurement.
const COMMAND: &str = "cargo build --release --package quorate-cli && QUORATE_TEST_BINARY=target/release/quorate QUORATE_TEST_EVIDENCE=1 \
                       QUORATE_TEST_POWER_IMAGES=300 TMPDIR=/dev/shm \
                       cargo test -p quorate-tests --test it -- power_images::no_acknowledged --nocapture";

/// A moment at which the power could have been cut.
struct Moment {
    /// Writes that were acknowledged before must exist after the cut.
    at: Instant,
    /// A term that the members had reached. After the cut, their leader must have a later one.
    term: Term,
    /// The length of each member's record at this moment.
    recorded: Vec<usize>,
}

/// The recorded operations of one member, and its disk.
struct Recorded {
    disk: Disk,
    operations: std::iter::Peekable<std::vec::IntoIter<(usize, Operation)>>,
}

/// Recorded nodes, which are stopped.
struct Recording {
    cluster: Cluster,
    history: History,
    moments: Vec<Moment>,
    members: Vec<Recorded>,
    /// The number of leaders that had to truncate uncommitted entries.
    deposed: u64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: faults"]
async fn no_acknowledged_write_of_real_nodes_is_lost_to_a_power_cut() {
    let images = env::var("QUORATE_TEST_POWER_IMAGES").map_or(IMAGES, |images| images.parse().unwrap());
    let seed = seed();
    let evidence = RunResults::begin("power-loss", COMMAND, seed);
    let mut rng = StdRng::seed_from_u64(seed);
    let Some(recording) = Recording::make(images, &mut rng).await else {
        return;
    };
    let (acknowledged, deposed) = (recording.history.counts().0 as u64, recording.deposed);
    let snapshots = recording.snapshots();
    assert!(snapshots > 0 && deposed > 0, "{snapshots} snapshots, {deposed} leaders");
    let Checked {
        acknowledged: checked,
        problem,
    } = recording.check(Syncs::All, &mut rng).await;
    assert_eq!(problem, None);
    report_figure(format_args!(
        "{images} power cuts of {MEMBERS} members: {acknowledged} writes acknowledged and looked for {checked} times, \
         {snapshots} snapshots, {deposed} leaders deposed; nothing lost"
    ));
    // A run gets here only without lost writes and unreadable images: the last two figures are 0.
    let figures = [
        ("images", images as u64 * MEMBERS),
        ("power_cuts_of_all_members", images as u64),
        ("acknowledged_writes", acknowledged),
        ("acknowledged_writes_looked_for", checked),
        ("snapshots_written", snapshots),
        ("leaders_that_took_entries_back", deposed),
        ("acknowledged_writes_lost", 0),
        ("images_unopenable", 0),
    ];
    if let Some(evidence) = evidence {
        evidence.finish(&figures);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: faults"]
async fn nodes_that_acknowledge_without_fdatasync_fail_the_check() {
    let mut rng = StdRng::seed_from_u64(seed());
    let Some(recording) = Recording::make(PLANTED_IMAGES, &mut rng).await else {
        return;
    };
    let problem = recording.check(Syncs::WithoutData, &mut rng).await.problem;
    report_figure(format_args!(
        "the first power cut that shows the planted fault: {problem:?}"
    ));
    assert_ne!(problem, None, "the check misses writes that were not synced");
}

/// The results of the checked images.
#[derive(Default)]
struct Checked {
    /// Acknowledged writes that were looked for, summed over the images.
    acknowledged: u64,
    /// The first problem, which ends the check.
    problem: Option<String>,
}

// === impl Recording ===

impl Recording {
    /// Records members under load for this number of moments. Returns `None` if there is no C compiler.
    async fn make(moments: usize, rng: &mut StdRng) -> Option<Self> {
        let cluster = Cluster::start_with(MEMBERS, CONFIGURATION).await;
        let recorder = build_recorder(cluster.files())?;
        cluster.kill_all();
        let before: Vec<Disk> = cluster.members().iter().map(|it| Disk::load(&it.data())).collect();
        for member in cluster.members() {
            member.set_environment(ProcessEnvironment {
                variables: vec![
                    ("LD_PRELOAD".to_owned(), recorder.clone().into()),
                    ("RECORD_BELOW".to_owned(), member.data().into()),
                    ("RECORD_TO".to_owned(), record(member).into()),
                ],
                ..ProcessEnvironment::default()
            });
            member.start();
        }
        for member in cluster.members() {
            member.wait_ready().await;
        }
        let load = Load::start(&cluster, WRITERS, rng.random());
        let (moments, deposed) = collect(&cluster, &load, moments, rng).await;
        let history = load.stop().await;
        cluster.kill_all();
        let members = cluster.members().iter().zip(before).map(|(member, disk)| {
            member.set_environment(ProcessEnvironment::default());
            let operations = replay::parse(&fs::read(record(member)).unwrap());
            let operations = operations.into_iter().peekable();
            Recorded { disk, operations }
        });
        let members = members.collect();
        Some(Self {
            cluster,
            history,
            moments,
            members,
            deposed,
        })
    }

    /// The number of snapshots that were written.
    fn snapshots(&self) -> u64 {
        let operations = self.members.iter().flat_map(|member| member.operations.clone());
        let is_snapshot = |operation: &(usize, Operation)| {
            let Operation::Rename { to, .. } = &operation.1 else {
                return false;
            };
            to.parent().is_some_and(|parent| parent.ends_with("snapshots"))
        };
        operations.filter(is_snapshot).count() as u64
    }

    /// Starts the members from an image of each moment, until one of them shows a problem.
    async fn check(mut self, syncs: Syncs, rng: &mut StdRng) -> Checked {
        let mut checked = Checked::default();
        for (number, moment) in (1..).zip(&self.moments) {
            for ((member, recorded), upto) in self
                .cluster
                .members()
                .iter()
                .zip(&mut self.members)
                .zip(&moment.recorded)
            {
                recorded.replay(*upto, syncs);
                fs::remove_dir_all(member.data()).unwrap();
                fs::create_dir(member.data()).unwrap();
                recorded.disk.write_image(&member.data(), &member.data(), rng);
            }
            let history = self.history.until(moment.at);
            checked.acknowledged += history.counts().0 as u64;
            if let Err(problem) = start_from_images(&self.cluster, &history, moment.term).await {
                let of = self.moments.len();
                checked.problem = Some(format!("power cut {number} of {of}: {problem}"));
                break;
            }
            self.cluster.kill_all();
        }
        checked
    }
}

// === impl Recorded ===

impl Recorded {
    /// Applies the operations in the record up to this length.
    fn replay(&mut self, upto: usize, syncs: Syncs) {
        while let Some((_, operation)) = self.operations.next_if(|(end, _)| *end <= upto) {
            self.disk.apply(&operation, syncs);
        }
    }
}

/// Builds the recorder. Reports a skipped test if there is no C compiler.
fn build_recorder(into: &Path) -> Option<PathBuf> {
    let library = into.join("recorder.so");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O1", "-o"])
        .arg(&library)
        .arg(quorate_tests::tree::root().join(RECORDER))
        .arg("-ldl");
    match cc.output() {
        Ok(output) if output.status.success() => Some(library),
        Ok(output) => panic!("cc failed: {}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => {
            skip(&format!("the recorder needs a C compiler: {error}"));
            None
        }
    }
}

/// The path of a member's record.
fn record(member: &Member) -> PathBuf {
    member.data().with_extension("record")
}

/// Random moments under load, and the number of leaders that were deposed meanwhile.
async fn collect(cluster: &Cluster, load: &Load, count: usize, rng: &mut StdRng) -> (Vec<Moment>, u64) {
    let (mut moments, mut deposed) = (Vec::new(), 0);
    let mut term = Term::ZERO;
    load.wait_for_acknowledged(WARM_UP_WRITES, SETTLED_WITHIN).await;
    while moments.len() < count {
        // The first of these moments comes right after a leader was deposed.
        if moments.len().is_multiple_of(MOMENTS_PER_LEADER) {
            load.wait_for_acknowledged(20, SETTLED_WITHIN).await;
            term = depose(cluster).await;
            deposed += 1;
        } else {
            load.wait_for_acknowledged(rng.random_range(1..30), SETTLED_WITHIN)
                .await;
        }
        moments.push(moment(cluster, term, rng).await);
    }
    (moments, deposed)
}

/// Pauses all members, one after the other, as a power cut could. Everything that one of them has sent to another by
/// then is in its record.
async fn moment(cluster: &Cluster, term: Term, rng: &mut StdRng) -> Moment {
    let at = Instant::now();
    let mut order: Vec<&Member> = cluster.members().iter().collect();
    order.shuffle(rng);
    for member in &order {
        member.pause();
    }
    for member in cluster.members() {
        member.pause_and_wait().await;
    }
    let len = |member: &Member| usize::try_from(fs::metadata(record(member)).unwrap().len()).unwrap();
    let recorded = cluster.members().iter().map(len).collect();
    cluster.members().iter().for_each(Member::resume);
    Moment { at, term, recorded }
}

/// Isolates the leader with an uncommitted write until another member leads, so that it has to truncate the write.
/// Returns the term of the new leader.
async fn depose(cluster: &Cluster) -> Term {
    let what = "an isolated leader has uncommitted entries";
    let (leader, uncommitted) = eventually(SETTLED_WITHIN, what, async || isolate_leader(cluster).await).await;
    let others: Vec<_> = others_than(cluster, leader).collect();
    leader.pause_and_wait().await;
    for other in &others {
        other.start();
    }
    let (other, term) = eventually(READY_WITHIN, "another member leads", async || {
        for other in &others {
            let now = other.status().await.map_err(|error| error.to_string())?;
            if now.value.role == Role::Leader && now.value.ready {
                return Ok((other, now.header.term));
            }
        }
        Err("there is no leader".to_owned())
    })
    .await;
    let read = other.client().with_consistency(Consistency::Linearizable);
    let found = read.get_instance(&uncommitted.0, &uncommitted.1).await;
    assert_eq!(found.unwrap_err().reason(), Some(Reason::NotFound));
    leader.resume();
    term
}

/// Stops the followers, and sends a write to the leader. Returns the leader and the instance of the write.
///
/// If the followers stop slowly, the leader has no quorum and refuses the write. The followers then start again.
async fn isolate_leader(cluster: &Cluster) -> Result<(&Member, (ServiceName, InstanceId)), String> {
    let leader = cluster.leader().await;
    // A shutdown, so that their records are complete. Paused members could still receive the write.
    join_all(others_than(cluster, leader).map(Member::terminate)).await;
    let alone = status(leader).await;
    let uncommitted = (service("unheard"), id(&alone.value.last_log_index.to_string()));
    register_uncommitted(cluster, leader, &uncommitted).await;
    // These may be writes of the load: with enough of them in flight, the leader accepts no more.
    let now = status(leader).await;
    if now.value.last_log_index > now.value.applied_index {
        return Ok((leader, uncommitted));
    }
    others_than(cluster, leader).for_each(Member::start);
    join_all(cluster.members().iter().map(Member::wait_ready)).await;
    Err(format!("{now:?}"))
}

fn others_than<'a>(cluster: &'a Cluster, member: &Member) -> impl Iterator<Item = &'a Member> {
    cluster.members().iter().filter(|it| it.number() != member.number())
}

/// Sends the leader a write that cannot be committed.
async fn register_uncommitted(cluster: &Cluster, leader: &Member, (service, id): &(ServiceName, InstanceId)) {
    let skipped = usize::try_from(leader.number() - 1).unwrap();
    let client = cluster
        .client_builder(skipped)
        .deadline(ISOLATED_DEADLINE)
        .build()
        .unwrap();
    let response = client.register(service, id, registration(parts(80))).await;
    assert!(response.is_err(), "acknowledged without a quorum: {response:?}");
}

async fn status(member: &Member) -> ClusterResponse<Status> {
    member.wait_until("responds", READY_WITHIN, |_| true).await
}

/// Finds a member that has applied an entry beyond the log of its leader. Such members never reach the same revision.
async fn find_lost_entry(cluster: &Cluster, earlier: &[ClusterResponse<Status>]) -> Option<String> {
    let ahead = earlier.iter().max_by_key(|it| it.value.applied_index)?;
    let position = earlier.iter().position(|it| it.value.role == Role::Leader)?;
    // A new status, because the log may have grown between the earlier responses.
    let leader = cluster.members()[position].status().await.ok()?;
    let (applied, last) = (ahead.value.applied_index, leader.value.last_log_index);
    (leader.value.role == Role::Leader
        && leader.value.ready
        && leader.header.term == ahead.header.term
        && applied > last)
        .then(|| format!("a member has applied the entry {applied}, but the log of the leader ends at {last}"))
}

/// Starts all members, and compares their state with `history`.
async fn start_from_images(cluster: &Cluster, history: &History, term: Term) -> Result<(), String> {
    cluster.members().iter().for_each(Member::start);
    let responses = eventually(SETTLED_WITHIN, "all members reach the same revision", async || {
        let mut responses = Vec::new();
        for member in cluster.members() {
            if !member.is_running() {
                let log = member.log();
                let last = log.lines().next_back().unwrap_or_default();
                return Ok(Err(format!("member {} does not start: {last}", member.number())));
            }
            responses.push(member.status().await.map_err(|error| error.to_string())?);
        }
        if let Some(problem) = find_lost_entry(cluster, &responses).await {
            return Ok(Err(problem));
        }
        let settled = |response: &ClusterResponse<Status>| {
            response.value.ready && response.header.revision == responses[0].header.revision
        };
        ensure(responses.iter().all(settled), format!("{responses:#?}")).map(|()| Ok(responses))
    })
    .await?;
    if let Some(response) = responses
        .iter()
        .find(|it| it.value.state_hash != responses[0].value.state_hash)
    {
        return Err(format!("members differ at the same revision: {response:?}"));
    }
    if responses[0].header.term <= term {
        return Err(format!("term {} is not later than {term}", responses[0].header.term));
    }
    for member in cluster.members() {
        let found = history.read_back(member.client(), Consistency::Stale).await;
        let problems = history.check(&found);
        ensure(
            problems.is_empty(),
            format!("member {}: {}", member.number(), problems.join("\n")),
        )?;
    }
    Ok(())
}
