//! The files of the Helm chart. `tests/kubernetes` renders and runs it.

use std::{fs, path::Path};

/// Flux drops links, and Helm reads no file outside of the chart.
#[test]
fn chart_has_current_copies_instead_of_links() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let lines = |name: &str| -> Vec<String> {
        let text = fs::read_to_string(deploy.join(name)).unwrap();
        let lines = text
            .lines()
            .filter(|line| !line.is_empty() && !line.trim().starts_with('#'));
        lines.map(str::to_owned).collect()
    };
    for (copy, source) in [
        ("helm/alerts.yml", "monitoring/alerts.yml"),
        ("helm/defaults.yaml", "helm/values.yaml"),
    ] {
        assert!(!deploy.join(copy).is_symlink(), "{copy}");
        assert!(lines(copy) == lines(source), "copy deploy/{source} to deploy/{copy}");
    }
}
