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
        let matching: Vec<&Window> = windows.iter().filter(matches).collect();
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
            p50_ms: over(|window| window.p50_ms),
            p99_ms: over(|window| window.p99_ms),
            cpu_seconds_per_1000: over(|window| window.cpu_seconds_per_1000),
            details: matching.last()?.details.keys().filter_map(detail).collect(),
        })
    }
}

fn rows(stage: Stage, windows: &[Window]) -> Vec<Row> {
    let rows = Peer::ALL.iter().filter_map(|peer| Row::of(stage, *peer, windows));
    let mut rows: Vec<Row> = rows.collect();
    let quorate = rows.iter().find(|row| row.peer == Peer::Quorate).map(|row| row.value);
    for row in rows.iter_mut().filter(|row| row.peer != Peer::Quorate) {
        row.ratio = quorate.map(|quorate| quorate / row.value);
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
