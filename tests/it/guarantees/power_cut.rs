//! The power of all disks of a cluster is cut at once, under load: no acknowledged write is lost, and the members
//! agree.
//!
//! Each member has its data on an ext4 file system of its own, which is shut down without writing anything back. This
//! requires root. `docs/develop/testing.md` has the command for a hundred cuts.

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::symlink,
};

use quorate_tests::{Cluster, History, Load, Member, PowerDisk, RunResults, SETTLED_WITHIN, report_figure, seed, skip};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};

/// The number of power cuts. `QUORATE_TEST_POWER_CUTS` overrides it.
const CUTS: u64 = 3;

/// The number of cuts of one cluster, limited so that reading back all its writes stays cheap.
const CUTS_PER_CLUSTER: u64 = 10;

const MEMBERS: u64 = 3;

/// Concurrent writers: enough that some write is always in flight when the power is cut.
const WRITERS: usize = 8;

/// The size of a member's file system. Its image is sparse, so that unused space takes no room.
const DISK_MIB: u64 = 192;

/// Snapshots and purges all the time, on disks without spare room.
const CONFIGURATION: &str = "snapshot_every_entries = 100\nlog_keep_entries = 10\n\
                             min_free_disk_bytes = 1048576\ndisk_ballast_bytes = 0\n";

/// The command that repeats the measurement.
const COMMAND: &str = "cargo build --release --package quorate-cli && QUORATE_TEST_BINARY=target/release/quorate QUORATE_TEST_EVIDENCE=1 \
                       QUORATE_TEST_POWER_CUTS=100 cargo test -p quorate-tests --test it -- power_cut:: --nocapture";

/// The results of all cuts.
#[derive(Debug, Default)]
struct Tally {
    cuts: u64,
    acknowledged: u64,
    unknown: u64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: faults"]
async fn acknowledged_writes_survive_a_power_cut_of_all_disks() {
    let cuts = env::var("QUORATE_TEST_POWER_CUTS").map_or(CUTS, |cuts| cuts.parse().unwrap());
    let seed = seed();
    let evidence = RunResults::begin("power-cut", COMMAND, seed);
    let seed = evidence.as_ref().map_or(seed, RunResults::seed);
    let mut tally = evidence.as_ref().map_or_default(Tally::from_previous_run);
    while tally.cuts < cuts {
        let disks: Result<Vec<_>, _> = (0..MEMBERS).map(|_| PowerDisk::make(DISK_MIB)).collect();
        let disks = match disks {
            Ok(disks) => disks,
            Err(problem) => return skip(&format!("power cuts of disks cannot be simulated: {problem}")),
        };
        let count = CUTS_PER_CLUSTER.min(cuts - tally.cuts);
        // The random numbers of a cluster do not depend on the run that reaches it.
        let mut rng = SmallRng::seed_from_u64(seed.wrapping_add(tally.cuts));
        cut_repeatedly(&disks, count, &mut rng, &mut tally).await;
        report_figure(format_args!("{tally:?}"));
        if let Some(evidence) = &evidence {
            evidence.save_progress(&tally.figures());
        }
    }
    if let Some(evidence) = evidence {
        evidence.finish(&tally.figures());
    }
}

// === impl Tally ===

impl Tally {
    const CUTS: &str = "power_cuts_of_all_members";
    const ACKNOWLEDGED: &str = "acknowledged_writes";
    const UNKNOWN: &str = "writes_of_unknown_outcome";

    fn from_previous_run(evidence: &RunResults) -> Self {
        Self {
            cuts: evidence.previous(Self::CUTS),
            acknowledged: evidence.previous(Self::ACKNOWLEDGED),
            unknown: evidence.previous(Self::UNKNOWN),
        }
    }

    /// A run gets here only without lost writes and unreadable directories: the last two figures are 0.
    fn figures(&self) -> [(&'static str, u64); 5] {
        [
            (Self::CUTS, self.cuts),
            (Self::ACKNOWLEDGED, self.acknowledged),
            (Self::UNKNOWN, self.unknown),
            ("acknowledged_writes_lost", 0),
            ("directories_unopenable", 0),
        ]
    }
}

/// Cuts the power of all members of a new cluster `count` times.
async fn cut_repeatedly(disks: &[PowerDisk], count: u64, rng: &mut SmallRng, tally: &mut Tally) {
    let cluster = start(disks).await;
    let mut history = History::default();
    for cut in 0..count {
        let load = Load::start_from(&cluster, WRITERS, rng.random(), cut << 32);
        load.wait_for_acknowledged(rng.random_range(1..400), SETTLED_WITHIN)
            .await;
        cut_power(&cluster, disks, rng);
        cluster.members().iter().for_each(Member::start);
        // The writers continue with the restarted members.
        load.wait_for_acknowledged(1, SETTLED_WITHIN).await;
        history.extend(load.stop().await);
        cluster.assert_no_lost_writes(&history).await;
        tally.cuts += 1;
    }
    let (acknowledged, _, unknown) = history.counts();
    tally.acknowledged += acknowledged as u64;
    tally.unknown += unknown as u64;
}

/// Starts members with their data on `disks`.
async fn start(disks: &[PowerDisk]) -> Cluster {
    let cluster = Cluster::empty_with(CONFIGURATION);
    for (number, disk) in (1..).zip(disks) {
        let data = disk.path().join("data");
        fs::create_dir(&data).unwrap();
        // The directory of a member must survive the power cut itself.
        File::open(disk.path()).unwrap().sync_all().unwrap();
        symlink(data, cluster.files().join(format!("member-{number}"))).unwrap();
    }
    cluster.with_members(MEMBERS).await
}

/// Cuts the power of the disks in random order, as fast as possible, and then kills all members, so that no process
/// remembers unsynced data.
fn cut_power(cluster: &Cluster, disks: &[PowerDisk], rng: &mut SmallRng) {
    let mut order: Vec<&PowerDisk> = disks.iter().collect();
    order.shuffle(rng);
    for disk in order {
        disk.cut();
    }
    cluster.kill_all();
    disks.iter().for_each(PowerDisk::power_on);
}

#[test]
#[ignore = "long: faults"]
fn disk_without_power_loses_unsynced_data_and_nothing_else() {
    let disk = match PowerDisk::make(16) {
        Ok(disk) => disk,
        Err(problem) => return skip(&format!("power cuts of disks cannot be simulated: {problem}")),
    };
    let write = |name: &str| {
        let mut file = File::create(disk.path().join(name)).unwrap();
        file.write_all(name.as_bytes()).unwrap();
        file
    };
    write("synced").sync_all().unwrap();
    File::open(disk.path()).unwrap().sync_all().unwrap();
    drop(write("forgotten"));
    disk.cut();
    assert!(
        File::create(disk.path().join("late")).is_err(),
        "a disk without power cannot be written"
    );
    disk.power_on();
    assert_eq!(fs::read_to_string(disk.path().join("synced")).unwrap(), "synced");
    let left = fs::read(disk.path().join("forgotten")).unwrap_or_default();
    assert_eq!(left, b"", "a disk that keeps unsynced data cannot show a lost write");
}
