//! Counts the instances in the default responses of a service, by version and over time.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_model::{InstanceId, Version};
use quorate_timeline::{Event, Record, Target};

use super::{Moment, rewind::Rewind};

/// The versions with a count of their own. A chart cannot show more, and each instance may have another one.
const VERSIONS_MAX: usize = 16;

const PERIOD_DEFAULT_MS: u64 = 3_600_000;

/// A request for a chart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChartQuery {
    /// The beginning; an hour before the end if absent.
    pub since_ms: Option<u64>,
    /// The end, unless it is in the future.
    pub until_ms: u64,
    /// The maximum number of points.
    pub points: u32,
}

/// The instances of a service over time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chart {
    /// The versions, the most recently used one first.
    pub versions: Vec<Option<Version>>,
    /// The points, the oldest first.
    pub points: Vec<ChartPoint>,
    /// Whether the chart begins later than requested.
    pub is_truncated: bool,
}

/// The instances of a service at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChartPoint {
    /// The wall-clock time.
    pub at_ms: u64,
    /// The instances of each version of the chart.
    pub counts: Vec<u32>,
    /// The instances of all other versions.
    pub others: u32,
    /// The lowest total since the previous point.
    pub lowest: u32,
}

/// Builds a chart from its end backwards.
#[derive(Debug, Default)]
struct Sampler {
    chart: Chart,
    /// The times of the remaining points, ascending.
    times_ms: Vec<u64>,
    /// Contains no zeros.
    counts: BTreeMap<Option<Version>, u32>,
    total: u32,
}

// === impl ChartQuery ===

impl ChartQuery {
    /// Returns the chart. `targets` are those of the view.
    pub(super) async fn run(self, rewind: &Rewind<'_>, targets: BTreeMap<InstanceId, Target>) -> Chart {
        let until_ms = self.until_ms.min(rewind.known_ms);
        let requested_ms = self.since_ms.unwrap_or(until_ms.saturating_sub(PERIOD_DEFAULT_MS));
        let earliest = rewind.earliest_time().await;
        let since_ms = requested_ms.max(earliest.at_ms);
        let mut sampler = Sampler::default();
        if let Some(period_ms) = until_ms.checked_sub(since_ms) {
            let steps = u64::from(self.points.max(2) - 1);
            let time = |step: u64| since_ms + period_ms.saturating_mul(step) / steps;
            sampler.times_ms = (0..=steps).map(time).collect();
            sampler.times_ms.dedup();
        }
        for target in targets.into_values() {
            sampler.replace(None, Some(target));
        }
        let mut revision = None;
        let undo = |record: &Record, event: Event| {
            // No client has seen the counts between two events of one revision.
            if revision.replace(record.revision) != Some(record.revision) {
                sampler.sample_since(record.at_ms);
            }
            sampler.replace(event.after, event.before);
        };
        let earliest = rewind.undo_until(Moment::TimeMs(since_ms), earliest, undo).await;
        sampler.sample_since(0);
        let mut chart = sampler.chart;
        chart.is_truncated = earliest.at_ms > requested_ms;
        chart.points.retain(|point| point.at_ms >= earliest.at_ms);
        chart.points.reverse();
        for point in &mut chart.points {
            point.counts.resize(chart.versions.len(), 0);
        }
        chart
    }
}

// === impl Sampler ===

impl Sampler {
    fn replace(&mut self, old: Option<Target>, new: Option<Target>) {
        if let Some(Target { version, .. }) = old
            && let Some(count) = self.counts.get_mut(&version)
        {
            *count -= 1;
            self.total -= 1;
            if *count == 0 {
                self.counts.remove(&version);
            }
        }
        if let Some(Target { version, .. }) = new {
            *self.counts.entry(version).or_default() += 1;
            self.total += 1;
        }
    }

    /// Records that the service had the current counts from `since_ms` until the last undone event.
    fn sample_since(&mut self, since_ms: u64) {
        if let Some(later) = self.chart.points.last_mut() {
            later.lowest = later.lowest.min(self.total);
        }
        while let Some(at_ms) = self.times_ms.pop_if(|at_ms| *at_ms >= since_ms) {
            let versions = &mut self.chart.versions;
            if versions.len() < VERSIONS_MAX {
                let mut new: Vec<_> = self.counts.iter().filter(|(it, _)| !versions.contains(it)).collect();
                new.sort_by_key(|(_, count)| Reverse(**count));
                new.truncate(VERSIONS_MAX - versions.len());
                versions.extend(new.into_iter().map(|(version, _)| version.clone()));
            }
            let counts = versions.iter().map(|it| self.counts.get(it).copied().unwrap_or(0));
            let counts: Vec<u32> = counts.collect();
            self.chart.points.push(ChartPoint {
                at_ms,
                others: self.total - counts.iter().sum::<u32>(),
                counts,
                lowest: self.total,
            });
        }
    }
}
