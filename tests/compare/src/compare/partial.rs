//! Measures writes while a fault leaves members partly working.

use std::{fs, time::Duration};

use quorate_bench::{Error, LoadPlan, Workload, adapter::Caller as _};
use tokio::{
    process::Child,
    task::JoinSet,
    time::{Instant, interval, sleep, timeout},
};

use super::{
    cluster::Cluster,
    journal::WindowResult,
    member::{Member, command},
    stage::Fault,
};
use crate::targets::{KeyCall, KeyLoadTarget};

/// Interval between two writes, which do not wait for each other. It is the shortest pause that can be measured.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// Longer than etcd's own timeout of a request, which is 7 s.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// A value that does not fit into one packet of Ethernet.
const PUT: KeyCall = KeyCall::Put { len: 2_000 };

/// Writes before the fault open the connections, and show that the cluster works.
const WARM_UP: Duration = Duration::from_secs(2);

const SLOW_SYNC: Duration = Duration::from_secs(1);

/// How long strace may take to attach to all threads of a member.
const ATTACHED_WITHIN: Duration = Duration::from_secs(10);

/// Injects the fault, writes at the followers for `time`, and returns the longest time without an acknowledgement.
pub(super) async fn measure(cluster: &Cluster, fault: Fault, time: Duration) -> Result<WindowResult, Error> {
    let firewall = cluster.firewall().expect("the cluster of this stage has a firewall");
    let (leader, followers) = cluster.leader_and_followers().await?;
    let mut members = vec![Member::at(&leader).await?];
    for address in &followers {
        members.push(Member::at(address).await?);
    }
    let load = LoadPlan {
        connections: Some(followers.len()),
        callers: followers.len(),
        endpoints: followers,
        workload: Workload::RegisterPersistent,
        rate: None,
        instances: 0,
        time,
        pids: Vec::new(),
    };
    let target = KeyLoadTarget::new(cluster.peer(), &load, PUT, u64::MAX)?;
    let before = write(&target, 0, WARM_UP).await;
    if before.contains(&None) || cluster.leader_and_followers().await?.0 != leader {
        return Err(Error::Target("the cluster is not stable before the fault".to_owned()));
    }
    let mut tracer = None;
    match fault {
        Fault::ClosedPorts => firewall.close_ports(&members[0])?,
        Fault::SmallMtu => firewall.drop_packets(&members[..1], "meta length > 1400")?,
        Fault::Loss => firewall.drop_packets(&members[..1], "numgen random mod 100 < 20")?,
        Fault::CutLink => firewall.drop_packets(&members[..2], "")?,
        Fault::SlowDisks => tracer = Some(delay_syncs(cluster, &members, SLOW_SYNC).await?),
        Fault::HangingDisk => tracer = Some(delay_syncs(cluster, &members[..1], 2 * (time + WRITE_TIMEOUT)).await?),
        Fault::DeathBesideSlowVoter => {
            tracer = Some(delay_syncs(cluster, &members[1..=members.len() / 2], SLOW_SYNC).await?);
            members[0].kill()?;
        }
    }
    let acknowledgements = write(&target, before.len(), time).await;
    if tracer.is_none() && !firewall.has_dropped()? {
        return Err(Error::Target("the firewall has dropped no packet".to_owned()));
    }
    Ok(result(&acknowledgements, time))
}

/// Begins writes for `time`. Returns for each when it was acknowledged, counted from the first.
async fn write(target: &KeyLoadTarget, first_number: usize, time: Duration) -> Vec<Option<Duration>> {
    let (start, mut due, mut writes) = (Instant::now(), interval(WRITE_INTERVAL), JoinSet::new());
    while due.tick().await < start + time {
        let (mut caller, number) = (target.clone(), (first_number + writes.len()) as u64);
        writes.spawn(async move {
            let written = timeout(WRITE_TIMEOUT, caller.call(number)).await;
            matches!(written, Ok(Ok(()))).then(|| start.elapsed())
        });
    }
    writes.join_all().await
}

/// The details are the percentage of acknowledged writes, and 1 if any was acknowledged after half of `time`.
fn result(acknowledgements: &[Option<Duration>], time: Duration) -> WindowResult {
    let mut times: Vec<Duration> = acknowledgements.iter().flatten().copied().collect();
    #[expect(clippy::cast_precision_loss, reason = "there are 20 writes a second")]
    let percent = 100.0 * times.len() as f64 / acknowledgements.len() as f64;
    let last = times.iter().copied().max().unwrap_or_default();
    times.extend([Duration::ZERO, time.max(last)]);
    times.sort();
    // After `time`, no write begins that could end a new pause.
    let pauses = times.windows(2).filter(|pair| pair[0] + WRITE_INTERVAL < time);
    let pause = pauses.map(|pair| pair[1].saturating_sub(pair[0])).max();
    let details = [("acknowledged", percent), ("returned", f64::from(last > time / 2))];
    WindowResult {
        details: details.map(|(name, value)| (name.to_owned(), value)).into(),
        ..pause.unwrap_or_default().into()
    }
}

/// Delays each sync of these members until the returned process is dropped.
async fn delay_syncs(cluster: &Cluster, members: &[Member], delay: Duration) -> Result<Child, Error> {
    let (calls, log) = ("fsync,fdatasync", cluster.directory().join("strace.log"));
    let line = format!(
        "strace -f --trace={calls} --inject={calls}:delay_enter={}",
        delay.as_micros()
    );
    let processes = members.iter().map(|member| format!("--attach={}", member.id()));
    let arguments: Vec<String> = line.split(' ').map(str::to_owned).chain(processes).collect();
    let strace = command(&arguments, &log).and_then(|mut command| command.spawn());
    let strace = strace.map_err(|error| Error::Plan(format!("strace cannot be started: {error}")))?;
    let until = Instant::now() + ATTACHED_WITHIN;
    loop {
        let output = fs::read_to_string(&log).unwrap_or_default();
        if members
            .iter()
            .all(|member| output.contains(&format!("Process {} attached", member.id())))
        {
            return Ok(strace);
        }
        if Instant::now() > until {
            return Err(Error::Plan(format!("strace has not attached: {}", output.trim())));
        }
        sleep(WRITE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_the_longest_gap_also_at_both_ends() {
        for (seconds, expected) in [
            ([Some(7), None, Some(6), Some(10)], "6000 75 1"),
            ([Some(1), Some(9), Some(10), Some(19)], "8000 100 1"),
            ([Some(1), None, None, None], "9000 25 0"),
            ([None, None, None, Some(12)], "12000 25 1"),
            ([None; 4], "10000 0 0"),
        ] {
            let times = seconds.map(|seconds| seconds.map(Duration::from_secs));
            let WindowResult { value, details, .. } = result(&times, Duration::from_secs(10));
            assert_eq!(
                format!("{value} {} {}", details["acknowledged"], details["returned"]),
                expected
            );
        }
    }
}
