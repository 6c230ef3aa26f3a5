//! Measures the processor time of servers without clients.

use std::time::Duration;

use quorate_bench::Error;
use tokio::time::{Instant, sleep};

use super::{cluster::Cluster, journal::WindowResult, member::Member};

/// The time in which new servers finish the work of their start.
const SETTLE: Duration = Duration::from_secs(5);

/// Returns the milliseconds that all servers together use in each second.
pub(super) async fn measure(cluster: &Cluster, time: Duration) -> Result<WindowResult, Error> {
    let members = cluster.processes().await?;
    let cpu_seconds = || members.iter().map(Member::cpu_seconds).sum::<Result<f64, Error>>();
    sleep(SETTLE).await;
    let began = Instant::now();
    let before = cpu_seconds()?;
    sleep(time).await;
    let used_ms = (cpu_seconds()? - before) * 1_000.0;
    Ok(WindowResult::only(used_ms / began.elapsed().as_secs_f64()))
}
