//! Histograms in the text format.
//!
//! The recorder of the other metrics takes single durations. These are counted already.

use std::fmt::Write as _;

use metrics_exporter_prometheus::formatting::{write_help_line, write_type_line};
use quorate_model::DurationCounts;
use quorate_registry::Measurements;

use quorate_gateway::MethodCounts;

/// Renders the durations of the raft node and of requests.
pub(super) fn render(measured: &Measurements, methods: &[MethodCounts]) -> String {
    let mut text = String::new();
    let durations = [
        (
            "quorate_log_sync_seconds",
            "Time of each sync of the log to the disk",
            &measured.syncs,
        ),
        (
            "quorate_commit_seconds",
            "Time from the proposal of a command at the leader to its outcome",
            &measured.commits,
        ),
        (
            "quorate_snapshot_seconds",
            "Time to write a snapshot",
            &measured.snapshots,
        ),
    ];
    for (name, help, counts) in durations {
        begin(&mut text, name, help);
        write_histogram(&mut text, name, "", counts);
    }
    let name = "quorate_request_duration_seconds";
    begin(
        &mut text,
        name,
        "Time from the arrival of a request to its response, or to the beginning of a stream",
    );
    for method in methods {
        // Neither value needs escapes.
        let labels = format!("protocol=\"{}\",method=\"{}\",", method.protocol, method.method);
        write_histogram(&mut text, name, &labels, &method.durations);
    }
    text
}

fn begin(text: &mut String, name: &str, help: &str) {
    write_help_line(text, name, None, None, help);
    write_type_line(text, name, None, None, "histogram");
}

/// Writes the lines of a histogram. `labels` ends with a comma, unless it is empty.
fn write_histogram(text: &mut String, name: &str, labels: &str, counts: &DurationCounts) {
    let bounds = counts
        .buckets
        .iter()
        .map(|(bound, count)| (bound.as_secs_f64().to_string(), *count));
    for (bound, count) in bounds.chain([("+Inf".to_owned(), counts.count)]) {
        line(text, format_args!("{name}_bucket{{{labels}le=\"{bound}\"}} {count}"));
    }
    let labels = match labels.trim_end_matches(',') {
        "" => String::new(),
        labels => format!("{{{labels}}}"),
    };
    line(text, format_args!("{name}_sum{labels} {}", counts.sum.as_secs_f64()));
    line(text, format_args!("{name}_count{labels} {}", counts.count));
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("a text accepts all lines");
}
