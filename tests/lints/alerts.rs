//! The alert rules and the dashboard in `deploy/monitoring`.

use std::collections::BTreeSet;

use serde_json::Value;

use quorate_tests::tree;

use crate::links;

const ALERTS: &str = "deploy/monitoring/alerts.yml";
const DASHBOARD: &str = "deploy/monitoring/dashboard.json";
const PAGE: &str = "docs/reference/metrics.md";

/// Endings of the series of a histogram.
const HISTOGRAM_SERIES: [&str; 3] = ["_bucket", "_count", "_sum"];

#[test]
fn every_alert_is_tested_and_has_a_runbook() {
    let rules: Value = serde_saphyr::from_str(&tree::file(ALERTS).text).expect("the file is YAML");
    let tests = tree::file("deploy/monitoring/alerts.test.yml");
    let groups = rules["groups"].as_array().expect("a list of groups");
    let alerts: Vec<&Value> = groups
        .iter()
        .flat_map(|group| group["rules"].as_array().expect("a list of rules"))
        .collect();
    assert_ne!(alerts.len(), 0);
    for alert in alerts {
        let name = alert["alert"].as_str().expect("alerts have names");
        assert!(tests.text.contains(name), "{name} has no test");
        let runbook = alert["annotations"]["runbook"].as_str().expect(name);
        let (path, anchor) = runbook.split_once('#').expect(name);
        assert!(
            links::anchors(&tree::file(path)).contains(anchor),
            "{name}: there is no {runbook}"
        );
    }
}

#[test]
fn alerts_and_dashboard_use_documented_metrics() {
    let page = tree::file(PAGE);
    for path in [ALERTS, DASHBOARD] {
        let text = tree::file(path).text;
        let words = text.split(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_');
        let used: BTreeSet<&str> = words.filter(|word| word.starts_with("quorate_")).collect();
        let is_documented = |name: &&str| page.text.contains(&format!("| `{name}"));
        let unknown = used.iter().filter(|name| {
            let histogram = HISTOGRAM_SERIES.iter().find_map(|ending| name.strip_suffix(ending));
            !is_documented(name) && !histogram.is_some_and(|name| is_documented(&name))
        });
        assert_eq!(unknown.collect::<Vec<_>>(), Vec::<&&str>::new(), "{path}");
        assert!(!used.is_empty(), "{path}");
    }
}
