//! Reduces the windows of each stage to medians.

use super::{Comparison, Row, Stage, journal::Window};
use crate::Peer;

// === impl Comparison ===

impl Comparison {
    pub(super) fn of(stages: &[Stage], windows: &[Window]) -> Self {
        let commands = windows
            .iter()
            .map(|window| (window.peer.clone(), window.command.clone()));
        Self {
            rows: stages.iter().flat_map(|stage| rows(*stage, windows)).collect(),
            commands: commands.collect(),
        }
    }
}

// === impl Row ===

impl Row {
    fn of(stage: Stage, peer: Peer, windows: &[Window]) -> Option<Self> {
        let matches = |window: &&Window| window.stage == stage.name() && window.peer == peer.name();
        let mut matching: Vec<&Window> = windows.iter().filter(matches).collect();
        matching.sort_by_key(|window| window.run);
        let over = |get: fn(&Window) -> Option<f64>| median(matching.iter().filter_map(|window| get(window)).collect());
        let detail = |name: &String| {
            let values = matching.iter().filter_map(|window| window.details.get(name).copied());
            Some((name.clone(), median(values.collect())?))
        };
        Some(Self {
            stage,
            peer,
            version: matching.last()?.version.clone(),
            runs: matching.len(),
            value: over(|window| Some(window.value))?,
            ratio: None,
            ratio_range: None,
            p50_ms: over(|window| window.p50_ms),
            p99_ms: over(|window| window.p99_ms),
            cpu_seconds_per_1000: over(|window| window.cpu_seconds_per_1000),
            details: matching.last()?.details.keys().filter_map(detail).collect(),
            windows: matching.iter().copied().cloned().collect(),
        })
    }
}

fn rows(stage: Stage, windows: &[Window]) -> Vec<Row> {
    let rows = Peer::ALL.iter().filter_map(|peer| Row::of(stage, *peer, windows));
    let mut rows: Vec<Row> = rows.collect();
    let Some(quorate) = rows.iter().find(|row| row.peer == Peer::Quorate).cloned() else {
        return rows;
    };
    for row in rows.iter_mut().filter(|row| row.peer != Peer::Quorate) {
        row.ratio = Some(quorate.value / row.value);
        let rounds = quorate.windows.iter().zip(&row.windows);
        let ratios = rounds.map(|(own, other)| [own.value / other.value; 2]);
        row.ratio_range = ratios.reduce(|[low, high], [ratio, _]| [low.min(ratio), high.max(ratio)]);
    }
    rows
}

/// Median of the values; the mean of the two middle ones if their number is even.
pub(super) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    let lower = values[(values.len() - 1) / 2];
    Some(f64::midpoint(lower, upper))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_an_even_number_is_the_mean_of_the_middle_two() {
        assert_eq!(median(Vec::new()), None);
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), Some(2.5));
    }
}
